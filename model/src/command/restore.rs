//! Begins, advances and ends restores.

mod drill;
mod node;
mod stage;

use std::sync::Arc;

use super::{Code, Rejection, checks::writable_environment, snapshot::lifecycle, system_actor};
use crate::{
    State, Time,
    cluster::event,
    data::restore::{Input, Item, Purpose, Restore, Script, Stage, Status},
    data::snapshot::{Filter, Snapshot, Transfer},
    ids::{EnvironmentKey, RestoreId},
    rules::restores,
};

/// Begins to load `items`, which must not be empty.
pub(super) fn begin(
    state: &mut State,
    key: &EnvironmentKey,
    purpose: Purpose,
    items: Vec<Item>,
    scripts: Vec<Script>,
    actor: &Arc<str>,
) -> Result<RestoreId, Rejection> {
    if purpose.keeps_data() {
        writable_environment(state, key)?;
        if let Some(last) = state.last_restore(key) {
            if last.is_running() {
                let message = format!("a restore is in progress in environment {}", key.name);
                return Err(Rejection::new(Code::InUse, message)
                    .hint("try again when it has ended, or cancel it"));
            }
            let last = last.id;
            state.restores.remove(&last);
        }
        for item in &items {
            let (name, verb, origin) = stage::describe(state, item);
            let message = format!("{verb}ing {} {origin}", item.source);
            let event = event::restore::started(&item.source, message);
            state.record(actor, Some(key), name, event);
        }
    }
    let id = RestoreId(state.take_id());
    let restore = Restore {
        id,
        environment: key.clone(),
        purpose,
        items,
        status: Status::Running(Transfer::new(state.now, state.index)),
        scripts,
    };
    state.restores.insert(id, restore);
    advance(state, id);
    Ok(id)
}

/// Begins to verify a snapshot.
pub(super) fn verify(state: &mut State, snapshot: &Snapshot) -> Result<(), Rejection> {
    let items = restores::of_snapshot(snapshot, &Filter::default())?;
    let (key, actor) = (&snapshot.environment, system_actor());
    begin(state, key, Purpose::Verify, items, Vec::new(), &actor).map(drop)
}

/// Deletes the snapshot that was taken for a clone. The clone's restore must have ended. If another
/// restore reads the snapshot, it is kept as an ordinary snapshot. If it is also unverified, its
/// verification begins, and it is deleted if that is not possible.
pub(super) fn delete_clone_snapshot(state: &mut State, clone: &EnvironmentKey) {
    let environment = state.environments.get_mut(clone);
    let id = environment.and_then(|e| e.cloning.as_mut()?.own_snapshot.take());
    let Some(snapshot) = id.and_then(|id| state.snapshots.get(&id)).cloned() else {
        return;
    };
    let is_read = state.restores.values().any(|r| r.reads(snapshot.id));
    if !is_read || (snapshot.is_in_progress() && verify(state, &snapshot).is_err()) {
        lifecycle::remove(state, snapshot.id, "is no longer needed", &system_actor());
    }
}

/// Records that the current item has been loaded, and continues with the next.
pub(super) fn item_loaded(state: &mut State, id: RestoreId) {
    change_current(state, id, |state, restore, item| {
        let loaded = stage::keep(state, &restore.environment, item);
        match restore.purpose {
            Purpose::Verify | Purpose::Drill => {
                stage::discard(state, &restore.environment, &loaded);
                Stage::Done
            }
            Purpose::Replace | Purpose::Clone => loaded,
        }
    });
    advance(state, id);
}

/// Records that the archive of the current item has been replayed to its last commit.
pub(super) fn item_replayed(state: &mut State, id: RestoreId, reached: Time) {
    let snapshots = &state.snapshots;
    let restore = state.restores.get_mut(&id);
    let Some(item) = restore.and_then(|it| it.items.iter_mut().find(|it| it.is_pending())) else {
        return;
    };
    if let Input::Archive(replay) = &mut item.input {
        replay.time = replay.time.max(reached);
    }
    let newer = item.alternative.take().filter(|id| {
        let snapshot = snapshots
            .get(id)
            .filter(|it| it.is_usable() && !it.is_kept());
        let data = snapshot.and_then(|it| it.part(&item.source)?.data.as_ref());
        data.is_some_and(|it| it.taken > reached)
    });
    match newer {
        Some(snapshot) => {
            item.input = Input::Snapshot(snapshot);
            restart_item(state, id);
        }
        None => item_loaded(state, id),
    }
}

