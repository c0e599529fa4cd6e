//! The commands of snapshots and restores.

pub(super) mod lifecycle;
mod transfer;

use std::sync::Arc;

use fleet_wire::Wire;

pub use self::transfer::TransferStep;
use super::{
    Code, Detail, Rejection, app,
    checks::{refuse_if_cloning, refuse_if_paused, writable_environment},
    environment, restore, settings, system_actor,
};
use crate::{
    State,
    cluster::event,
    data::{
        resource::ResourceKey,
        restore::{Input, Item, Purpose},
        snapshot::{
            Filter, FinalSnapshot, MAX_IN_PROGRESS, MAX_KEPT, Snapshot, SourceKind, SourceName,
            Status, TransferId, Trigger, Verification,
        },
    },
    ids::{AppName, EnvironmentKey, SnapshotId, SnapshotName},
    rules::{
        conversion, copies, major_upgrade, reference,
        restores::{self, Selection},
        snapshots::{due, retention},
    },
    state::replay::Old,
};

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum SnapshotCommand {
    #[wire(1)]
    Create {
        #[wire(1)]
        environment: EnvironmentKey,
        /// `None`: a name made of the environment and the time.
        #[wire(2)]
        name: Option<SnapshotName>,
        #[wire(3)]
        filter: Filter,
    },
    #[wire(2)]
    Destroy {
        #[wire(1)]
        app: AppName,
        #[wire(2)]
        name: SnapshotName,
        /// If set, the command is rejected unless all parts of the snapshot are of this kind.
        #[wire(3)]
        kind: Option<SourceKind>,
    },
    #[wire(3)]
    SetSchedule(#[wire(1)] EnvironmentKey, #[wire(2)] ScheduleChange),
    #[wire(4)]
    Restore(#[wire(1)] EnvironmentKey, #[wire(2)] Selection),
    #[wire(5)]
    CancelRestore(EnvironmentKey),
    /// [`super::Command::DestroyEnvironment`] without a final snapshot.
    #[wire(6)]
    DestroyEnvironment(EnvironmentKey),
    /// [`super::Command::DeleteApp`] without final snapshots.
    #[wire(7)]
    DeleteApp(AppName),
    /// From the planner: begins an automated, initial or final snapshot.
    #[wire(8)]
    BeginDue(#[wire(1)] EnvironmentKey, #[wire(2)] Trigger),
    /// From the planner: a snapshot has enough replicas, so it becomes available.
    #[wire(9)]
    Publish(SnapshotId),
    /// From the planner: a kept snapshot, or one of a destroyed environment, has expired.
    #[wire(10)]
    Expire(SnapshotId),
    /// From the planner, or from the leader's task that copies the data.
    #[wire(11)]
    Transfer {
        #[wire(1)]
        work: TransferId,
        #[wire(2)]
        expected_revision: u64,
        #[wire(3)]
        step: TransferStep,
    },
    /// Begins the major upgrade of a resource, which is a restore from its own dump.
    #[wire(20)]
    Upgrade(ResourceKey),
    /// Begins to turn the service with this name into a resource, unless that has begun already.
    #[wire(21)]
    Convert(ResourceKey),
}

/// New values of a [`crate::data::snapshot::Schedule`]. `None` keeps the current value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct ScheduleChange {
    #[wire(1)]
    pub enabled: Option<bool>,
    /// The time of day, in minutes after midnight UTC.
    #[wire(2)]
    pub minute: Option<u32>,
    /// The number of automated snapshots to keep.
    #[wire(3)]
    pub keep: Option<u32>,
}

pub(super) fn apply(
    state: &mut State,
    command: SnapshotCommand,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    match command {
        SnapshotCommand::Create {
            environment,
            name,
            filter,
        } => return create(state, &environment, name, &filter, actor).map(Detail::Snapshot),
        SnapshotCommand::Destroy { app, name, kind } => destroy(state, &app, &name, kind, actor)?,
        SnapshotCommand::SetSchedule(key, change) => set_schedule(state, &key, change, actor)?,
        SnapshotCommand::Restore(key, selection) => {
            refuse_if_cloning(reference::environment(state, &key)?)?;
            let items = restores::replacing(state, &key, &selection)?;
            let id = restore::begin(state, &key, Purpose::Replace, items, Vec::new(), actor)?;
            return Ok(Detail::Restore(id));
        }
        SnapshotCommand::Upgrade(key) => return upgrade(state, &key, actor),
        SnapshotCommand::Convert(key) => return convert(state, &key, actor),
        SnapshotCommand::CancelRestore(key) => {
            reference::environment(state, &key)?;
            if !restore::cancel(state, &key, &format!("cancelled by {actor}")) {
                let message = format!("no restore is in progress in environment {}", key.name);
                return Err(Rejection::new(Code::InvalidValue, message));
            }
            super::pending_data::cancel(state, &key, actor);
        }
        SnapshotCommand::DestroyEnvironment(key) => {
            reference::environment(state, &key)?;
            skip_final_snapshot(state, &key);
            environment::destroy(state, &key, actor)?;
        }
        SnapshotCommand::DeleteApp(name) => {
            let keys = state.environment_keys(&name);
            keys.iter().for_each(|key| skip_final_snapshot(state, key));
            app::delete(state, &name, actor)?;
        }
        SnapshotCommand::BeginDue(key, trigger) => {
            let environment = reference::environment(state, &key)?;
            if due::trigger(state, environment, state.now) != Some(trigger) {
                return Err(Rejection::stale(format_args!("environment {key}")));
            }
            lifecycle::begin(state, &key, trigger, None, &Filter::default(), actor)?;
        }
        SnapshotCommand::Publish(id) => publish(state, id)?,
        SnapshotCommand::Expire(id) => {
            let snapshot = state.snapshots.get(&id);
            if !snapshot.is_some_and(|s| due::has_expired(state, s, state.now)) {
                return Err(Rejection::stale("the snapshot"));
            }
            match snapshot.is_some_and(Snapshot::is_kept) {
                true => super::kept::expire(state, id.0, actor)?,
                false => lifecycle::remove(state, id, "has expired", actor),
            }
        }
        SnapshotCommand::Transfer {
            work,
            expected_revision,
            step,
        } => transfer::apply(state, work, expected_revision, step)?,
    }
    Ok(Detail::Done)
}

pub(super) fn create(
    state: &mut State,
    key: &EnvironmentKey,
    name: Option<SnapshotName>,
    filter: &Filter,
    actor: &Arc<str>,
) -> Result<SnapshotId, Rejection> {
    reference::environment(state, key)?;
    let app = &key.app;
    lifecycle::refuse_if_too_many(state, app)?;
    if state
        .snapshots_of(key)
        .filter(|s| s.is_in_progress() && s.trigger != Trigger::Initial)
        .count()
        >= MAX_IN_PROGRESS
    {
        let message = format!(
            "{MAX_IN_PROGRESS} snapshots of {} are in progress",
            key.name
        );
        let hint = format!("wait until one has ended: fleet snapshot list -a {app}");
        return Err(Rejection::new(Code::LimitReached, message).hint(hint));
    }
    lifecycle::begin(state, key, Trigger::Manual, name, filter, actor)
}

fn destroy(
    state: &mut State,
    app: &AppName,
    name: &SnapshotName,
    kind: Option<SourceKind>,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let snapshot = state.snapshot_named(app, name.as_str())?;
    let id = snapshot.id;
    let mut sources = snapshot.parts.iter().map(|part| &part.source.name);
    if let Some(other) = sources.find(|source| kind.is_some_and(|kind| kind != source.kind)) {
        let message = format!("snapshot {name} contains {other}");
        return Err(Rejection::new(Code::InvalidValue, message)
            .hint("to destroy the whole snapshot, omit --type"));
    }
    let mut restores = state.restores.values();
    if let Some(restore) = restores.find(|r| r.reads(id) && r.purpose != Purpose::Verify) {
        let environment = &restore.environment.name;
        let message = format!("snapshot {name} is being restored in environment {environment}");
        return Err(Rejection::new(Code::InUse, message));
    }
    if state.final_snapshot(&snapshot.environment) == Some(FinalSnapshot::Begun(id)) {
        let environment = &snapshot.environment.name;
        let message = format!("the destruction of {environment} is waiting for snapshot {name}");
        return Err(Rejection::new(Code::InUse, message)
            .hint("to delete the data without it, destroy again with --no-snapshot"));
    }
    let verification = state.verification_of(id).map(|restore| restore.id);
    lifecycle::destroy(state, id, actor);
    if let Some(verification) = verification {
        restore::end(state, verification, Some("it was destroyed".to_owned()));
    }
    Ok(())
}

fn set_schedule(
    state: &mut State,
    key: &EnvironmentKey,
    change: ScheduleChange,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let environment = writable_environment(state, key)?;
    let mut schedule = environment.settings.snapshots;
    schedule.enabled = change.enabled.unwrap_or(schedule.enabled);
    schedule.minute = change.minute.unwrap_or(schedule.minute);
    schedule.keep = change.keep.unwrap_or(schedule.keep);
    if !(1..=MAX_KEPT).contains(&schedule.keep) {
        let message = format!("the number of snapshots to keep must be from 1 to {MAX_KEPT}");
        return Err(Rejection::new(Code::InvalidValue, message));
    }
    if !schedule.has_valid_time() {
        let message = "the time must be from 00:00 to 23:59";
        return Err(Rejection::new(Code::InvalidValue, message));
    }
    settings::change(state, key, |settings| settings.snapshots = schedule)?;
    let message = if schedule.enabled {
        let (time, keep) = (schedule.time_of_day(), schedule.keep);
        format!("daily snapshots at {time} UTC; the last {keep} are kept")
    } else {
        let history = lifecycle::history(state, key);
        (history.failure, history.retry_at) = (None, None);
        "daily snapshots are off".to_owned()
    };
    let event = event::environment::setting_changed("snapshots", message);
    settings::record(state, key, event, actor);
    if !state.replays(Old::NO_KEPT_DATA) {
        for id in retention::surplus(state, key) {
            lifecycle::destroy(state, id, actor);
        }
    }
    lifecycle::prune(state, key);
    Ok(())
}

fn skip_final_snapshot(state: &mut State, key: &EnvironmentKey) {
    let history = lifecycle::history(state, key);
    (history.final_snapshot, history.failure) = (Some(FinalSnapshot::Done), None);
}

/// Makes a snapshot available, and begins its verification.
fn publish(state: &mut State, id: SnapshotId) -> Result<(), Rejection> {
    let required = copies::required_replicas(state);
    let is_stored = |s: &&mut Snapshot| !s.is_available() && s.copies() >= required;
    let Some(snapshot) = state.snapshots.get_mut(&id).filter(is_stored) else {
        return Err(Rejection::stale("the snapshot"));
    };
    snapshot.status = Status::Available(match snapshot.trigger {
        Trigger::Initial => Verification::Skipped,
        _ => Verification::Pending,
    });
    let (snapshot, actor) = (snapshot.clone(), system_actor());
    let event = event::snapshot::available("is available");
    lifecycle::record(state, &snapshot, event, &actor);
    // A clone restores the snapshot anyway, which replaces the verification.
    if state.is_taken_for_clone(id) {
        return Ok(());
    }
    let key = &snapshot.environment;
    lifecycle::skip_initial(state, key, |source| snapshot.part(source).is_some());
    if snapshot.trigger == Trigger::Initial {
        // A later snapshot may have overtaken it.
        lifecycle::prune(state, key);
        return Ok(());
    }
    restore::verify(state, &snapshot)
}

fn upgrade(state: &mut State, key: &ResourceKey, actor: &Arc<str>) -> Result<Detail, Rejection> {
    let items = vec![major_upgrade::item(state, key)?];
    restore::begin(
        state,
        &key.environment,
        Purpose::Replace,
        items,
        Vec::new(),
        actor,
    )
    .map(Detail::Restore)
}

fn convert(state: &mut State, key: &ResourceKey, actor: &Arc<str>) -> Result<Detail, Rejection> {
    let environment = &key.environment;
    if let Some(detail) = conversion::earlier(state, key) {
        return Ok(detail);
    }
    refuse_if_paused(state)?;
    let input = Input::Conversion(Box::new(conversion::plan(state, key)?));
    let item = Item::new(
        input,
        SourceName::new(SourceKind::Resource, key.name.as_str()),
    );
    restore::begin(
        state,
        environment,
        Purpose::Replace,
        vec![item],
        Vec::new(),
        actor,
    )
    .map(Detail::Restore)
}
