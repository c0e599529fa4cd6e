//! Summarizes the progress of a promotion for each service, for clients that do not print every
//! event.

use fleet_local::config::Settings;
use fleet_model::{
    State,
    environment::Environment,
    ids::{LoadedKey, ServiceName},
    manifest::Service,
    plan::standby,
    release::differing,
    rollout::{Phase, Rollout},
    route,
    state::Group,
};
use fleet_proto::v1::{RolloutProgress, ServiceProgress};

use crate::{
    api::{balancers, base_url},
    assignments::resource::data_path_warning,
    route_failures::RouteFailures,
};

/// Returns `None` if the rollout is not a promotion.
pub(super) fn progress(
    state: &State,
    rollout: &Rollout,
    node: &Settings,
    failures: &RouteFailures,
) -> Option<RolloutProgress> {
    let (rolling_update, key) = (rollout.rolling_update()?, rollout.incoming_key()?);
    let environment = state.environments.get(&key.environment)?;
    let service = |(name, desired): (&ServiceName, &u32)| ServiceProgress {
        name: name.to_string(),
        healthy: state.group(&key, name).map_or(0, Group::healthy),
        desired: *desired,
        url: manifest_service(state, &key, name)
            .filter(|service| service.public())
            .map(|service| url(state, environment, name, service, node))
            .unwrap_or_default(),
    };
    let old = rollout.outgoing.as_ref();
    let old = old.and_then(|id| state.releases.get(id));
    let old_and_new = old.zip(state.releases.get(&key.release));
    let changed = old_and_new.into_iter();
    let changed = changed.flat_map(|(old, new)| differing(&old.variables, &new.variables));
    // The time after the promotion in which a failure causes a rollback.
    let guard_ms = match rollout.phase {
        Phase::Guarding { until, .. } => until.since(rollout.since).0,
        _ => 0,
    };
    let manifest = state.loaded.get(&key).map(|loaded| &loaded.manifest);
    let mut warnings = standby::warnings(state, rollout);
    let resources = state.visible_resources(&key.environment);
    warnings.extend(resources.filter_map(|resource| data_path_warning(state, resource)));
    Some(RolloutProgress {
        release: state.release_label(&key.release),
        outgoing: old
            .map(|old| state.release_label(&old.id))
            .unwrap_or_default(),
        services: rolling_update.targets.iter().map(service).collect(),
        changed_variables: changed.map(ToString::to_string).collect(),
        guard_ms,
        warnings,
        balancers: manifest
            .map(|manifest| balancers::ports(state, environment, manifest, failures))
            .unwrap_or_default(),
        route_problems: manifest
            .map(|manifest| failures.of_tls(state, manifest))
            .unwrap_or_default(),
    })
}

fn manifest_service<'a>(
    state: &'a State,
    key: &LoadedKey,
    name: &ServiceName,
) -> Option<&'a Service> {
    state.loaded.get(key)?.manifest.services.get(name)
}

/// Returns the public URL of a service.
fn url(
    state: &State,
    environment: &Environment,
    name: &ServiceName,
    service: &Service,
    node: &Settings,
) -> String {
    let host = route::public_host(state, environment, name, service);
    base_url(&host, state.redirects(environment), node) + "/"
}