/// Loads the current item again into an empty volume, so that no script runs twice on its data.
pub(super) fn restart_item(state: &mut State, id: RestoreId) {
    change_current(state, id, |state, restore, item| {
        stage::discard(state, &restore.environment, &item.stage);
        Stage::Waiting
    });
    advance(state, id);
}

/// Prepares the next item, or ends the restore after the last.
fn advance(state: &mut State, id: RestoreId) {
    let Some(restore) = state.restores.get(&id).cloned() else {
        return;
    };
    let Some(item) = restore.current_item() else {
        return finish(state, restore);
    };
    match stage::prepare(state, &restore, item) {
        Ok(prepared) => change_current(state, id, |_, _, _| prepared),
        Err(reason) => end(state, id, Some(reason)),
    }
}

/// Ends a restore whose items are all loaded. It fails if an item may no longer replace the current
/// data. An item is first loaded again if a deploy has changed the password or version of its
/// resource.
fn finish(state: &mut State, mut restore: Restore) {
    let (id, key) = (restore.id, restore.environment.clone());
    let mut loaded = restore.items.iter().filter(|i| i.stage != Stage::Done);
    if let Some(conflict) = loaded.find_map(|item| restores::conflict(state, &key, item)) {
        return end(state, id, Some(conflict));
    }
    let mut items = restore.items.iter_mut();
    let Some(item) = items.find(|item| stage::is_outdated(state, &key, item)) else {
        return end(state, id, None);
    };
    stage::discard(state, &key, &item.stage);
    item.stage = Stage::Waiting;
    state.restores.insert(id, restore);
    advance(state, id);
}

fn change_current(
    state: &mut State,
    id: RestoreId,
    change: impl FnOnce(&mut State, &Restore, &Item) -> Stage,
) {
    let Some(mut restore) = state.restores.get(&id).cloned() else {
        return;
    };
    if let Some(index) = restore.items.iter().position(Item::is_pending) {
        restore.items[index].stage = change(state, &restore, &restore.items[index]);
        state.restores.insert(id, restore);
    }
}

/// Ends a restore. Without a failure, the loaded volumes replace those of the environment. A
/// verification or a drill only records its result.
pub(super) fn end(state: &mut State, id: RestoreId, failure: Option<String>) {
    let Some(mut restore) = state.restores.remove(&id) else {
        return;
    };
    let key = restore.environment.clone();
    for item in &mut restore.items {
        match failure {
            Some(_) => stage::discard(state, &key, &item.stage),
            None => stage::adopt(state, &key, item, restore.purpose),
        }
        item.stage = Stage::Done;
        stage::unseal(state, &key, item);
    }
    if restore.purpose == Purpose::Drill {
        return drill::record(state, &restore, failure);
    }
    if restore.purpose == Purpose::Verify {
        if let Some(snapshot) = restore.items.first().and_then(Item::snapshot) {
            lifecycle::verified(state, snapshot, failure);
        }
        return;
    }
    if let Some(reason) = &failure {
        let message = format!("the restore failed and has changed nothing: {reason}");
        let event = event::restore::failed(reason, message);
        state.record_system(&key, key.name.as_str(), event);
    }
    restore.scripts.clear();
    restore.status = failure.map_or(Status::Complete, |reason| Status::Failed { reason });
    state.restores.insert(id, restore);
}

/// Ends the running restore of an environment, and returns whether there was one.
pub(super) fn cancel(state: &mut State, key: &EnvironmentKey, reason: &str) -> bool {
    let running = state.last_restore(key).filter(|r| r.is_running());
    let running = running.map(|restore| restore.id);
    running
        .inspect(|id| end(state, *id, Some(reason.to_owned())))
        .is_some()
}

/// Removes the restores of an environment that is being removed. Its snapshots are kept and marked
/// as orphaned.
pub(super) fn forget_environment(state: &mut State, key: &EnvironmentKey) {
    for restore in state.restores.clone().values() {
        if restore.environment == *key {
            if restore.is_running() {
                end(
                    state,
                    restore.id,
                    Some("its environment was destroyed".to_owned()),
                );
            }
            state.restores.remove(&restore.id);
        }
    }
    lifecycle::orphan(state, key);
}
