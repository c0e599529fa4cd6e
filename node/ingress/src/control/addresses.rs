//! Decides which control node to contact next, and how long to back off.

use std::time::Duration;

/// The known addresses of control nodes, which are tried in turn.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ControlAddresses {
    known: Vec<String>,
    /// The leader according to a follower's hint. It is tried next, once.
    leader: Option<String>,
    next: usize,
    /// Failures since the last success.
    failures: usize,
}

/// The wait after the first round in which all addresses failed.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

impl ControlAddresses {
    pub(crate) fn new(known: Vec<String>) -> Self {
        Self {
            known,
            ..Self::default()
        }
    }

    pub(crate) fn known(&self) -> &[String] {
        &self.known
    }

    /// Replaces the addresses with those from the control plane. Returns whether they changed.
    pub(crate) fn update(&mut self, addresses: Vec<String>) -> bool {
        let changed = !addresses.is_empty() && addresses != self.known;
        if changed {
            self.known = addresses;
            self.next = 0;
        }
        changed
    }

    pub(crate) fn add(&mut self, address: &str) {
        if !self.known.iter().any(|known| known == address) {
            self.known.push(address.to_owned());
        }
    }

    /// Returns the address to try next, or `None` if none is known.
    pub(crate) fn next(&mut self) -> Option<String> {
        if let Some(leader) = self.leader.take() {
            return Some(leader);
        }
        let address = self.known.get(self.next % self.known.len().max(1))?.clone();
        self.next = (self.next + 1) % self.known.len();
        Some(address)
    }

    /// Records that `address` is the leader. It is tried first when the session breaks.
    pub(crate) fn succeeded(&mut self, address: &str) {
        self.failures = 0;
        if let Some(index) = self.known.iter().position(|known| known == address) {
            self.next = index;
        }
    }

    /// Records a failure, possibly with a hint at the leader. Returns how long to wait.
    ///
    /// A hint is followed immediately. It still counts as a failure, so two nodes that point at
    /// each other cannot cause a busy loop. The hinted address is remembered, because all known
    /// nodes may have been replaced.
    pub(crate) fn failed(&mut self, leader: Option<String>) -> Duration {
        self.failures += 1;
        if let Some(leader) = &leader {
            self.add(leader);
        }
        let round = self.known.len().max(1) + 1;
        let rounds = self.failures / round;
        self.leader = leader.filter(|_| rounds < 3);
        if !self.failures.is_multiple_of(round) {
            return Duration::ZERO;
        }
        let doubled = INITIAL_BACKOFF.saturating_mul(1 << (rounds - 1).min(16));
        doubled.min(MAX_BACKOFF)
    }

    /// Returns whether all known addresses have failed.
    pub(crate) fn exhausted(&self) -> bool {
        self.failures > self.known.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(known: &[&str]) -> ControlAddresses {
        ControlAddresses::new(known.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn addresses_are_tried_in_turn_with_backoff() {
        let mut addresses = addresses(&["a", "b"]);
        let mut waits = Vec::new();
        let mut tried = Vec::new();
        for _ in 0..24 {
            tried.extend(addresses.next());
            waits.push(addresses.failed(None).as_millis());
        }
        assert_eq!(tried.concat(), "ab".repeat(12));
        waits.retain(|wait| *wait > 0);
        assert_eq!(waits, [100, 200, 400, 800, 1600, 2000, 2000, 2000]);
        assert!(addresses.exhausted());
    }

    #[test]
    fn a_hint_is_followed_immediately_and_the_leader_is_tried_first() {
        let mut addresses = addresses(&["a", "b", "c"]);
        assert_eq!(addresses.next().as_deref(), Some("a"));
        assert_eq!(addresses.failed(Some("c".to_owned())), Duration::ZERO);
        assert_eq!(addresses.next().as_deref(), Some("c"));
        addresses.succeeded("c");
        assert_eq!(addresses.next().as_deref(), Some("c"));
        addresses.failed(None);
        assert_eq!(addresses.next().as_deref(), Some("a"));
    }

    #[test]
    fn circular_hints_do_not_cause_a_busy_loop() {
        let mut addresses = addresses(&["a", "b"]);
        let total: Duration = (0..100)
            .map(|_| {
                addresses
                    .next()
                    .map_or(Duration::ZERO, |_| addresses.failed(Some("a".to_owned())))
            })
            .sum();
        assert!(total > Duration::from_secs(10), "{total:?}");
    }

    #[test]
    fn a_hinted_address_is_remembered_after_many_failures() {
        let mut addresses = addresses(&["a", "b"]);
        for _ in 0..20 {
            addresses.next();
            addresses.failed(None);
        }
        addresses.next();
        addresses.failed(Some("d".to_owned()));
        let tried: Vec<_> = (0..3).filter_map(|_| addresses.next()).collect();
        assert!(tried.contains(&"d".to_owned()), "{tried:?}");
    }

    #[test]
    fn next_returns_none_without_addresses() {
        let mut addresses = addresses(&[]);
        assert_eq!(addresses.next(), None);
        assert!(!addresses.update(Vec::new()));
        assert!(addresses.update(vec!["a".to_owned()]));
        assert_eq!(addresses.next().as_deref(), Some("a"));
    }
}
