//! Stops the frontends of a service for its conversion.

use crate::{
    State,
    command::frontend,
    data::{
        resource::{ResourceKey, conversion::Conversion},
        restore::{Input, Stage},
    },
    ids::{EnvironmentKey, FrontendId},
};

/// A conversion stops the writes only when the new server runs, in the temporary resource `target`.
pub(super) fn seal(state: &mut State, target: &ResourceKey) -> Option<()> {
    let id = state.last_restore(&target.environment)?.id;
    let item = state.restores.get_mut(&id)?.items.first_mut()?;
    if let Input::Conversion(conversion) = &mut item.input
        && conversion.sealed_from.is_none()
        && item.stage == Stage::LoadingDump(target.name.clone())
    {
        conversion.sealed_from = Some(FrontendId(state.next_id));
        let conversion = conversion.clone();
        stop_service(
            state,
            &target.environment,
            &conversion,
            "it is being converted",
        );
    }
    Some(())
}

pub(in crate::command) fn stop_service(
    state: &mut State,
    key: &EnvironmentKey,
    conversion: &Conversion,
    why: &str,
) {
    let all = state.frontends_in_environment(key);
    let servers = all.filter(|frontend| conversion.is_of(&frontend.service));
    let ids = servers.map(|frontend| frontend.id).collect();
    frontend::stop_all(state, ids, why);
}

/// Turns services off or on again, after a resource was added or removed.
pub(super) fn update_releases(state: &mut State, key: &EnvironmentKey) {
    let before = state.clone();
    for (release, old) in before.loaded_in(key) {
        let converted = before.converted_services(key, &old.manifest);
        if converted != old.converted
            && let Some(environment) = before.environments.get(key)
            && let Some(loaded) = state.loaded.get_mut(release)
        {
            (loaded.converted, loaded.revision) = (converted.clone(), state.index);
            for service in converted.symmetric_difference(old.converted.clone()) {
                let count = loaded.bounds(&service, &environment.settings).clamp(1);
                loaded.desired.insert(service, count);
            }
        }
    }
}
