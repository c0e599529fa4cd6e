//! Begins, ends and removes snapshots of an environment's resources and volumes.

use std::sync::Arc;

use crate::{
    Rejection, State,
    builtin::system_actor,
    cluster::event::{self, Description},
    data::kept::KEPT_FOR,
    data::snapshot::{
        Filter, FinalSnapshot, History, INITIAL_RETRY_AFTER, MAX_MANUAL, Part, RETRY_AFTER,
        Snapshot, Source, SourceName, Status, Transfer, Trigger, Verification,
    },
    ids::{AppName, Digest, EnvironmentKey, NodeId, SnapshotId, SnapshotName},
    rejection::Code,
    rules::snapshots::{initial, retention},
    state::replay::Old,
};

/// Begins a snapshot of the matching resources and volumes. Resources and volumes on lost nodes are
/// left out, so that the rest is still saved. A final snapshot leaves out nothing.
pub(in crate::command) fn begin(
    state: &mut State,
    key: &EnvironmentKey,
    trigger: Trigger,
    name: Option<SnapshotName>,
    filter: &Filter,
    actor: &Arc<str>,
) -> Result<SnapshotId, Rejection> {
    let (mut parts, mut outages) = (Vec::new(), Vec::new());
    let sources = match trigger {
        Trigger::Initial => initial::sources(state, key),
        _ => state.snapshot_sources(key),
    };
    for source in sources {
        match state.source_outage(&source) {
            _ if !filter.matches(&source.name) => {}
            Some(outage) if trigger != Trigger::Final => outages.push(outage),
            _ => parts.push(Part { source, data: None }),
        }
    }
    if parts.is_empty() {
        let message = outages.pop().unwrap_or_else(|| {
            let what = filter
                .kind
                .map_or("resource or volume", |kind| kind.as_str());
            format!("environment {} has no {what} with data", key.name)
        });
        return Err(Rejection::new(Code::NoData, message));
    }
    let name = match name {
        Some(name) if state.snapshot_named(&key.app, name.as_str()).is_ok() => {
            let message = format!("snapshot {name} of {} already exists", key.app);
            return Err(Rejection::new(Code::AlreadyExists, message));
        }
        Some(name) => name,
        None => generated_name(state, key, trigger)?,
    };
    let id = SnapshotId(state.take_id());
    let now = state.now;
    match trigger {
        Trigger::Automated => {
            let history = history(state, key);
            (history.last_automated, history.retry_at) = (now, None);
        }
        Trigger::Final => history(state, key).final_snapshot = Some(FinalSnapshot::Begun(id)),
        Trigger::Manual | Trigger::Initial => {}
    }
    let snapshot = Snapshot {
        id,
        name,
        environment: key.clone(),
        trigger,
        created: now,
        parts,
        status: Status::Creating(Transfer::new(now, state.index)),
        orphaned: None,
        kept_until: None,
    };
    let event = event::snapshot::started("is being created");
    record(state, &snapshot, event, actor);
    for outage in outages {
        let event = event::snapshot::partial(&outage, format!("is partial: {outage}"));
        record(state, &snapshot, event, actor);
    }
    state.snapshots.insert(id, snapshot);
    Ok(id)
}

/// Returns an unused name such as `prod-20260131-1300` or `qa-final-20260131-0915-2`.
pub(in crate::command) fn generated_name(
    state: &State,
    key: &EnvironmentKey,
    trigger: Trigger,
) -> Result<SnapshotName, Rejection> {
    let seconds = i64::try_from(state.now.0 / 1000).unwrap_or_default();
    let time = jiff::Timestamp::from_second(seconds).unwrap_or_default();
    let infix = match trigger {
        Trigger::Final => "-final",
        Trigger::Initial => "-initial",
        Trigger::Automated | Trigger::Manual => "",
    };
    let base = format!("{}{infix}-{}", key.name, time.strftime("%Y%m%d-%H%M"));
    let mut name = base.clone();
    let mut number = 1;
    while state.snapshot_named(&key.app, &name).is_ok() {
        number += 1;
        name = format!("{base}-{number}");
    }
    SnapshotName::parse(&name).map_err(crate::command::checks::invalid)
}

pub(in crate::command) fn history<'a>(
    state: &'a mut State,
    key: &EnvironmentKey,
) -> &'a mut History {
    state.snapshot_histories.entry(key.clone()).or_default()
}

