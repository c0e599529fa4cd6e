//! Records the progress of copying the parts of snapshots and restores.

use fleet_wire::Wire;
use imbl::OrdSet;

use super::lifecycle;
use crate::{
    Rejection, State,
    build::Blob,
    cluster::event,
    command::restore,
    data::snapshot::{self, ATTEMPTS, Data, Transfer, TransferId},
    ids::{Digest, NodeId, SnapshotId},
    rules::copies,
    time::Time,
};

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum TransferStep {
    /// The leader begins to copy the current part.
    #[wire(1)]
    Begin,
    /// The current part of a snapshot is complete, and stored on `node`.
    #[wire(2)]
    Stored {
        #[wire(1)]
        digest: Digest,
        #[wire(2)]
        size: u64,
        #[wire(3)]
        node: NodeId,
    },
    /// The current part of a restore is written to its database or volume, and the SQL scripts for
    /// it have run.
    #[wire(3)]
    Loaded,
    /// The attempt failed, and another one may succeed.
    #[wire(4)]
    Interrupted { reason: String },
    #[wire(5)]
    Failed { reason: String },
    /// The current part could be copied now, but the leader is busy copying other parts.
    #[wire(6)]
    Queued,
    /// A queued part can no longer be copied, because its database or node is unavailable. The time
    /// limit for waiting for them counts from now.
    #[wire(7)]
    Dequeued,
    /// Like `Loaded`, for a replay to the end of an archive, with the time of its last commit.
    #[wire(8)]
    Replayed(Time),
}

pub(super) fn apply(
    state: &mut State,
    work: TransferId,
    expected_revision: u64,
    step: TransferStep,
) -> Result<(), Rejection> {
    let stale = || Rejection::stale("the snapshot or restore");
    let found = state.transfers().find(|(other, ..)| *other == work);
    let (_, key, before) = found.ok_or_else(stale)?;
    if before.revision != expected_revision {
        return Err(stale());
    }
    let key = key.clone();
    let mut next = Transfer::new(state.now, state.index);
    match (step, work, before.running) {
        (TransferStep::Begin, _, false) => {
            (next.running, next.failures) = (true, before.failures);
            set(state, work, next);
        }
        (step @ (TransferStep::Queued | TransferStep::Dequeued), _, false) => {
            (next.queued, next.failures) = (step == TransferStep::Queued, before.failures);
            set(state, work, next);
        }
        (TransferStep::Stored { digest, size, node }, TransferId::Snapshot(id), true) => {
            set(state, work, next);
            store(state, id, (digest, size), node, before.since).ok_or_else(stale)?;
        }
        (TransferStep::Loaded, TransferId::Restore(id), true) => {
            set(state, work, next);
            restore::item_loaded(state, id);
        }
        (TransferStep::Replayed(reached), TransferId::Restore(id), true) => {
            set(state, work, next);
            restore::item_replayed(state, id, reached);
        }
        (TransferStep::Interrupted { reason }, _, true) if before.failures + 1 < ATTEMPTS => {
            next.failures = before.failures + 1;
            set(state, work, next);
            let message = format!("trying again: {reason}");
            let event = event::snapshot::retrying(&reason, message);
            state.record_system(&key, subject(state, work), event);
            if let TransferId::Restore(id) = work {
                restore::restart_item(state, id);
            }
        }
        (TransferStep::Interrupted { reason }, _, true) | (TransferStep::Failed { reason }, ..) => {
            match work {
                TransferId::Snapshot(id) => lifecycle::fail(state, id, reason),
                TransferId::Restore(id) => restore::end(state, id, Some(reason)),
            }
        }
        _ => return Err(stale()),
    }
    Ok(())
}

fn set(state: &mut State, work: TransferId, transfer: Transfer) {
    match work {
        TransferId::Snapshot(id) => {
            if let Some(snapshot) = state.snapshots.get_mut(&id) {
                snapshot.status = snapshot::Status::Creating(transfer);
            }
        }
        TransferId::Restore(id) => {
            if let Some(restore) = state.restores.get_mut(&id) {
                restore.status = crate::data::restore::Status::Running(transfer);
            }
        }
    }
}

/// Returns the name of the snapshot that is being written or read.
fn subject(state: &State, work: TransferId) -> String {
    let id = match work {
        TransferId::Snapshot(id) => Some(id),
        TransferId::Restore(id) => {
            let item = state.restores.get(&id).and_then(|r| r.current_item());
            item.and_then(|item| item.snapshot())
        }
    };
    let snapshot = id.and_then(|id| state.snapshots.get(&id));
    snapshot.map(|s| s.name.to_string()).unwrap_or_default()
}

fn store(
    state: &mut State,
    id: SnapshotId,
    (digest, size): (Digest, u64),
    node: NodeId,
    taken: Time,
) -> Option<()> {
    state.nodes.get(&node)?;
    // Unchanged data has the same digest as in the previous snapshot, and needs no new copies.
    let known = copies::size_and_replicas(state, &digest);
    let replicas = known.map_or_else(OrdSet::new, |(_, replicas)| replicas.clone());
    let parts = &mut state.snapshots.get_mut(&id)?.parts;
    let blob = Blob {
        digest: digest.clone(),
        size,
        replicas,
    };
    parts.iter_mut().find(|part| part.data.is_none())?.data = Some(Data { blob, taken });
    lifecycle::add_copy(state, &digest, node);
    Some(())
}
