//! Limits the rate of attempts to join the cluster, per IP address.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// The attempts per address and window. Join tokens are too long to guess at any rate, so the limit
/// only protects the Raft log from a flood of entries.
const MAX_ATTEMPTS: u32 = 10;
const WINDOW: Duration = Duration::from_secs(1);

/// Expired windows are dropped when this many addresses are tracked.
const MAX_ADDRESSES: usize = 4096;

/// For each address, the start of its current window and the attempts in that window.
#[derive(Debug, Default)]
pub(crate) struct JoinRateLimit(Mutex<HashMap<IpAddr, (Instant, u32)>>);

impl JoinRateLimit {
    /// Counts an attempt. Returns false if the address is over the limit.
    pub(crate) fn allow(&self, address: IpAddr, now: Instant) -> bool {
        let mut windows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if windows.len() >= MAX_ADDRESSES {
            windows.retain(|_, (began, _)| now.duration_since(*began) < WINDOW);
        }
        let (began, attempts) = windows.entry(address).or_insert((now, 0));
        if now.duration_since(*began) >= WINDOW {
            (*began, *attempts) = (now, 0);
        }
        *attempts = attempts.saturating_add(1);
        *attempts <= MAX_ATTEMPTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_gets_ten_attempts_per_second() {
        let limit = JoinRateLimit::default();
        let (one, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let now = Instant::now();
        let allowed = (0..10_000).filter(|_| limit.allow(one, now)).count();
        assert_eq!(allowed, 10);
        assert!(limit.allow(other, now), "each address has its own limit");
        assert!(limit.allow(one, now + WINDOW));
    }
}
