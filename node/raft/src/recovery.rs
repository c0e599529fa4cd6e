//! Creates a log that starts from an existing state: after a restore, or after the quorum was lost
//! permanently.
//!
//! The new store looks like that of a node that has purged its whole log: a snapshot, a purge point
//! at its end, a vote, and no entries. This node is the only voter, so it elects itself and writes
//! the next entry. This needs no special support in openraft. The old store is not modified. The
//! new one uses another directory and another cluster id ([`Options::cluster_id`]), so it refuses
//! all calls from nodes of the old log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::impls::BasicNode;
use openraft::vote::RaftLeaderId;

use super::identity;
use super::log_store::{LogIo, Mark, MetaKey, Op, Rocks};
use super::machine::{SnapshotView, StateMachine};
use super::snapshot::SnapshotDir;
use super::types::{LeaderId, LogId, Membership, Payload, SnapshotMeta, StoredMembership, Vote};
use super::{OpenError, Options, applier, salvage, storage};

/// The number of terms that a new log skips. Old nodes that were wrongly considered lost may keep
/// holding elections, and their term must stay below that of the new log. An operator will notice
/// them long before a thousand elections.
const TERMS_SKIPPED: u64 = 1_000;

/// A position in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Position {
    pub index: u64,
    /// The term of the leader that wrote the entry.
    pub term: u64,
    /// The id of that leader.
    pub leader: u64,
}

/// A summary of the log in one node's store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredState {
    /// The last entry, committed or not.
    pub last: Position,
    /// The highest term this node has voted in.
    pub term: u64,
    /// The voters and their addresses, according to the last membership in the log.
    pub voters: BTreeMap<u64, String>,
    /// Set if the log could not be read to its end.
    pub damage: Option<Damage>,
}

/// What is missing from a damaged log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Damage {
    /// A description of the damage.
    pub reason: String,
    /// The number of entries after the last intact one that are known to have been durable. More
    /// may have been lost.
    pub lost_entries: u64,
}

/// Creates a store in the directories of `options`. Its log continues after `at` with the state
/// `view`, and this node is its only voter. The store is durable when this returns. `highest_term`
/// is the highest term that any old node may have reached.
///
/// # Errors
/// [`OpenError::NotEmpty`] if a complete store already exists, and I/O errors.
pub fn create_from_state(
    options: &Options,
    at: Position,
    highest_term: u64,
    view: &dyn SnapshotView,
) -> Result<(), OpenError> {
    let failed = |source| OpenError::Io {
        dir: options.dir.clone(),
        source,
    };
    let snapshots = SnapshotDir::open(&options.snapshot_dir, &options.cluster_id, None)
        .map_err(|error| damaged(options, &error))?;
    let rocks = Rocks::open(&options.dir, true).map_err(failed)?;
    if let Some(existing) = identity::read(&rocks).map_err(failed)? {
        return Err(OpenError::NotEmpty {
            dir: options.dir.clone(),
            cluster_id: existing.cluster_id,
            node_id: existing.node_id,
        });
    }
    let last = LogId::new(LeaderId::new(at.term, at.leader), at.index);
    let voters = vec![BTreeSet::from([options.node_id])];
    let nodes = BTreeMap::from([(options.node_id, BasicNode::new(&options.advertise))]);
    let membership =
        Membership::new(voters, nodes).map_err(|error| OpenError::Options(error.to_string()))?;
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), membership),
    };
    // The snapshot must be durable before the purge point.
    snapshots.write(&meta, view).map_err(failed)?;
    let term = highest_term.max(at.term) + TERMS_SKIPPED;
    let ops = vec![
        Op::put_vote(&Vote::new(term, options.node_id)),
        Op::put_log_id(MetaKey::Committed, &last),
        Op::put_log_id(MetaKey::Purged, &last),
    ];
    rocks.write(ops).map_err(failed)?;
    // Written after the data, because a store without an identity (its cluster id and node id)
    // counts as incomplete.
    identity::write(&rocks, &options.cluster_id, options.node_id).map_err(failed)?;
    // The mark records the highest synced index and term, so that a later loss of entries is
    // detected.
    let index = at.index;
    rocks.write_mark(Mark { index, term }).map_err(failed)
}

/// Loads a node's snapshot and the intact entries after it into `machine`. This includes entries
/// that are not known to be committed, because some may have been acknowledged. Changes nothing on
/// disk. No process may have the store open.
///
/// # Errors
/// If the store belongs to another node or has no intact data.
pub fn read_stored_state(
    options: &Options,
    machine: &mut dyn StateMachine,
) -> Result<StoredState, OpenError> {
    let prefix = salvage::longest_prefix(options)?;
    let Some(last) = prefix.last else {
        return Err(OpenError::NothingIntact {
            dir: options.dir.clone(),
            what: prefix
                .damage
                .unwrap_or_else(|| "the log is empty".to_owned()),
        });
    };
    let mut membership = Membership::default();
    if let Some((meta, file)) = &prefix.snapshot {
        let mut body = file.body().map_err(|error| damaged(options, &error))?;
        machine
            .restore(&mut body)
            .map_err(|error| damaged(options, &error))?;
        membership = meta.last_membership.membership().clone();
    }
    let replayed = prefix.for_each(|entry| {
        if let Some(proposal) = applier::as_committed_proposal(&entry) {
            machine.apply(&[proposal]).map_err(io::Error::other)?;
        } else if let Payload::Membership(changed) = entry.payload {
            membership = changed;
        }
        Ok(())
    });
    replayed.map_err(|error| storage::to_open_error(options, error))?;
    let leader = last.committed_leader_id();
    let with_address = |id| Some((id, membership.get_node(&id)?.addr.clone()));
    Ok(StoredState {
        last: Position {
            index: last.index,
            term: leader.term(),
            leader: *leader.node_id(),
        },
        term: prefix.term,
        voters: membership.voter_ids().filter_map(with_address).collect(),
        damage: prefix.damage.map(|reason| Damage {
            reason,
            lost_entries: prefix
                .lost_durable_mark
                .map_or(0, |lost| lost.index.saturating_sub(last.index)),
        }),
    })
}

fn damaged(options: &Options, error: &impl ToString) -> OpenError {
    OpenError::Corrupt {
        dir: options.snapshot_dir.clone(),
        what: error.to_string(),
    }
}
