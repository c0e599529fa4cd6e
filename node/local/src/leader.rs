//! Finds the leader among the control nodes and connects to it. Workers and ingresses each keep a
//! session, a long-lived gRPC stream, open to the leader.

use std::time::Duration;

use fleet_trust::ExpectedPeer;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint, Error},
};

use crate::trust::Trust;

/// The metadata key in which a follower returns the address of the leader.
pub const LEADER_METADATA: &str = "fleet-leader";

/// The most redirects that are followed in a row. After an election, nodes can briefly redirect to
/// each other.
const MAX_REDIRECTS: u32 = 3;

/// Pings detect a leader that was stopped or partitioned without closing the connection.
/// A worker whose heartbeats are confirmed sends none.
const PING_INTERVAL: Duration = Duration::from_millis(1500);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

const FIRST_DELAY: Duration = Duration::from_millis(100);

/// The longest pause between attempts. It is short, because the leader declares a worker lost after
/// 15 seconds without a heartbeat.
const MAX_DELAY: Duration = Duration::from_secs(2);

/// Returns how long a worker waits in addition to its [`Backoff`]. The lease of singletons bounds it.
#[must_use]
pub fn spread(trust: &Trust) -> Duration {
    trust
        .connections()
        .spread(Duration::from_millis(3))
        .min(Duration::from_secs(3))
}

/// Opens the connection for a session to the control node at `address` (`host:port`).
///
/// # Errors
/// If the address is invalid or unreachable, or is not a control node of this cluster.
pub async fn connect(trust: &Trust, address: &str, timeout: Duration) -> Result<Channel, Error> {
    let endpoint = Endpoint::from_shared(format!("https://{address}"))?
        .connect_timeout(timeout)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true);
    trust.connect(&endpoint, ExpectedPeer::Control).await
}

/// Returns the address of the leader if `status` is the redirect of a follower.
pub fn redirect(status: &Status) -> Option<&str> {
    let leader = status.metadata().get(LEADER_METADATA)?.to_str().ok()?;
    (status.code() == Code::FailedPrecondition).then_some(leader)
}

/// Chooses the address for each attempt to open a session: the target of a redirect, or else the
/// known control nodes in turn. Does no I/O.
#[derive(Clone, Debug)]
pub struct LeaderSearch<A> {
    known: Vec<A>,
    /// The position in `known` of the next attempt, modulo its length.
    position: usize,
    redirect: Option<A>,
    redirects_in_a_row: u32,
}

impl<A: Clone + PartialEq> LeaderSearch<A> {
    pub fn new(known: Vec<A>) -> Self {
        Self {
            known,
            position: 0,
            redirect: None,
            redirects_in_a_row: 0,
        }
    }

    pub fn addresses(&self) -> &[A] {
        &self.known
    }

    /// Replaces the addresses and restarts at the first. Returns false and does nothing if `known`
    /// is empty or unchanged.
    pub fn replace(&mut self, known: Vec<A>) -> bool {
        let changed = !known.is_empty() && known != self.known;
        if changed {
            (self.known, self.position) = (known, 0);
        }
        changed
    }

    pub fn add(&mut self, address: A) {
        if !self.known.contains(&address) {
            self.known.push(address);
        }
    }

    /// Returns the address for the next attempt, or `None` if no address is known.
    pub fn next_address(&mut self) -> Option<A> {
        if let Some(leader) = self.redirect.take() {
            return Some(leader);
        }
        self.redirects_in_a_row = 0;
        let position = self.position.checked_rem(self.known.len())?;
        self.position = position + 1;
        Some(self.known[position].clone())
    }

    /// Makes `leader` the next address. Returns false and ignores it after too many redirects.
    pub fn follow(&mut self, leader: A) -> bool {
        self.redirects_in_a_row += 1;
        self.redirect = (self.redirects_in_a_row <= MAX_REDIRECTS).then_some(leader);
        self.redirect.is_some()
    }

    /// Continues the search at `address`, if it is known.
    pub fn continue_at(&mut self, address: &A) {
        self.seek(address, 0);
    }

    /// Continues the search after `address`, if it is known.
    pub fn continue_after(&mut self, address: &A) {
        self.seek(address, 1);
    }

    fn seek(&mut self, address: &A, offset: usize) {
        if let Some(position) = self.known.iter().position(|known| known == address) {
            self.position = position + offset;
        }
    }
}

/// Exponential backoff between attempts to open a session.
#[derive(Clone, Debug, Default)]
pub struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Returns the next delay. It is randomly shortened by up to half, so that nodes that were
    /// disconnected together do not reconnect together.
    pub fn delay(&mut self) -> Duration {
        let delay = FIRST_DELAY.saturating_mul(1 << self.failures.min(8));
        self.failures = self.failures.saturating_add(1);
        delay.min(MAX_DELAY).mul_f64(rand::random_range(0.5..=1.0))
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(known: &str) -> LeaderSearch<char> {
        LeaderSearch::new(known.chars().collect())
    }

    fn attempts(search: &mut LeaderSearch<char>, count: usize) -> String {
        (0..count).filter_map(|_| search.next_address()).collect()
    }

    #[test]
    fn known_addresses_are_tried_in_turn() {
        assert_eq!(attempts(&mut search("ab"), 5), "ababa");
        assert_eq!(attempts(&mut search(""), 1), "");
    }

    #[test]
    fn after_a_redirect_the_search_resumes_where_it_was() {
        let mut search = search("abc");
        assert_eq!(attempts(&mut search, 1), "a");
        assert!(search.follow('c'));
        assert_eq!(attempts(&mut search, 4), "cbca");
    }

    #[test]
    fn the_search_can_continue_at_or_after_the_last_leader() {
        let mut search = search("abc");
        search.continue_at(&'c');
        assert_eq!(attempts(&mut search, 2), "ca");
        search.continue_after(&'b');
        assert_eq!(attempts(&mut search, 2), "ca");
    }

    #[test]
    fn a_redirect_loop_is_interrupted() {
        let mut search = search("ab");
        let followed = ['b', 'a', 'b', 'a'].map(|leader| {
            search.next_address();
            search.follow(leader)
        });
        assert_eq!(followed, [true, true, true, false]);
        search.next_address();
        assert!(search.follow('b'), "a later redirect is followed again");
    }

    #[test]
    fn an_unknown_leader_is_tried_even_after_many_failures() {
        let mut search = search("ab");
        attempts(&mut search, 20);
        assert!(search.follow('d'));
        assert_eq!(attempts(&mut search, 1), "d");
    }

    #[test]
    fn only_a_different_list_restarts_the_search() {
        let mut search = search("ab");
        assert_eq!(attempts(&mut search, 1), "a");
        assert!(!search.replace(vec!['a', 'b']));
        assert!(!search.replace(Vec::new()));
        assert_eq!(attempts(&mut search, 1), "b");
        assert!(search.replace(vec!['x', 'y']));
        assert_eq!(attempts(&mut search, 1), "x");
    }

    #[test]
    fn delays_double_up_to_a_limit_until_they_are_reset() {
        let mut backoff = Backoff::default();
        for limit in [100, 200, 400, 800, 1600, 2000, 2000] {
            assert!((limit / 2..=limit).contains(&backoff.delay().as_millis()));
        }
        backoff.reset();
        assert!(backoff.delay() <= FIRST_DELAY);
    }
}