pub(super) fn record(state: &mut State, snapshot: &Snapshot, event: Description, actor: &Arc<str>) {
    let (name, key) = (&snapshot.name, &snapshot.environment);
    let event = event.after(format!("snapshot {name}"));
    state.record(actor, Some(key), name.as_str(), event);
}

/// Marks a snapshot that is being created as failed. Its blobs are later garbage collected.
pub(in crate::command) fn fail(state: &mut State, id: SnapshotId, reason: String) {
    if let Some(snapshot) = state.snapshots.get_mut(&id) {
        snapshot.parts.iter_mut().for_each(|part| part.data = None);
    }
    end(state, id, Status::Failed { reason });
}

/// Records the result of a verification, a trial restore of the snapshot.
pub(in crate::command) fn verified(state: &mut State, id: SnapshotId, failure: Option<String>) {
    let failure = failure.map(|reason| Verification::Failed { reason });
    end(
        state,
        id,
        Status::Available(failure.unwrap_or(Verification::Passed)),
    );
}

fn end(state: &mut State, id: SnapshotId, status: Status) {
    let Some(snapshot) = state.snapshots.get_mut(&id).filter(|s| !s.is_kept()) else {
        return;
    };
    snapshot.status = status;
    let snapshot = snapshot.clone();
    let key = &snapshot.environment;
    let failure = snapshot.failure();
    match &failure {
        Some(reason) => {
            let event = event::snapshot::failed(reason, reason);
            state.record_system(key, snapshot.name.as_str(), event);
        }
        None => record(
            state,
            &snapshot,
            event::snapshot::verified("is verified"),
            &system_actor(),
        ),
    }
    if snapshot.trigger == Trigger::Initial {
        // It is not verified, so it has failed. The usual cause is that the user has restarted,
        // replaced or destroyed the new data at once, which is not a problem of the cluster.
        history(state, key).initial_retry_at = Some(state.now.plus(INITIAL_RETRY_AFTER));
        return remove(state, id, "is no longer needed", &system_actor());
    }
    let sources = state.snapshot_sources(key);
    let is_complete = sources.iter().all(|s| snapshot.part(&s.name).is_some());
    let retry_at = state.now.plus(RETRY_AFTER);
    let history = history(state, key);
    if history.final_snapshot == Some(FinalSnapshot::Begun(id)) {
        history.final_snapshot = Some(match failure {
            Some(_) => FinalSnapshot::Failed,
            None => FinalSnapshot::Done,
        });
    }
    if snapshot.trigger == Trigger::Automated && !snapshot.is_available() {
        history.retry_at = Some(retry_at);
    }
    // `history.failure` is reported as a problem of the cluster. A failed manual snapshot does not
    // set it, because the user who took the snapshot sees the error.
    if snapshot.trigger != Trigger::Manual || (failure.is_none() && is_complete) {
        history.failure = failure;
    }
    prune(state, key);
}

/// Records that the resources and volumes that `selects` accepts need no initial snapshot.
pub(in crate::command) fn skip_initial(
    state: &mut State,
    key: &EnvironmentKey,
    selects: impl Fn(&SourceName) -> bool,
) {
    if state.replays(Old::NO_INITIAL_SNAPSHOTS) {
        return;
    }
    let names = state.snapshot_sources(key).into_iter().map(|s| s.name);
    let past = &mut history(state, key).past_initial;
    *past = names.filter(|n| past.contains(n) || selects(n)).collect();
}

/// Removes the snapshots that an environment no longer keeps.
pub(in crate::command) fn prune(state: &mut State, key: &EnvironmentKey) {
    for id in retention::surplus(state, key) {
        remove(state, id, "has expired", &system_actor());
    }
}

pub(in crate::command) fn remove(state: &mut State, id: SnapshotId, why: &str, actor: &Arc<str>) {
    let Some(snapshot) = state.snapshots.remove(&id) else {
        return;
    };
    record(state, &snapshot, event::snapshot::removed(why), actor);
    state.release_builds_of_deleted_app(&snapshot.environment.app);
}

