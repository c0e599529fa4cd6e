//! Which control node to ask next. Pure: it remembers and decides, the session asks.

use std::time::Duration;

/// The addresses known, the one that is said to lead first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ControlAddresses {
    known: Vec<String>,
    /// Said to lead by one that does not; asked before anyone else, once.
    leader: Option<String>,
    next: usize,
    /// Asked without success since the last success.
    failures: usize,
}

/// Waits after a round in which nobody helped.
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

    /// Replaces the addresses by what control said; true if that is news.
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

    /// Whom to ask now; None when no address is known.
    pub(crate) fn next(&mut self) -> Option<String> {
        if let Some(leader) = self.leader.take() {
            return Some(leader);
        }
        let address = self.known.get(self.next % self.known.len().max(1))?.clone();
        self.next = (self.next + 1) % self.known.len();
        Some(address)
    }

    /// The one asked leads: it is the first to be asked again when the session breaks.
    pub(crate) fn succeeded(&mut self, address: &str) {
        self.failures = 0;
        if let Some(index) = self.known.iter().position(|known| known == address) {
            self.next = index;
        }
    }

    /// The one asked did not help; it may have named another. Returns how long to wait.
    ///
    /// A hint is followed at once, but two nodes that point at each other do not make this spin:
    /// hints count as failures like any other answer. Whoever is named is asked in turn from then on: all that were
    /// known may have been replaced meanwhile.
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

    /// Whether everybody known was asked in vain.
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
    fn everyone_is_asked_in_turn_with_growing_pauses() {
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
    fn a_hint_is_followed_at_once_and_a_leader_is_returned_to() {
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
    fn nodes_that_point_at_each_other_do_not_make_it_spin() {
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
    fn a_leader_that_was_not_known_is_asked_however_long_it_takes() {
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
    fn without_addresses_there_is_nobody() {
        let mut addresses = addresses(&[]);
        assert_eq!(addresses.next(), None);
        assert!(!addresses.update(Vec::new()));
        assert!(addresses.update(vec!["a".to_owned()]));
        assert_eq!(addresses.next().as_deref(), Some("a"));
    }
}
