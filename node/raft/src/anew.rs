//! A log that begins with a state: after a restore, and after a quorum was lost for good.
//!
//! Such a store looks like that of a node that has purged its whole log: a snapshot, a purge point at
//! its end, a vote, and not one entry. The only voter is this node, so it elects itself and writes
//! the next entry. Nothing of the library is bent for it, and nothing of an older store is touched:
//! the new one is another directory, under another name of the cluster ([`Options::cluster_id`]), by
//! which every call from a node of before is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::impls::BasicNode;
use openraft::vote::RaftLeaderId;

use super::codec;
use super::identity;
use super::log_store::{LogIo, Mark, MetaKey, Op, Rocks};
use super::machine::{SnapshotView, StateMachine};
use super::snapshot::{SnapshotDir, SnapshotError};
use super::types::{LeaderId, LogId, Membership, Payload, SnapshotMeta, StoredMembership, Vote};
use super::{OpenError, Options, applier, open, salvage};

/// Terms that are skipped when a log begins anew. Nodes of before that were wrongly given up may
/// elect one another on and on; whoever has obeyed the new log must not take theirs for the newer
/// one, and a thousand elections are more than anybody fails to notice.
const TERMS_SKIPPED: u64 = 1_000;

/// A place in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Position {
    /// Of the entry.
    pub index: u64,
    /// Of the leader that wrote it.
    pub term: u64,
    /// That leader.
    pub leader: u64,
}

/// What is left of a cluster in one node's store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remains {
    /// The last entry, committed or not.
    pub last: Position,
    /// The highest term this node has voted in.
    pub term: u64,
    /// Who voted, with addresses, by the last membership in the log.
    pub voters: BTreeMap<u64, String>,
    /// Set if the log could not be read to its end.
    pub damage: Option<Damage>,
}

/// What is missing from a damaged log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Damage {
    /// What was found.
    pub reason: String,
    /// Entries between the last intact one and the durable mark. More may have followed the mark.
    pub lost_entries: u64,
}

/// Makes the store that `options` name: a log that goes on behind `at`, where the state was `view`,
/// with this node as its only voter. Durable when it returns. `seen` is the highest term that any
/// node of before may have been in.
///
/// # Errors
/// [`OpenError::NotEmpty`] if there is a complete store already; those of the disk.
pub fn begin_with(
    options: &Options,
    at: Position,
    seen: u64,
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
    // The purge point must never be durable without the snapshot that stands for what it purged.
    snapshots.write(&meta, view).map_err(failed)?;
    let term = seen.max(at.term) + TERMS_SKIPPED;
    let vote = Vote::new(term, options.node_id);
    let id = codec::to_value(&codec::log_id_to_proto(&last));
    let ops = vec![
        Op::PutMeta(MetaKey::Vote, codec::to_value(&codec::vote_to_proto(&vote))),
        Op::PutMeta(MetaKey::Committed, id.clone()),
        Op::PutMeta(MetaKey::Purged, id),
    ];
    rocks.write(ops).map_err(failed)?;
    // Last: a store without an identity was never completed.
    identity::write(&rocks, &options.cluster_id, options.node_id).map_err(failed)?;
    let index = at.index;
    rocks.write_mark(Mark { index, term }).map_err(failed)
}

/// Reads what a node's store holds into `machine`: its snapshot and the intact entries after it, also those
/// that are not known to be committed, for some of them may have been acknowledged. Changes nothing
/// on disk; no process may have the store open.
///
/// # Errors
/// See [`OpenError`]: a store that is another's, or of which nothing is intact.
pub fn read_remains(
    options: &Options,
    machine: &mut dyn StateMachine,
) -> Result<Remains, OpenError> {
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
            .map_err(|error| OpenError::Corrupt {
                dir: options.snapshot_dir.clone(),
                what: error.to_string(),
            })?;
        membership = meta.last_membership.membership().clone();
    }
    let replayed = prefix.for_each(|entry| {
        if let Some(proposal) = applier::committed(&entry) {
            machine.apply(&[proposal]).map_err(io::Error::other)?;
        } else if let Payload::Membership(changed) = entry.payload {
            membership = changed;
        }
        Ok(())
    });
    replayed.map_err(|error| open::failed(options, error))?;
    let leader = last.committed_leader_id();
    let with_address = |id| Some((id, membership.get_node(&id)?.addr.clone()));
    Ok(Remains {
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
                .lost
                .map_or(0, |lost| lost.index.saturating_sub(last.index)),
        }),
    })
}

fn damaged(options: &Options, error: &SnapshotError) -> OpenError {
    OpenError::Corrupt {
        dir: options.snapshot_dir.clone(),
        what: error.to_string(),
    }
}
