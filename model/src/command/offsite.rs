//! Sets up off-site backups, requests one, and records their results.

use std::sync::Arc;

use fleet_wire::Wire;

use super::{
    Code, Detail, Rejection,
    checks::refuse_if_paused,
    drill::{self, DrillCommand},
    snapshot::lifecycle,
    system_actor,
};
use crate::{
    State, Time,
    cluster::{
        event,
        offsite::{Attempt, Bucket, Failure, MAX_KEEP_DAYS, Offsite, Upload},
    },
    data::snapshot::{Filter, Trigger},
    ids::EnvironmentKey,
    maps::update,
};

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum OffsiteCommand {
    /// Also requests a backup.
    #[wire(1)]
    SetBucket {
        #[wire(1)]
        bucket: Bucket,
        /// Encrypted with the cluster key.
        #[wire(2)]
        recovery_key: Arc<[u8]>,
        /// The stored recovery key that the caller has seen. Of two setups at once, only one may
        /// show its key to a user.
        #[wire(3)]
        previous_recovery_key: Option<Arc<[u8]>>,
        #[wire(4)]
        with_snapshots: bool,
    },
    #[wire(2)]
    TurnOff,
    #[wire(3)]
    Request {
        #[wire(1)]
        with_snapshots: bool,
    },
    /// From the planner: begins the snapshot of a queued environment.
    #[wire(4)]
    BeginSnapshot(EnvironmentKey),
    /// From the leader.
    #[wire(5)]
    Uploaded(Upload),
    /// From the leader.
    #[wire(6)]
    Failed {
        #[wire(1)]
        attempt: Attempt,
        #[wire(2)]
        reason: String,
        #[wire(3)]
        hint: String,
    },
    #[wire(7)]
    Drill(DrillCommand),
}

pub(super) fn apply(
    state: &mut State,
    command: OffsiteCommand,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match command {
        OffsiteCommand::SetBucket {
            bucket,
            recovery_key,
            previous_recovery_key,
            with_snapshots,
        } => {
            if state.backups.sealed_recovery_key != previous_recovery_key {
                return Err(Rejection::stale("the recovery key"));
            }
            set_bucket(state, bucket, recovery_key, actor)?;
            request(state, with_snapshots)?;
        }
        OffsiteCommand::TurnOff => turn_off(state, "off-site backups are off", actor),
        OffsiteCommand::Request { with_snapshots } => request(state, with_snapshots)?,
        OffsiteCommand::BeginSnapshot(key) => begin_snapshot(state, &key)?,
        OffsiteCommand::Drill(command) => drill::apply(state, &command, actor)?,
        OffsiteCommand::Uploaded(upload) => uploaded(state, upload)?,
        OffsiteCommand::Failed {
            attempt,
            reason,
            hint,
        } => failed(state, &attempt, reason, hint)?,
    }
    Ok(Detail::Done)
}

fn set_bucket(
    state: &mut State,
    bucket: Bucket,
    recovery_key: Arc<[u8]>,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    if !(1..=MAX_KEEP_DAYS).contains(&bucket.keep_days) {
        let message = format!("backups can be kept for 1 to {MAX_KEEP_DAYS} days");
        return Err(Rejection::new(Code::InvalidValue, message));
    }
    let url = bucket.location.url.clone();
    let is_same_key = state.backups.sealed_recovery_key.as_ref() == Some(&recovery_key);
    state.backups.sealed_recovery_key = Some(recovery_key);
    let offsite = state.backups.offsite.get_or_insert_with(|| Offsite {
        bucket: bucket.clone(),
        revision: 0,
        since: state.now,
        request: 0,
        snapshots_requested: Time::default(),
        queued: Default::default(),
        snapshots: Default::default(),
        last: None,
        failure: None,
        drills: Default::default(),
    });
    let old = &offsite.bucket.location;
    let is_new = !is_same_key || (&old.url, &old.endpoint) != (&url, &bucket.location.endpoint);
    (offsite.bucket, offsite.revision, offsite.failure) = (bucket, state.index, None);
    if is_new {
        (offsite.last, offsite.since) = (None, state.now);
        update(&mut state.resources, |it| it.archives = Default::default());
        drill::reset(state);
    }
    let message = match is_same_key {
        true => format!("backups go to {url}"),
        false => format!("backups go to {url}, with a new recovery key"),
    };
    state.record(
        actor,
        None,
        "backup",
        event::backup::bucket_set(url, message),
    );
    Ok(())
}

/// The recovery key stays, so that a later setup continues the backups that the bucket has.
fn turn_off(state: &mut State, message: &str, actor: &Arc<str>) {
    if state.backups.offsite.take().is_some() {
        drill::reset(state);
        update(&mut state.resources, |it| it.archives = Default::default());
        state.record(
            actor,
            None,
            "backup",
            event::backup::bucket_removed(message),
        );
    }
}

