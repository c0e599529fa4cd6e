//! Reads and changes the membership, and transfers the leadership.
//!
//! Only the leader makes changes, one at a time. A new node is added as a learner, catches up, and
//! then becomes a voter. These are separate calls, because catching up can take any time. An
//! interrupted change leaves a joint configuration ([`Members::joint`]), and the caller must then
//! call [`Handle::set_voters`] again.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{
    ChangeMembershipError, ClientWriteError, Fatal, InitializeError, RaftError,
};
use openraft::impls::BasicNode;
use openraft::raft::ClientWriteResponse;
use tokio::time::Instant;

use super::error::MembershipError;
use super::handle::Handle;
use super::types::TypeConfig;

/// The number of entries that a learner may lag and still become a voter: about a second of
/// replication.
const MAX_LAG: u64 = 1_000;

/// The pause before retrying a change while another one is in progress.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

type ChangeResult =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

/// The members, as this node sees them; the newest change may not be committed yet.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Members {
    /// The voters and their addresses. In a joint configuration, those of both sets.
    pub voters: BTreeMap<u64, String>,
    /// The non-voting members and their addresses.
    pub learners: BTreeMap<u64, String>,
    /// The index up to which each member's log is known to match. Empty except on the leader.
    pub matched: BTreeMap<u64, u64>,
    /// The time since each other member last responded, if it ever did. Empty except on the leader.
    pub since_last_response: BTreeMap<u64, Duration>,
    /// Index of the last entry of this node's log.
    pub last_index: u64,
    /// Whether the membership is a joint configuration.
    pub joint: bool,
}

impl Members {
    /// The address that the membership records for a voter or learner.
    pub fn address(&self, id: u64) -> Option<&str> {
        let address = self.voters.get(&id).or_else(|| self.learners.get(&id));
        address.map(String::as_str)
    }

    /// Entries of this node's log that a member is not known to have.
    pub fn behind(&self, id: u64) -> u64 {
        let matched = self.matched.get(&id).copied().unwrap_or(0);
        self.last_index.saturating_sub(matched)
    }

    fn require_caught_up(&self, id: u64) -> Result<(), MembershipError> {
        let behind = self.behind(id);
        if behind > MAX_LAG {
            return Err(MembershipError::Lagging { id, behind });
        }
        Ok(())
    }
}

impl Handle {
    /// Returns the current members.
    pub fn members(&self) -> Members {
        // Clone the metrics immediately, because a borrowed watch blocks the Raft task.
        let metrics = self.core().raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let joint = membership.get_joint_config().len() > 1;
        let voter_ids: BTreeSet<u64> = membership.voter_ids().collect();
        let addressed = membership
            .nodes()
            .map(|(id, node)| (*id, node.addr.clone()));
        let (voters, learners) = addressed.partition(|(id, _)| voter_ids.contains(id));
        let matched = metrics.replication.into_iter().flatten();
        let matched = matched
            .map(|(id, log_id)| (id, log_id.map_or(0, |id| id.index)))
            .collect();
        let since_last_response = metrics.heartbeat.into_iter().flatten();
        let since_last_response = since_last_response
            .filter_map(|(id, at)| Some((id, at?.elapsed())))
            .collect();
        let last_index = metrics.last_log_index.unwrap_or(0);
        Members {
            voters,
            learners,
            matched,
            since_last_response,
            last_index,
            joint,
        }
    }

    /// Creates a cluster with this node as its only voter.
    ///
    /// # Errors
    /// [`MembershipError::AlreadyBootstrapped`] unless the log is empty and the node has never
    /// voted.
    pub async fn bootstrap(&self) -> Result<(), MembershipError> {
        let core = self.core();
        let node = BasicNode::new(&core.advertise);
        let result = core
            .raft
            .initialize(BTreeMap::from([(core.node_id, node)]))
            .await;
        result.map_err(|error| match error {
            RaftError::APIError(InitializeError::NotAllowed(_)) => {
                MembershipError::AlreadyBootstrapped
            }
            RaftError::APIError(error) => MembershipError::Stopped(error.to_string()),
            RaftError::Fatal(fatal) => stopped(&fatal),
        })
    }

    /// Adds a non-voting member. Returns when the change is committed, even if that node is
    /// unreachable. Adding an existing member has no effect, or fails if the address differs.
    pub async fn add_learner(&self, id: u64, address: &str) -> Result<(), MembershipError> {
        match self.members().address(id) {
            Some(known) if known == address => return self.require_leader(),
            Some(known) => {
                return Err(MembershipError::IdInUse {
                    id,
                    address: known.to_owned(),
                });
            }
            None => {}
        }
        let node = BasicNode::new(address);
        // `false`: do not wait until the learner has caught up.
        self.change(|| self.core().raft.add_learner(id, node.clone(), false))
            .await
    }

    /// Writes the members' current addresses ([`Handle::addresses`]) to the membership, if they
    /// differ from the recorded ones and the configuration is not joint.
    pub async fn commit_addresses(&self) -> Result<(), MembershipError> {
        let members = self.members();
        let moved: BTreeMap<_, _> = self
            .addresses()
            .into_iter()
            .filter(|(id, address)| members.address(*id).is_some_and(|old| old != address))
            .map(|(id, address)| (id, BasicNode::new(address)))
            .collect();
        if moved.is_empty() || members.joint {
            return Ok(());
        }
        let change = ChangeMembers::SetNodes(moved);
        self.change(|| self.core().raft.change_membership(change.clone(), true))
            .await
    }

