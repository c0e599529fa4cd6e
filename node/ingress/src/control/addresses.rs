//! Decides which control node the ingress tries next while it searches for the leader, and how long
//! it waits between attempts.

use std::time::Duration;

use fleet_local::leader::{Backoff, LeaderSearch};

/// The search for the leader. It backs off only after all addresses have been tried, because a
/// starting ingress accepts no connections while it searches.
#[derive(Debug)]
pub(crate) struct ControlAddresses {
    pub(super) search: LeaderSearch<String>,
    backoff: Backoff,
    /// Failures since the last success.
    failures: usize,
}

impl ControlAddresses {
    pub(crate) fn new(known: Vec<String>) -> Self {
        Self {
            search: LeaderSearch::new(known),
            backoff: Backoff::default(),
            failures: 0,
        }
    }

    /// Records that `address` is the leader. It is tried first when the session breaks.
    pub(super) fn succeeded(&mut self, address: &str) {
        self.failures = 0;
        self.backoff.reset();
        self.search.continue_at(&address.to_owned());
    }

    /// Records a failure, possibly with a redirect to the leader. Returns how long to wait.
    ///
    /// A redirect counts as a failure, so two nodes that point at each other cannot cause a busy
    /// loop. The leader's address is added to the known ones, because all nodes that the ingress
    /// knew may have been replaced.
    pub(super) fn failed(&mut self, leader: Option<String>) -> Duration {
        self.failures += 1;
        if let Some(leader) = leader {
            self.search.add(leader.clone());
            self.search.follow(leader);
        }
        let attempts_per_round = self.search.addresses().len().max(1) + 1;
        match self.failures.is_multiple_of(attempts_per_round) {
            true => self.backoff.delay(),
            false => Duration::ZERO,
        }
    }

    /// Returns whether more attempts have failed in a row than there are known addresses.
    pub(super) fn exhausted(&self) -> bool {
        self.failures > self.search.addresses().len()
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
            tried.extend(addresses.search.next_address());
            waits.push(addresses.failed(None).as_millis());
        }
        assert_eq!(tried.concat(), "ab".repeat(12));
        waits.retain(|wait| *wait > 0);
        let limits = [100, 200, 400, 800, 1600, 2000, 2000, 2000];
        assert_eq!(waits.len(), limits.len());
        for (wait, limit) in waits.into_iter().zip(limits) {
            assert!((limit / 2..=limit).contains(&wait), "{wait} of {limit}");
        }
        assert!(addresses.exhausted());
    }

    #[test]
    fn a_redirect_is_followed_immediately_and_the_leader_is_tried_first() {
        let mut addresses = addresses(&["a", "b", "c"]);
        assert_eq!(addresses.search.next_address().as_deref(), Some("a"));
        assert_eq!(addresses.failed(Some("c".to_owned())), Duration::ZERO);
        assert_eq!(addresses.search.next_address().as_deref(), Some("c"));
        addresses.succeeded("c");
        assert_eq!(addresses.search.next_address().as_deref(), Some("c"));
        addresses.failed(None);
        assert_eq!(addresses.search.next_address().as_deref(), Some("a"));
    }

    #[test]
    fn circular_redirects_do_not_cause_a_busy_loop() {
        let mut addresses = addresses(&["a", "b"]);
        let total: Duration = (0..100)
            .map(|_| {
                addresses
                    .search
                    .next_address()
                    .map_or(Duration::ZERO, |_| addresses.failed(Some("a".to_owned())))
            })
            .sum();
        assert!(total > Duration::from_secs(10), "{total:?}");
    }

    #[test]
    fn the_address_of_a_redirect_is_remembered_after_many_failures() {
        let mut addresses = addresses(&["a", "b"]);
        for _ in 0..20 {
            addresses.search.next_address();
            addresses.failed(None);
        }
        addresses.search.next_address();
        addresses.failed(Some("d".to_owned()));
        let tried: Vec<_> = (0..3)
            .filter_map(|_| addresses.search.next_address())
            .collect();
        assert!(tried.contains(&"d".to_owned()), "{tried:?}");
    }

    #[test]
    fn there_is_no_next_address_until_one_is_known() {
        let mut addresses = addresses(&[]);
        assert_eq!(addresses.search.next_address(), None);
        assert!(!addresses.search.replace(Vec::new()));
        assert!(addresses.search.replace(vec!["a".to_owned()]));
        assert_eq!(addresses.search.next_address().as_deref(), Some("a"));
    }
}