fn request(state: &mut State, with_snapshots: bool) -> Result<(), Rejection> {
    refuse_if_paused(state)?;
    let keys = state.permanent_environments();
    let with_data = keys.filter(|key| with_snapshots && !state.snapshot_sources(key).is_empty());
    let with_data: Vec<_> = with_data.cloned().collect();
    let Some(offsite) = &mut state.backups.offsite else {
        return Err(Rejection::new(Code::NoData, "no bucket is set up for backups")
            .hint("fleet cluster backup bucket s3://BUCKET/PREFIX; or write a file: fleet cluster backup FILE"));
    };
    offsite.request = state.index;
    offsite.queued.extend(with_data);
    if with_snapshots {
        offsite.snapshots_requested = state.now;
    }
    Ok(())
}

fn begin_snapshot(state: &mut State, key: &EnvironmentKey) -> Result<(), Rejection> {
    let offsite = state.backups.offsite.as_mut();
    if offsite.and_then(|it| it.queued.remove(key)).is_none() {
        return Err(Rejection::stale("the backup"));
    }
    let environment = state.environments.get(key);
    if environment.is_none_or(|it| it.destroying || it.cloning.is_some()) {
        return Ok(());
    }
    // If the data is on a lost node, the backup goes ahead and reports the age of its snapshot.
    let (trigger, filter) = (Trigger::Automated, Filter::default());
    let begun = lifecycle::begin(state, key, trigger, None, &filter, &system_actor());
    if let Some(offsite) = &mut state.backups.offsite {
        let existing = offsite.snapshots.iter().copied();
        let existing = existing.filter(|id| state.snapshots.contains_key(id));
        offsite.snapshots = existing.chain(begun.ok()).collect();
    }
    Ok(())
}

/// Returns the settings, unless they or a later backup have overtaken `attempt`.
fn current<'a>(state: &'a mut State, attempt: &Attempt) -> Result<&'a mut Offsite, Rejection> {
    let is_current = |offsite: &&mut Offsite| {
        let last = offsite.last.as_ref();
        attempt.index >= offsite.revision
            && attempt.request <= offsite.request
            && last.is_none_or(|last| last.attempt.index < attempt.index)
    };
    let offsite = state.backups.offsite.as_mut().filter(is_current);
    offsite.ok_or_else(|| Rejection::stale("the bucket"))
}

fn uploaded(state: &mut State, mut upload: Upload) -> Result<(), Rejection> {
    // The clock may have been set back during the upload.
    upload.attempt.at = upload.attempt.at.min(state.now);
    let offsite = current(state, &upload.attempt)?;
    let (name, url) = (&upload.name, &offsite.bucket.location.url);
    let event = match &upload.gaps {
        None => event::backup::uploaded(name, format!("backup {name} was uploaded to {url}")),
        Some(gaps) => {
            let message = format!("backup {name} was uploaded to {url}, but lacks {gaps}");
            event::backup::incomplete(name, gaps, message)
        }
    };
    (offsite.last, offsite.failure) = (Some(upload), None);
    state.record(&system_actor(), None, "backup", event);
    Ok(())
}

fn failed(
    state: &mut State,
    attempt: &Attempt,
    reason: String,
    hint: String,
) -> Result<(), Rejection> {
    let at = state.now;
    let offsite = current(state, attempt)?;
    let earlier = offsite.failure.take();
    let count = earlier.as_ref().map_or(0, |it| it.count).saturating_add(1);
    let message = format!(
        "the backup to {} failed: {reason}",
        offsite.bucket.location.url
    );
    let event = event::backup::upload_failed(&reason, message);
    let is_new = earlier.is_none_or(|earlier| earlier.reason != reason);
    let request = attempt.request;
    offsite.failure = Some(Failure {
        at,
        request,
        count,
        reason,
        hint,
    });
    if is_new {
        state.record(&system_actor(), None, "backup", event);
    }
    Ok(())
}

/// The new cluster has uploaded nothing, because it has its own directory in the bucket.
pub(super) fn reset_after_restore(state: &mut State) {
    // A cluster from a file may be a rehearsal too, or lack its data. Its backups must not become
    // the newest ones unasked.
    if !state.is_paused() {
        let message =
            "off-site backups are off after a restore from a file; set the bucket up again";
        turn_off(state, message, &system_actor());
    }
    if let Some(offsite) = &mut state.backups.offsite {
        (offsite.since, offsite.revision, offsite.request) = (state.now, state.index, 0);
        (offsite.last, offsite.failure) = (None, None);
        offsite.queued.clear();
    }
    drill::reset(state);
}
