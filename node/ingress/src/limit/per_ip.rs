//! What each client address has in flight and when its next request is due, in memory of one size.
//!
//! A table of a fixed number of places, in buckets of eight: an address has its bucket by a keyed hash, so
//! that nobody can choose addresses that meet in one. Who has nothing in flight and is not early has
//! nothing to be remembered, so his place is anybody's. When all places of a bucket are taken, the one
//! without anything in flight that would be forgotten first is given away; when all have something in
//! flight, whoever comes is let in uncounted. So a flood of addresses can make the table forget, never
//! grow, and refuses nobody who has done nothing; against floods there are the limits of all together.
//!
//! Of IPv6 a /64 counts as one address: it is the least that a subscriber is given (RFC 6177), and all of
//! it is his to come from.

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::rate_limit::{RateLimit, RetryAfter};

/// Places of a bucket.
const BUCKET_SIZE: usize = 8;
/// With [`PLACES`] and 24 bytes for each, 1.6 MiB; taken when the first address is counted.
const BUCKETS: usize = 8_192;

/// The addresses of an ingress.
#[derive(Debug, Default)]
pub(crate) struct PerIpTable {
    hasher: RandomState,
    buckets: OnceLock<Box<[Mutex<Bucket>]>>,
}

type Bucket = [Entry; BUCKET_SIZE];

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    /// Hash of whose it is; 0: nobody's.
    tag: u64,
    /// Nanoseconds by the clock of the ingress at which the next one is due.
    due: u64,
    in_flight: u32,
}

/// Counts one in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct IpPermit {
    table: Arc<PerIpTable>,
    /// 0: not counted.
    tag: u64,
}

impl PerIpTable {
    /// Counts one of an address in, within a purpose that keeps its counts apart.
    ///
    /// # Errors
    /// When there are too many, or it is too early; then nothing is counted.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        scope: u64,
        address: IpAddr,
        max: Option<u32>,
        rate: Option<RateLimit>,
        now: u64,
    ) -> Result<IpPermit, RetryAfter> {
        let tag = self.tag(scope, address);
        let mut bucket = self.bucket(tag);
        let ip_permit = |tag| IpPermit {
            table: Arc::clone(self),
            tag,
        };
        let Some(entry) = find_or_evict(&mut bucket, tag) else {
            return Ok(ip_permit(0));
        };
        if max.is_some_and(|max| entry.in_flight >= max) {
            return Err(RetryAfter(0));
        }
        if let Some(rate) = rate {
            entry.due = rate.admit(entry.due, now)?;
        }
        if max.is_none() {
            return Ok(ip_permit(0));
        }
        entry.in_flight += 1;
        Ok(ip_permit(tag))
    }

    fn tag(&self, scope: u64, address: IpAddr) -> u64 {
        self.hasher.hash_one((scope, client_key(address))).max(1)
    }

    fn bucket(&self, tag: u64) -> MutexGuard<'_, Bucket> {
        let empty = || {
            (0..BUCKETS)
                .map(|_| Mutex::new(Bucket::default()))
                .collect()
        };
        let buckets = self.buckets.get_or_init(empty);
        let index = tag as usize % BUCKETS;
        buckets[index]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// What counts as one address.
pub(crate) fn client_key(address: IpAddr) -> impl Hash {
    match address.to_canonical() {
        IpAddr::V4(address) => (true, u64::from(address.to_bits())),
        IpAddr::V6(address) => (false, (address.to_bits() >> 64) as u64),
    }
}

/// The place of a tag, which is its own from now on; `None` when all are held by others.
fn find_or_evict(bucket: &mut Bucket, tag: u64) -> Option<&mut Entry> {
    let own = bucket.iter().position(|entry| entry.tag == tag);
    let evict = || {
        let entries = bucket.iter().enumerate();
        let free = entries.filter(|(_, entry)| entry.in_flight == 0);
        free.min_by_key(|(_, entry)| entry.due)
            .map(|(index, _)| index)
    };
    let entry = &mut bucket[own.or_else(evict)?];
    if entry.tag != tag {
        *entry = Entry {
            tag,
            ..Entry::default()
        };
    }
    Some(entry)
}

