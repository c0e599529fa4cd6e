//! Selects the control node to contact next.

use fleet_local::config::Endpoint;

/// Tries the control nodes in turn, and a redirect target first.
#[derive(Clone, Debug)]
pub(crate) struct LeaderSearch {
    known: Vec<Endpoint>,
    next: usize,
    leader: Option<Endpoint>,
    /// The number of consecutive redirects.
    redirects: u32,
}

/// After an election, nodes can briefly redirect to each other, so the worker pauses after this
/// many redirects.
const MAX_REDIRECTS: u32 = 3;

impl LeaderSearch {
    pub(crate) fn new(known: Vec<Endpoint>) -> Self {
        Self {
            known,
            next: 0,
            leader: None,
            redirects: 0,
        }
    }

    /// Replaces the list of control nodes. Keeps the position if the list is unchanged.
    pub(crate) fn set_nodes(&mut self, known: Vec<Endpoint>) {
        if self.known != known {
            self.known = known;
            self.next = 0;
        }
    }

    pub(crate) fn next(&mut self) -> Option<Endpoint> {
        let from_list = || self.known.get(self.next % self.known.len().max(1)).cloned();
        self.leader.clone().or_else(from_list)
    }

    /// Records a redirect. Returns false if there were too many in a row.
    pub(crate) fn redirected(&mut self, leader: Endpoint) -> bool {
        self.redirects += 1;
        let follow = self.redirects <= MAX_REDIRECTS;
        if follow {
            self.leader = Some(leader);
        } else {
            self.failed();
        }
        follow
    }

    /// Records that the current node did not respond, or that its session failed.
    pub(crate) fn failed(&mut self) {
        self.redirects = 0;
        // If the failed leader is in the list, continue after it.
        if let Some(position) = self
            .leader
            .take()
            .and_then(|leader| self.position_of(&leader))
        {
            self.next = position;
        }
        self.next = (self.next + 1) % self.known.len().max(1);
    }

    fn position_of(&self, endpoint: &Endpoint) -> Option<usize> {
        self.known.iter().position(|known| known == endpoint)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn endpoint(name: &str) -> Endpoint {
        format!("{name}:1").parse().unwrap()
    }

    fn next(search: &mut LeaderSearch) -> String {
        search
            .next()
            .map(|endpoint| endpoint.host().to_owned())
            .unwrap_or_default()
    }

    #[test]
    fn nodes_are_tried_in_turn() {
        let mut search = LeaderSearch::new(vec![endpoint("a"), endpoint("b")]);
        for expected in ["a", "b", "a"] {
            assert_eq!(next(&mut search), expected);
            search.failed();
        }
        assert_eq!(LeaderSearch::new(Vec::new()).next(), None);
    }

    #[test]
    fn a_hint_is_followed_and_its_target_skipped_when_it_fails() {
        let mut search = LeaderSearch::new(vec![endpoint("a"), endpoint("b"), endpoint("c")]);
        assert!(search.redirected(endpoint("b")));
        assert_eq!(next(&mut search), "b");
        search.failed();
        assert_eq!(next(&mut search), "c");
    }

    #[test]
    fn redirect_loops_are_interrupted() {
        let mut search = LeaderSearch::new(vec![endpoint("a"), endpoint("b")]);
        let followed = (0..4).map(|hop| search.redirected(endpoint(["b", "a"][hop % 2])));
        assert_eq!(followed.collect::<Vec<_>>(), [true, true, true, false]);
        assert!(
            search.redirected(endpoint("b")),
            "redirects are followed again after a pause"
        );
    }

    #[test]
    fn a_new_list_resets_the_position() {
        let mut search = LeaderSearch::new(vec![endpoint("a"), endpoint("b")]);
        search.failed();
        search.set_nodes(vec![endpoint("a"), endpoint("b")]);
        assert_eq!(next(&mut search), "b");
        search.set_nodes(vec![endpoint("x"), endpoint("y")]);
        assert_eq!(next(&mut search), "x");
    }
}
