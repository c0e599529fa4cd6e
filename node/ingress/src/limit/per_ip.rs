//! Per-address counters for concurrency and rate limits, in a fixed amount of memory.
//!
//! The table has buckets of eight entries. A keyed hash selects the bucket, so an attacker cannot
//! choose addresses that collide. When a bucket is full, the entry with the earliest `next_due_ns`
//! among those with nothing in flight is evicted. If all entries have something in flight, the new
//! client is admitted without being counted. A flood of addresses can therefore evict entries, but
//! cannot grow the table or get other clients rejected. The environment-wide limits protect against
//! such floods.
//!
//! An IPv6 /64 counts as one address, because that is the smallest prefix that a subscriber gets
//! (RFC 6177).

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use super::rate_limit::{RateLimit, RetryAfter};
use crate::lock;

const BUCKET_SIZE: usize = 8;
/// The table takes 1.6 MiB at 24 bytes per entry, and is allocated on first use.
const BUCKETS: usize = 8_192;

#[derive(Debug, Default)]
pub(crate) struct PerIpTable {
    hasher: RandomState,
    buckets: OnceLock<Box<[Mutex<Bucket>]>>,
}

type Bucket = [Entry; BUCKET_SIZE];

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    /// The hash of the address and the scope (see `acquire`). 0 means that the entry is free.
    tag: u64,
    /// The state of the rate limit: when the next request is due at an even rate, in nanoseconds
    /// since the ingress started.
    next_due_ns: u64,
    in_flight: u32,
}

/// Counts a request or connection as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct IpPermit {
    table: Arc<PerIpTable>,
    /// 0 if nothing was counted.
    tag: u64,
}

impl PerIpTable {
    /// Counts a request or connection of `address`. `scope` identifies the limit, such as that of
    /// one environment, and each scope has separate counters.
    ///
    /// # Errors
    /// If the address already has `max` in flight, or exceeds `rate`. Nothing is counted then.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        scope: u64,
        address: IpAddr,
        max: Option<u32>,
        rate: Option<RateLimit>,
        now_ns: u64,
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
            entry.next_due_ns = rate.admit(entry.next_due_ns, now_ns)?;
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
        lock(&buckets[index])
    }
}

/// Returns what identifies a client: whether the address is IPv4, and the IPv4 address or the IPv6
/// /64 prefix.
fn client_key(address: IpAddr) -> impl Hash {
    match address.to_canonical() {
        IpAddr::V4(address) => (true, u64::from(address.to_bits())),
        IpAddr::V6(address) => (false, (address.to_bits() >> 64) as u64),
    }
}

/// Returns the entry for `tag`, evicting another if necessary. Returns `None` if all entries have
/// something in flight.
fn find_or_evict(bucket: &mut Bucket, tag: u64) -> Option<&mut Entry> {
    let existing = bucket.iter().position(|entry| entry.tag == tag);
    let evict = || {
        let entries = bucket.iter().enumerate();
        let idle = entries.filter(|(_, entry)| entry.in_flight == 0);
        idle.min_by_key(|(_, entry)| entry.next_due_ns)
            .map(|(index, _)| index)
    };
    let entry = &mut bucket[existing.or_else(evict)?];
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
        // An entry with something in flight is never evicted.
        if let Some(entry) = bucket.iter_mut().find(|entry| entry.tag == self.tag) {
            entry.in_flight -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    fn one_per_second_burst_2() -> Option<RateLimit> {
        RateLimit::new(1, 2)
    }

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn each_ipv4_address_and_ipv6_prefix_is_counted_separately() {
        let table = Arc::new(PerIpTable::default());
        let acquire = |client: &str| table.acquire(1, address(client), Some(2), None, 0);
        let in_flight_permits = [acquire("192.0.2.1").unwrap(), acquire("192.0.2.1").unwrap()];
        assert_eq!(acquire("192.0.2.1").unwrap_err(), RetryAfter(0));
        assert_eq!(acquire("::ffff:192.0.2.1").unwrap_err(), RetryAfter(0));
        drop(acquire("192.0.2.2").unwrap());
        let other = table.acquire(2, address("192.0.2.1"), Some(2), None, 0);
        drop(other.expect("another scope"));
        drop(in_flight_permits);
        drop(acquire("192.0.2.1").unwrap());

        let _permits = [
            acquire("2001:db8::1").unwrap(),
            acquire("2001:db8::ffff:2").unwrap(),
        ];
        assert!(acquire("2001:db8:0:0:1::").is_err());
        drop(acquire("2001:db8:0:1::1").unwrap());
    }

    #[test]
    fn a_rate_limited_request_gets_a_retry_time_and_is_not_counted() {
        let table = Arc::new(PerIpTable::default());
        let client = address("192.0.2.1");
        let acquire = |now_ns| table.acquire(1, client, Some(9), one_per_second_burst_2(), now_ns);
        let _permits = [acquire(5).unwrap(), acquire(5).unwrap()];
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
    fn a_flood_of_addresses_evicts_only_idle_entries() {
        let table = Arc::new(PerIpTable::default());
        let busy_client = address("192.0.2.1");
        let mut in_flight_permits: Vec<IpPermit> = (0..3)
            .map(|_| table.acquire(1, busy_client, Some(3), None, 0).unwrap())
            .collect();
        let flood = 3 * (BUCKETS * BUCKET_SIZE) as u128;
        for number in 0..flood {
            let v6 = IpAddr::V6(Ipv6Addr::from_bits(number << 64));
            let ip_permit = table.acquire(1, v6, None, one_per_second_burst_2(), 7);
            assert!(ip_permit.is_ok(), "new client {number} was rejected");
        }
        // An entry with something in flight is never evicted.
        assert!(table.acquire(1, busy_client, Some(3), None, 0).is_err());
        in_flight_permits.pop();
        in_flight_permits.push(table.acquire(1, busy_client, Some(3), None, 0).unwrap());
        assert!(table.acquire(1, busy_client, Some(3), None, 0).is_err());

        // When all entries have something in flight, further clients are admitted without being
        // counted.
        let permits: Vec<IpPermit> = (0..flood)
            .map(|number| {
                let v4 = IpAddr::V4(Ipv4Addr::from_bits(number as u32));
                table.acquire(1, v4, Some(1), None, 0).unwrap()
            })
            .collect();
        assert!(permits.iter().any(|ip_permit| ip_permit.tag == 0));
        drop((permits, in_flight_permits));
        let buckets = table.buckets.get().unwrap().iter();
        let all = buckets.flat_map(|bucket| *bucket.lock().unwrap());
        assert_eq!(all.map(|entry| entry.in_flight).sum::<u32>(), 0);
    }
}