    /// Sets the voters. Other voters become learners. All ids must be members, and new voters must
    /// have caught up.
    pub async fn set_voters(&self, voters: BTreeSet<u64>) -> Result<(), MembershipError> {
        self.require_leader()?;
        let members = self.members();
        for id in voters.difference(&members.voters.keys().copied().collect()) {
            if !members.learners.contains_key(id) {
                return Err(MembershipError::UnknownNode { id: *id });
            }
            members.require_caught_up(*id)?;
        }
        // The argument `true` below keeps former voters as learners.
        let change = ChangeMembers::ReplaceAllVoters(voters);
        self.change(|| self.core().raft.change_membership(change.clone(), true))
            .await
    }

    /// Removes a voter or learner. The last voter cannot be removed. A leader that removes itself
    /// transfers the leadership after the commit. This does not shut down the removed node.
    pub async fn remove(&self, id: u64) -> Result<(), MembershipError> {
        self.require_leader()?;
        let members = self.members();
        let ids = BTreeSet::from([id]);
        let change = if members.voters.contains_key(&id) {
            ChangeMembers::RemoveVoters(ids)
        } else if members.learners.contains_key(&id) {
            ChangeMembers::RemoveNodes(ids)
        } else {
            return Err(MembershipError::UnknownNode { id });
        };
        // `false`: do not keep a removed voter as a learner.
        self.change(|| self.core().raft.change_membership(change.clone(), false))
            .await
    }

    /// Transfers the leadership to a voter that has caught up. Returns when this node sees the new
    /// leader.
    ///
    /// # Errors
    /// [`MembershipError::Unknown`] after a timeout. The voter may be unreachable or behind.
    pub async fn transfer_leader(&self, to: u64) -> Result<(), MembershipError> {
        self.require_leader()?;
        if to == self.core().node_id {
            return Ok(());
        }
        let members = self.members();
        if !members.voters.contains_key(&to) {
            return Err(MembershipError::UnknownNode { id: to });
        }
        // Refuse a lagging successor: it would prolong the transfer, during which the leader
        // accepts no proposals.
        members.require_caught_up(to)?;
        self.core()
            .raft
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|fatal| stopped(&fatal))?;
        let mut leadership = self.leadership();
        let transferred =
            leadership.wait_for(|state| state.leader.as_ref().is_some_and(|peer| peer.id == to));
        match tokio::time::timeout(self.core().timers.membership_change_timeout, transferred).await
        {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(MembershipError::Stopped("shut down".to_owned())),
            Err(_) => Err(MembershipError::Unknown {
                reason: format!("node {to} is not the leader yet"),
            }),
        }
    }

    fn require_leader(&self) -> Result<(), MembershipError> {
        let leadership = self.leadership().borrow().clone();
        if leadership.is_self {
            return Ok(());
        }
        Err(MembershipError::NotLeader {
            leader: leadership.leader,
        })
    }

    /// Makes a change. Retries for `Timers::unavailable_after` while another change is in progress
    /// or a new leader is not confirmed yet.
    async fn change<F>(&self, change: impl Fn() -> F) -> Result<(), MembershipError>
    where
        F: Future<Output = ChangeResult>,
    {
        let timers = &self.core().timers;
        let deadline = Instant::now() + timers.unavailable_after;
        loop {
            let result =
                tokio::time::timeout(timers.membership_change_timeout, Box::pin(change())).await;
            let error = match result {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(RaftError::Fatal(fatal))) => stopped(&fatal),
                Ok(Err(RaftError::APIError(error))) => self.to_membership_error(error),
                Err(_) => {
                    let reason = format!(
                        "not committed within {:?}",
                        timers.membership_change_timeout
                    );
                    MembershipError::Unknown { reason }
                }
            };
            if error != MembershipError::InProgress || Instant::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn to_membership_error(&self, error: ClientWriteError<TypeConfig>) -> MembershipError {
        let unknown = |reason: String| MembershipError::Unknown { reason };
        match error {
            // A new leader refuses changes until a quorum has responded to it.
            ClientWriteError::ForwardToLeader(_) if self.leadership().borrow().is_self => {
                MembershipError::InProgress
            }
            ClientWriteError::ForwardToLeader(_) => MembershipError::NotLeader {
                leader: self.leadership().borrow().leader.clone(),
            },
            ClientWriteError::LogEntryDiscarded(_) => unknown("the leader changed".to_owned()),
            ClientWriteError::ChangeMembershipError(error) => match error {
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_) => MembershipError::InProgress,
                ChangeMembershipError::EmptyMembership(_) => MembershipError::NoVoters,
                ChangeMembershipError::LearnerNotFound(error) => {
                    MembershipError::UnknownNode { id: error.node_id }
                }
                other => unknown(other.to_string()),
            },
            other @ ClientWriteError::PreconditionFailed(_) => unknown(other.to_string()),
        }
    }
}

fn stopped(fatal: &Fatal<TypeConfig>) -> MembershipError {
    MembershipError::Stopped(fatal.to_string())
}
