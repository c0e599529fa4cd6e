//! Brings back and deletes kept volumes and snapshots.

mod layers;
mod restore;

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;

use super::{Code, Detail, Rejection, checks::find_node, snapshot::lifecycle};
use crate::{
    State,
    cluster::event,
    data::kept::{KEPT_FOR, Kept, MAX_IDS, Reason, Released},
    ids::{EnvironmentName, NodeId, VolumeId},
    maps::update,
    time::Millis,
    written::Layer,
};

/// After volumes were deleted to free a disk, its node needs this time to report the free space.
const PAUSE_AFTER_VOLUMES: Millis = Millis::seconds(15);

/// The same for snapshots. A control node keeps a new blob for 2 minutes, even if it is unused.
const PAUSE_AFTER_SNAPSHOTS: Millis = Millis::seconds(150);

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum KeptCommand {
    /// Brings back all of `ids`, or none. What they replace is kept.
    #[wire(1)]
    Restore {
        #[wire(1)]
        ids: BTreeSet<u64>,
        /// The environment of the same app that gets the volumes. `None`: the one that had them.
        /// It is created if it does not exist, and so is the app.
        #[wire(2)]
        to: Option<EnvironmentName>,
    },
    /// Deletes the data now.
    #[wire(2)]
    Purge {
        #[wire(1)]
        ids: BTreeSet<u64>,
    },
    /// From the planner: the period of a kept volume has ended.
    #[wire(3)]
    Expire(VolumeId),
    /// From the planner: deletes the data now, because the disk of `node` is full.
    #[wire(4)]
    FreeSpace {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        ids: BTreeSet<u64>,
    },
    /// From a worker: the last user of a kept volume has stopped.
    #[wire(5)]
    Release {
        #[wire(1)]
        volume: VolumeId,
        #[wire(2)]
        expected_revision: u64,
        #[wire(3)]
        released: Released,
    },
    /// From a worker: the writable layers that have data.
    #[wire(6)]
    RecordLayers {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        running: Vec<Layer>,
        #[wire(3)]
        ended: Vec<Layer>,
    },
}

pub(super) fn apply(
    state: &mut State,
    command: KeptCommand,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match command {
        KeptCommand::Restore { ids, to } => {
            check_count(&ids)?;
            restore::restore(state, &ids, to.as_ref(), actor)?;
        }
        KeptCommand::Purge { ids } => {
            check_count(&ids)?;
            for id in ids {
                purge(state, id, ("request", "on request"), actor)?;
            }
        }
        KeptCommand::Expire(id) => {
            let expires = state.kept_volumes.get(&id).and_then(|k| k.expires(state));
            if expires.is_none_or(|at| at > state.now) {
                return Err(Rejection::stale("the kept volume"));
            }
            expire(state, id.0, actor)?;
        }
        KeptCommand::RecordLayers {
            node,
            running,
            ended,
        } => layers::record(state, node, (running, ended), actor)?,
        KeptCommand::FreeSpace { node, ids } => free_space(state, node, &ids, actor)?,
        KeptCommand::Release {
            volume,
            expected_revision,
            released,
        } => release(state, volume, expected_revision, released)?,
    }
    Ok(Detail::Done)
}

fn check_count(ids: &BTreeSet<u64>) -> Result<(), Rejection> {
    if (1..=MAX_IDS).contains(&ids.len()) {
        return Ok(());
    }
    let message = format!("name from 1 to {MAX_IDS} ids");
    Err(Rejection::new(Code::InvalidValue, message).hint("list them: fleet kept"))
}

pub(super) fn expire(state: &mut State, id: u64, actor: &Arc<str>) -> Result<(), Rejection> {
    purge(state, id, ("expired", "at the end of its period"), actor)
}

/// Deletes kept data. `cause` is the field of the event, and `why` the end of its message.
fn purge(
    state: &mut State,
    id: u64,
    (cause, why): (&str, &str),
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let before = state.clone();
    let kept = before.kept_with_id(id)?;
    let key = kept.environment();
    let message = format!("kept {kept} (id {id}) is deleted {why}");
    let event = event::kept::purged(id, cause, message);
    state.record(actor, Some(key), kept.name(), event);
    match kept {
        Kept::Snapshot(snapshot) => drop(state.snapshots.remove(&snapshot.id)),
        Kept::Volume(kept) => {
            state.kept_volumes.remove(&kept.volume.id);
            state.order_deletion(&kept.volume);
        }
    }
    state.release_builds_of_deleted_app(&key.app);
    Ok(())
}

fn free_space(
    state: &mut State,
    id: NodeId,
    ids: &BTreeSet<u64>,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let node = find_node(state, id)?;
    let is_paused = node.purges_paused_until.is_some_and(|at| at > state.now);
    if is_paused || ids.iter().any(|id| state.kept_with_id(*id).is_err()) {
        return Err(Rejection::stale("the kept data"));
    }
    let why = format!("early, because the disk of node {} is full", node.name);
    let is_volume = |id: &u64| state.kept_volumes.contains_key(&VolumeId(*id));
    let pause = match ids.iter().all(is_volume) {
        true => PAUSE_AFTER_VOLUMES,
        false => PAUSE_AFTER_SNAPSHOTS,
    };
    if let Some(node) = state.nodes.get_mut(&id) {
        node.purges_paused_until = Some(state.now.plus(pause));
    }
    ids.iter()
        .try_for_each(|id| purge(state, *id, ("disk_full", &why), actor))
}

fn release(
    state: &mut State,
    id: VolumeId,
    expected_revision: u64,
    mut released: Released,
) -> Result<(), Rejection> {
    let kept = state.kept_volumes.get_mut(&id);
    let kept = kept.filter(|kept| kept.revision == expected_revision && kept.released.is_none());
    let kept = kept.ok_or_else(|| Rejection::stale("the kept volume"))?;
    // The time is from the clock of the worker.
    released.last_write = released.last_write.min(state.now);
    kept.released = Some(released);
    let kept = kept.clone();
    let key = &kept.volume.environment;
    // Until now, the record has assumed that the writes ended with the restore.
    if state.snapshot_histories.contains_key(key)
        && let Some(record) = (lifecycle::history(state, key).restored).get_mut(&kept.source())
        && record.replaced == Some(id)
    {
        record.at = released.last_write.max(record.taken);
    }
    if let Some(message) = kept.missed_writes(state) {
        let event = event::kept::newer_data(id, message);
        state.record_system(key, &kept.volume.name, event);
    }
    Ok(())
}

/// Extends the periods of the kept volumes of a node by the time for which it was lost.
pub(super) fn node_returned(state: &mut State, node: NodeId, lost_for: Millis) {
    let latest = state.now.plus(KEPT_FOR);
    update(&mut state.kept_volumes, |kept| {
        if kept.volume.node == Some(node) {
            kept.until = kept.until.plus(lost_for).min(latest);
            kept.was_away |= kept.released.is_none();
        }
    });
}

/// The kept volumes of removed nodes stay listed for one more period, because the machine can join
/// again with their directories.
pub(super) fn forget_nodes(state: &mut State, nodes: &BTreeSet<NodeId>) {
    for (id, mut kept) in state.kept_volumes.clone() {
        if !kept.volume.node.is_some_and(|node| nodes.contains(&node)) {
            continue;
        }
        if kept.reason == Reason::Moved {
            state.kept_volumes.remove(&id);
            state.release_builds_of_deleted_app(&kept.volume.environment.app);
        } else {
            kept.until = state.now.plus(KEPT_FOR);
            state.kept_volumes.insert(id, kept);
        }
    }
}
