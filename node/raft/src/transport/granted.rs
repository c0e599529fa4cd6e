//! Grants the vote of a term to only one process of a node.
//!
//! Raft identifies a candidate by its node id. A cloned machine runs a second process with the same
//! id, and a voter would elect both in one term. So the voter remembers which process got its vote.
//! It does so in memory only: after a restart it knows which node it voted for, but not which
//! process. Copying only the data directory is harmless: a node refuses to start from the copy.

use tonic::Status;

use super::call_metadata::Caller;
use crate::types::Vote;

/// The term and the recipient of this node's last vote. `Caller::instance` distinguishes the
/// processes of one node.
#[derive(Debug, Default)]
pub(super) struct LastGrantedVote(Option<(u64, Caller)>);

impl LastGrantedVote {
    /// Refuses a caller if another process of the same node has this node's vote in that term.
    pub(super) fn check(&self, vote: &Vote, caller: Caller) -> Result<(), Status> {
        let term = vote.leader_id.term;
        match self.0 {
            Some((voted, other))
                if voted == term
                    && other.node == caller.node
                    && other.instance != caller.instance =>
            {
                Err(Status::already_exists(format!(
                    "another process asked for the vote of term {term} as node {}: one of the two is \
                     a copy",
                    caller.node
                )))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn remember(&mut self, vote: &Vote, caller: Caller) {
        self.0 = Some((vote.leader_id.term, caller));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_second_process_of_a_node_gets_no_vote_in_the_same_term() {
        let vote = |term| Vote::new(term, 2);
        let caller = |node, instance| Caller { node, instance };
        let mut granted = LastGrantedVote::default();
        granted.check(&vote(5), caller(2, 1)).unwrap();
        granted.remember(&vote(5), caller(2, 1));
        granted.check(&vote(5), caller(2, 1)).unwrap();
        let refused = granted.check(&vote(5), caller(2, 9)).unwrap_err();
        assert!(refused.message().contains("a copy"), "{refused}");
        // Raft itself refuses other nodes, and a later term is a new election.
        granted.check(&vote(5), caller(3, 9)).unwrap();
        granted.check(&vote(6), caller(2, 9)).unwrap();
    }
}
