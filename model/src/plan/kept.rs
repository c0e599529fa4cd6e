//! Deletes kept volumes at the end of their period, and kept data that a full disk has no room for.

use std::collections::BTreeSet;

use super::{Draft, Observations};
use crate::{
    Command, State,
    cluster::node::{Lease, Node},
    command::KeptCommand,
    data::kept::{Kept, MAX_IDS},
    time::Millis,
};

/// How often the planner runs while a snapshot is kept, because no event wakes it when the disk of
/// a control node becomes full.
const RECHECK: Millis = Millis::seconds(10);

/// The bytes that a node lacks until its disks have their reserve again. The volumes can be on
/// another file system than the snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Shortage {
    for_volumes: u64,
    for_snapshots: u64,
}

pub(super) fn plan(state: &State, observations: &Observations, draft: &mut Draft) {
    for (id, kept) in &state.kept_volumes {
        if kept.expires(state).is_some_and(|at| draft.has_come(at)) {
            draft.commands.push(Command::Kept(KeptCommand::Expire(*id)));
        }
    }
    if state.snapshots.values().any(|snapshot| snapshot.is_kept()) {
        draft.wake(draft.now.plus(RECHECK));
    }
    for (id, node) in &state.nodes {
        let shortage = Shortage {
            for_volumes: observations.volume_shortages.get(id).map_or(0, |it| *it),
            for_snapshots: observations.disks.get(id).map_or(0, |it| it.shortage()),
        };
        if shortage == Shortage::default() {
            continue;
        }
        // A pending deletion may free enough.
        let is_deleting =
            node.lease == Lease::Ready && state.volumes_to_delete(*id).next().is_some();
        if let Some(until) = node.purges_paused_until.filter(|at| *at > draft.now) {
            draft.wake(until);
        } else if !is_deleting {
            let ids = least_valuable(state, node, shortage);
            if !ids.is_empty() {
                let command = KeptCommand::FreeSpace { node: *id, ids };
                draft.commands.push(Command::Kept(command));
            }
        }
    }
}

/// Returns just enough of the kept data on a node to end its shortage.
fn least_valuable(state: &State, node: &Node, mut shortage: Shortage) -> BTreeSet<u64> {
    let is_here = |kept: &Kept<'_>| match kept {
        Kept::Volume(kept) if kept.may_be_newest(state) => false,
        // A new volume may be about to start with these files.
        Kept::Volume(kept)
            if kept.layer.is_some() && state.is_rolling(&kept.volume.environment) =>
        {
            false
        }
        // The last report of a worker that does not respond is outdated.
        Kept::Volume(kept) => kept.volume.node == Some(node.id) && node.lease == Lease::Ready,
        Kept::Snapshot(snapshot) => snapshot.blobs().any(|b| b.replicas.contains(&node.id)),
    };
    let mut candidates: Vec<_> = state.kept().filter(is_here).collect();
    candidates.sort_by_key(|kept| match kept {
        Kept::Volume(kept) if kept.reason.is_redundant() => (0, Some(kept.until)),
        // Each deploy adds layers, which must not displace a destroyed volume.
        Kept::Volume(kept) if kept.layer.is_some() => (1, Some(kept.until)),
        Kept::Snapshot(snapshot) => (2, snapshot.kept_until),
        // No user has decided to give these up.
        Kept::Volume(kept) if kept.was_away => (3, Some(kept.until)),
        Kept::Volume(kept) => (2, Some(kept.until)),
    });
    let mut ids = BTreeSet::new();
    for kept in candidates {
        let missing = match kept {
            Kept::Volume(_) => shortage.for_volumes,
            Kept::Snapshot(_) => shortage.for_snapshots,
        };
        if missing == 0 {
            continue;
        }
        // A volume without a size is still in use. Wait for it, instead of deleting what is worth
        // more.
        let Some(size) = kept.size().filter(|_| ids.len() < MAX_IDS) else {
            break;
        };
        ids.insert(kept.id());
        // Usually both are one file system. If not, the next round deletes the rest.
        shortage.for_volumes = shortage.for_volumes.saturating_sub(size);
        shortage.for_snapshots = shortage.for_snapshots.saturating_sub(size);
    }
    ids
}
