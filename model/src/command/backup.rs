//! Sets the backup schedule and records the results of backups.

use std::sync::Arc;

use fleet_wire::Wire;

use super::{Code, Detail, Rejection, checks::find_node, system_actor};
use crate::{
    State, Time,
    cluster::backup::{Attempt, BackupFile, MAX_INTERVAL, MAX_KEPT, MIN_INTERVAL, Schedule},
    cluster::event,
    ids::NodeId,
    state::replay::Old,
};

/// The result of a scheduled backup.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum BackupResult {
    /// Written and durable.
    #[wire(3)]
    Taken {
        /// The log index of the state in the file.
        #[wire(1)]
        index: u64,
        #[wire(2)]
        path: String,
        #[wire(3)]
        bytes: u64,
        /// The hash of that state, in hexadecimal.
        #[wire(4)]
        hash: String,
    },
    #[wire(4)]
    Failed { reason: String },
}

/// `PATH_MAX` on Linux.
const MAX_PATH_BYTES: usize = 4_096;

pub(super) fn schedule(
    state: &mut State,
    schedule: Option<Schedule>,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let message = match &schedule {
        Some(schedule) => {
            check(schedule)?;
            format!(
                "a backup is taken every {} and {} are kept",
                schedule.every, schedule.keep
            )
        }
        None => "backups are no longer taken by schedule".to_owned(),
    };
    state.backups.schedule = schedule;
    // The first backup runs immediately, so that the operator sees whether it works.
    state.backups.last = None;
    trim(state);
    let event = event::backup::schedule_changed(message);
    state.record(actor, None, "backup", event);
    Ok(Detail::Done)
}

fn check(schedule: &Schedule) -> Result<(), Rejection> {
    let invalid = |message: String, hint: &str| {
        Err(Rejection::new(Code::InvalidValue, message).hint(hint.to_owned()))
    };
    if !(MIN_INTERVAL..=MAX_INTERVAL).contains(&schedule.every) {
        let text = format!("the backup interval {} is out of range", schedule.every);
        return invalid(text, "between 60s and 8784h");
    }
    if !(1..=MAX_KEPT).contains(&schedule.keep) {
        let text = format!("{} backups cannot be kept", schedule.keep);
        return invalid(text, "--keep 1 to 1000");
    }
    if let Some(directory) = &schedule.directory
        && (!directory.starts_with('/') || directory.len() > MAX_PATH_BYTES)
    {
        // A path that is too long gets this message too.
        let text = format!("{directory:?} is not an absolute path");
        return invalid(text, "--dir /mnt/backups: the same on every control node");
    }
    Ok(())
}

/// Records a result from the leader. `at` is the time at which the leader found the backup due.
pub(super) fn record(
    state: &mut State,
    node: NodeId,
    at: Time,
    result: BackupResult,
) -> Result<Detail, Rejection> {
    // The cluster's clock may have been set back while the backup was written, so `at` can be in
    // the future.
    let at = if state.replays(Old::BACKUPS_IN_THE_FUTURE) {
        at
    } else {
        at.min(state.now)
    };
    let superseded = state
        .backups
        .last
        .as_ref()
        .is_some_and(|last| last.at >= at);
    if state.backups.schedule.is_none() || superseded {
        return Err(Rejection::stale("the schedule of backups"));
    }
    let name = find_node(state, node)?.name.clone();
    let (event, failure) = match result {
        BackupResult::Taken {
            index,
            path,
            bytes,
            hash,
        } => {
            let event = event::backup::taken(
                &name,
                &path,
                format!("backup of index {index} taken on node {name}: {path}"),
            );
            state.backups.retained.push(BackupFile {
                index,
                at,
                node,
                path,
                bytes,
                hash,
            });
            (event, None)
        }
        BackupResult::Failed { reason } => (
            event::backup::failed(
                &name,
                &reason,
                format!("backup failed on node {name}: {reason}"),
            ),
            Some(reason),
        ),
    };
    state.backups.last = Some(Attempt { at, node, failure });
    trim(state);
    state.record(&system_actor(), None, "backup", event);
    Ok(Detail::Done)
}

/// Keeps the newest `keep` entries per node, and at most `MAX_KEPT` in total. Each node deletes its
/// older files itself.
fn trim(state: &mut State) {
    let keep = state
        .backups
        .schedule
        .as_ref()
        .map_or(MAX_KEPT, |schedule| schedule.keep);
    let backups = &mut state.backups.retained;
    let mut count_per_node = std::collections::BTreeMap::<NodeId, u32>::new();
    let mut retained: Vec<BackupFile> = Vec::new();
    for backup in backups.drain(..).rev() {
        let count = count_per_node.entry(backup.node).or_default();
        *count += 1;
        if *count <= keep && retained.len() < MAX_KEPT as usize {
            retained.push(backup);
        }
    }
    retained.reverse();
    *backups = retained;
}
