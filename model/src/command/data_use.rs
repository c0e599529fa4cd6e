//! Connects a release that is about to start to the resources and volumes that it names.

use std::collections::BTreeSet;

use super::{Code, Rejection};
use crate::{
    Remedy, State,
    app::environment::Loaded,
    data::snapshot::SourceName,
    ids::{EnvironmentKey, LoadedKey},
    rules::empty_start,
    state::replay::Old,
};

/// What to do about an [empty start](empty_start).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EmptyStart {
    Refuse,
    Accept,
}

/// Called when the release `loaded`, or a job of it, is about to start. Creates and updates its
/// resources, and requests the sizes of its volumes.
pub(super) fn begin(
    state: &mut State,
    key: &EnvironmentKey,
    loaded: &Loaded,
    empty: EmptyStart,
) -> Result<(), Rejection> {
    let running = state.loaded.get(&LoadedKey {
        environment: key.clone(),
        release: loaded.release.clone(),
    });
    let is_running = running.is_some_and(|it| it.status.wants_frontends());
    if state.running_conversion(key).is_some() {
        let message = format!("a service of {} is being converted to a resource", key.name);
        let cancel = Remedy::CancelRestore(key.clone());
        let advice = "wait for that, or cancel it";
        return Err(Rejection::new(Code::InUse, message).remedy(advice, cancel));
    }
    if !state.replays(Old::UNCHECKED_EMPTY_STARTS) && !is_running {
        free_former_names(state, key, &loaded.manifest.data_names(&loaded.variables))?;
        if empty == EmptyStart::Refuse {
            empty_start::check(state, key, loaded)?;
        }
    }
    super::resource::declare(state, key, loaded)?;
    super::volume::size::declare(state, key, loaded);
    Ok(())
}

/// Describes each release and job of an environment that may have a process, and returns it with
/// the resources and volumes that its manifest names.
pub(super) fn users(state: &State, key: &EnvironmentKey) -> Vec<(String, BTreeSet<SourceName>)> {
    let releases = state.loaded_in(key).filter_map(|(key, loaded)| {
        let runs = loaded.status.wants_frontends() || state.frontend_count(key) > 0;
        let label = format!("release {}", state.release_label(&key.release));
        runs.then(|| (label, loaded.manifest.data_names(&loaded.variables)))
    });
    let jobs = state.jobs.active_in(key).filter_map(|job| {
        let (manifest, release) = (job.manifest(state)?, state.releases.get(&job.release)?);
        let label = format!("job {}", job.name());
        Some((label, manifest.data_names(&release.variables)))
    });
    releases.chain(jobs).collect()
}

/// Makes a former name available for new data if a manifest has it beside another name of the same
/// data. Also drops the former names of data that no longer exists.
fn free_former_names(
    state: &mut State,
    key: &EnvironmentKey,
    wanted: &BTreeSet<SourceName>,
) -> Result<(), Rejection> {
    let environment = state.environments.get(key).into_iter();
    let mut freed = Vec::new();
    for (former, _) in environment.flat_map(|it| &it.former_names) {
        let current = state.current_source(key, former);
        let is_twin = |it: &&SourceName| *it != former && state.current_source(key, it) == current;
        let twin = wanted.iter().find(is_twin);
        match twin.filter(|_| wanted.contains(former)) {
            _ if current == *former => {}
            None => continue,
            Some(_) if wanted.contains(&current) => refuse_if_used(state, key, former)?,
            Some(twin) => {
                let message = format!("{former} and {twin} are both former names of {current}");
                let hint = format!("use the name {} for one of them", current.name);
                return Err(Rejection::new(Code::InvalidName, message).hint(hint));
            }
        }
        freed.push(former.clone());
    }
    for former in &freed {
        if let Some(environment) = state.environments.get_mut(key) {
            environment.former_names.remove(former);
        }
    }
    Ok(())
}

/// Refuses to give a former name to other data while a release or job depends on its old meaning.
pub(super) fn refuse_if_used(
    state: &State,
    key: &EnvironmentKey,
    former: &SourceName,
) -> Result<(), Rejection> {
    let mut users = users(state, key).into_iter();
    let Some((user, _)) = users.find(|(_, names)| names.contains(former)) else {
        return Ok(());
    };
    let (current, name) = (state.current_source(key, former), &former.name);
    let message = format!("{user} still uses {current} under its former name {name}");
    Err(Rejection::new(Code::InUse, message).hint(format!(
        "first deploy a manifest that has {} and not {name}, and unload older releases",
        current.name
    )))
}