/// Destroys a snapshot at the request of a user. If it can be restored, it is kept.
pub(super) fn destroy(state: &mut State, id: SnapshotId, actor: &Arc<str>) {
    let is_kept = !state.replays(Old::NO_KEPT_DATA) && !state.is_taken_for_clone(id);
    let snapshot = state.snapshots.get_mut(&id);
    let Some(snapshot) = snapshot.filter(|s| is_kept && s.is_usable()) else {
        return remove(state, id, "destroyed", actor);
    };
    snapshot.kept_until = Some(state.now.plus(KEPT_FOR));
    if snapshot.is_in_progress() {
        let reason = "it was destroyed before its verification had ended".to_owned();
        snapshot.status = Status::Available(Verification::Failed { reason });
    }
    let (snapshot, period) = (snapshot.clone(), KEPT_FOR.rounded());
    record(
        state,
        &snapshot,
        event::snapshot::removed("destroyed"),
        actor,
    );
    let message = format!("is kept for {period}; to bring it back: fleet kept restore {id}");
    record(state, &snapshot, event::kept::added(id, message), actor);
}

/// Detaches the snapshots from an environment that is being removed.
pub(in crate::command) fn orphan(state: &mut State, key: &EnvironmentKey) {
    let is_owned = |s: &&Snapshot| s.environment == *key && s.orphaned.is_none();
    let owned = state.snapshots.values().rev().filter(is_owned);
    for id in owned.map(|s| s.id).collect::<Vec<_>>() {
        let reason = "its environment was destroyed".to_owned();
        match state.snapshots.get(&id).map(|s| &s.status) {
            Some(Status::Creating(_)) => fail(state, id, reason),
            Some(Status::Available(Verification::Pending)) => verified(state, id, Some(reason)),
            _ => {}
        }
        if let Some(snapshot) = state.snapshots.get_mut(&id) {
            snapshot.orphaned = Some(state.now);
        }
    }
    state.snapshot_histories.remove(key);
}

/// Checks that an environment that a user destroys can get its final snapshot. If an earlier final
/// snapshot has failed, clears the failure so that the leader tries again.
pub(in crate::command) fn require_final_snapshot(
    state: &mut State,
    key: &EnvironmentKey,
) -> Result<(), Rejection> {
    if !state.awaits_final_snapshot(key) {
        return Ok(());
    }
    let sources = state.snapshot_sources(key);
    if let Some(outage) = sources.iter().find_map(|s| state.source_outage(s)) {
        let message = format!("{} cannot have a final snapshot: {outage}", key.name);
        let may_return = |s: &Source| state.expected_back(s.node).is_some_and(|at| at > state.now);
        return Err(Rejection::new(Code::NoData, message).hint(
            match sources.iter().any(may_return) {
                true => "try again when the node is back; see fleet node list",
                false => "wait for the node, or continue without a snapshot: add --no-snapshot",
            },
        ));
    }
    let pending = &mut history(state, key).final_snapshot;
    pending.take_if(|pending| *pending == FinalSnapshot::Failed);
    Ok(())
}

/// Records that `node` has a copy of a blob, in every snapshot that contains the blob.
pub(in crate::command) fn add_copy(state: &mut State, digest: &Digest, node: NodeId) {
    let has_blob = |s: &&Snapshot| s.blobs().any(|blob| blob.digest == *digest);
    let ids: Vec<_> = state
        .snapshots
        .values()
        .filter(has_blob)
        .map(|s| s.id)
        .collect();
    for id in ids {
        let snapshot = state.snapshots.get_mut(&id);
        let blobs = snapshot.into_iter().flat_map(Snapshot::blobs_mut);
        for blob in blobs.filter(|blob| blob.digest == *digest) {
            blob.replicas.insert(node);
        }
    }
}

/// Checks that an app has room for another manual snapshot.
pub(in crate::command) fn refuse_if_too_many(
    state: &State,
    app: &AppName,
) -> Result<(), Rejection> {
    let is_manual = |snapshot: &&Snapshot| snapshot.trigger == Trigger::Manual;
    if state.snapshots_of_app(app).filter(is_manual).count() >= MAX_MANUAL {
        let message = format!("app {app} has {MAX_MANUAL} manual snapshots, which is the limit");
        let hint = format!("destroy one: fleet snapshot destroy NAME -a {app}");
        return Err(Rejection::new(Code::LimitReached, message).hint(hint));
    }
    Ok(())
}