impl Drop for IpPermit {
    fn drop(&mut self) {
        if self.tag == 0 {
            return;
        }
        let mut bucket = self.table.bucket(self.tag);
        // Who has something in flight keeps its place.
        if let Some(entry) = bucket.iter_mut().find(|entry| entry.tag == self.tag) {
            entry.in_flight -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    fn slow() -> Option<RateLimit> {
        RateLimit::new(1, 2)
    }

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn each_address_has_its_own_count_and_of_ipv6_each_64() {
        let table = Arc::new(PerIpTable::default());
        let acquire = |client: &str| table.acquire(1, address(client), Some(2), None, 0);
        let held = [acquire("192.0.2.1").unwrap(), acquire("192.0.2.1").unwrap()];
        assert_eq!(acquire("192.0.2.1").unwrap_err(), RetryAfter(0));
        assert_eq!(acquire("::ffff:192.0.2.1").unwrap_err(), RetryAfter(0));
        drop(acquire("192.0.2.2").unwrap());
        let other = table.acquire(2, address("192.0.2.1"), Some(2), None, 0);
        drop(other.expect("another purpose"));
        drop(held);
        drop(acquire("192.0.2.1").unwrap());

        let _held = [
            acquire("2001:db8::1").unwrap(),
            acquire("2001:db8::ffff:2").unwrap(),
        ];
        assert!(acquire("2001:db8:0:0:1::").is_err());
        drop(acquire("2001:db8:0:1::1").unwrap());
    }

    #[test]
    fn who_is_too_early_is_told_for_how_long_and_nothing_is_counted() {
        let table = Arc::new(PerIpTable::default());
        let client = address("192.0.2.1");
        let acquire = |now| table.acquire(1, client, Some(9), slow(), now);
        let _held = [acquire(5).unwrap(), acquire(5).unwrap()];
        assert_eq!(acquire(5).unwrap_err(), RetryAfter(1_000_000_000));
        let tag = table.tag(1, client);
        let in_flight = table
            .bucket(tag)
            .iter()
            .map(|entry| entry.in_flight)
            .sum::<u32>();
        assert_eq!(in_flight, 2);
        acquire(1_000_000_005).unwrap();
    }

    #[test]
    fn a_flood_of_addresses_makes_it_forget_and_never_grow() {
        let table = Arc::new(PerIpTable::default());
        let steady = address("192.0.2.1");
        let mut held: Vec<IpPermit> = (0..3)
            .map(|_| table.acquire(1, steady, Some(3), None, 0).unwrap())
            .collect();
        let flood = 3 * (BUCKETS * BUCKET_SIZE) as u128;
        for number in 0..flood {
            let v6 = IpAddr::V6(Ipv6Addr::from_bits(number << 64));
            let ip_permit = table.acquire(1, v6, None, slow(), 7);
            assert!(ip_permit.is_ok(), "{number} has done nothing yet");
        }
        // Who has something in flight is never forgotten.
        assert!(table.acquire(1, steady, Some(3), None, 0).is_err());
        held.pop();
        held.push(table.acquire(1, steady, Some(3), None, 0).unwrap());
        assert!(table.acquire(1, steady, Some(3), None, 0).is_err());

        // Everybody holds something, and there is no place left: let in, uncounted, and nothing breaks.
        let permits: Vec<IpPermit> = (0..flood)
            .map(|number| {
                let v4 = IpAddr::V4(Ipv4Addr::from_bits(number as u32));
                table.acquire(1, v4, Some(1), None, 0).unwrap()
            })
            .collect();
        assert!(permits.iter().any(|ip_permit| ip_permit.tag == 0));
        drop((permits, held));
        let buckets = table.buckets.get().unwrap().iter();
        let all = buckets.flat_map(|bucket| *bucket.lock().unwrap());
        assert_eq!(all.map(|entry| entry.in_flight).sum::<u32>(), 0);
    }
}
