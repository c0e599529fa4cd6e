//! When a move may pause its users, when it must be given up, and what it is doing.

use crate::{
    State, Time,
    cluster::node::{Lease, Role},
    data::moves::{Move, Phase},
    data::snapshot::Status,
    time::Millis,
};

/// How long jobs and deploys can delay a pause.
pub const MAX_DELAY: Millis = Millis::seconds(300);

/// Returns why a move that has not switched cannot succeed.
#[must_use]
pub fn failure(state: &State, it: &Move) -> Option<String> {
    for location in [&it.from, &it.to] {
        let problem = match state.nodes.get(&location.node) {
            None => "was removed",
            Some(node) if node.lease == Lease::Lost => "is lost",
            Some(node) if node.draining && node.id == it.to.node => "is being drained",
            Some(_) => continue,
        };
        return Some(format!("node {} {problem}", location.name));
    }
    let source = |id| state.volumes.get(&id).filter(|it| state.is_movable(it));
    if it.volumes().any(|id| source(id).is_none()) {
        return Some("it was destroyed or replaced meanwhile".to_owned());
    }
    // The end of a process on a lost node cannot be confirmed.
    let mut sources = it.volumes().filter_map(source);
    let is_exported = sources.any(|volume| volume.nfs_directory.is_some());
    let mut workers = state.nodes_with(Role::Worker);
    let lost = workers.find(|node| is_exported && node.lease == Lease::Lost)?;
    Some(format!(
        "node {} is lost, and may still write to it with NFS (bring the node back, or remove it)",
        lost.name
    ))
}

/// Returns what a move waits for before its pause, worded to follow "waits for". Each of these ends
/// by itself.
#[must_use]
pub fn obstacle(state: &State, it: &Move, now: Time) -> Option<String> {
    let mut nodes = [&it.from, &it.to]
        .into_iter()
        .filter_map(|location| state.nodes.get(&location.node));
    if let Some(node) = nodes.find(|node| node.lease != Lease::Ready) {
        return Some(format!("node {} to respond", node.name));
    }
    let mut sources = it.volumes().filter_map(|id| state.volumes.get(&id));
    if let Some(volume) = sources.find(|volume| volume.is_growing()) {
        return Some(format!("volume {} to grow", volume.name));
    }
    // A restore has chosen its nodes by where the volumes are now.
    if is_restoring(state, it) {
        return Some("the restore to end".to_owned());
    }
    let reading = state.snapshots_of(&it.environment).find(|snapshot| {
        let part = snapshot.current_part();
        matches!(snapshot.status, Status::Creating(transfer) if transfer.running)
            && part.is_some_and(|part| it.has_source(part.source.volume))
    });
    if let Some(snapshot) = reading {
        return Some(format!("snapshot {} to copy the data", snapshot.name));
    }
    // A shutdown would end the jobs anyway.
    if it.mirror.is_some() || (it.delayed_since).is_some_and(|since| since.plus(MAX_DELAY) <= now) {
        return None;
    }
    // On a draining node, it is the deploy that waits for the move.
    let is_draining = state.nodes.get(&it.from.node).is_some_and(|n| n.draining);
    if state.is_rolling(&it.environment) && !is_draining {
        return Some(format!("the deploy to end, for at most {MAX_DELAY}"));
    }

    if it.resource.is_some()
        && let Some(frontend) = state.frontend_of_open_network(&it.environment)
    {
        let name = frontend.name();
        return Some(format!(
            "{name} to restart in the private network, for at most {MAX_DELAY}"
        ));
    }
    let job = it.jobs(state).next()?;
    Some(format!(
        "job {} to end, for at most {MAX_DELAY}",
        job.name()
    ))
}

pub(crate) fn is_restoring(state: &State, it: &Move) -> bool {
    let restore = state.last_restore(&it.environment);
    restore.is_some_and(|restore| restore.is_running())
}

/// Describes a move. `percent` is the progress of its current pass, if that is known.
#[must_use]
pub fn describe(state: &State, it: &Move, percent: Option<u8>, now: Time) -> String {
    let activity = match it.phase {
        Phase::Ended => return it.outcome(),
        Phase::Starting if !it.switched => return format!("starting the services of {it} again"),
        Phase::Waiting => {
            let obstacle = it.delayed_since.and_then(|_| obstacle(state, it, now));
            format!("waiting for {}", obstacle.as_deref().unwrap_or("its turn"))
        }
        Phase::Copying { passes, .. } => {
            let percent = percent.map(|percent| format!(", {percent} %"));
            match passes == 0 && it.delayed_since.is_none() {
                true => format!("copying{}", percent.unwrap_or_default()),
                false => "copying the changes".to_owned(),
            }
        }
        Phase::Holding { .. } => "holding requests".to_owned(),
        Phase::Stopping => match it.writer(state) {
            Some(name) => format!("stopping {name}"),
            None => "stopping its services".to_owned(),
        },
        Phase::Finishing => "copying the last changes and verifying".to_owned(),
        Phase::Starting => "starting its services".to_owned(),
    };
    let (from, to) = (&it.from.name, &it.to.name);
    format!("moving {it} from node {from} to node {to}: {activity}")
}
