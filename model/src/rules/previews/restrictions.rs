//! What a release may do in a preview, whatever its manifest asks for.

use std::collections::BTreeSet;

use crate::{
    Rejection, State,
    app::environment::Environment,
    ids::ServiceName,
    manifest::{Completion, Manifest, Scale, Service, Storage, Variables, is_main_service},
    rejection::Code,
    rules::{cloning::DATA_SCHEMES, network::received},
    state::replay::Old,
};

/// Variables with these endings name the host of a database.
const HOST_VARIABLES: [&str; 6] = [
    "DATABASE_HOST",
    "DB_HOST",
    "MYSQL_HOST",
    "PGHOST",
    "POSTGRES_HOST",
    "REDIS_HOST",
];

/// Adapts the manifest of a release that starts in `environment`, if that is a preview.
pub(crate) fn restrict(
    state: &State,
    environment: &Environment,
    manifest: &mut Manifest,
    variables: &Variables,
) -> Result<(), Rejection> {
    let Some(preview) = &environment.preview else {
        return Ok(());
    };
    let is_rehearsal = environment.rehearsed().is_some();
    let settings = super::of_app(state, &environment.key.app)
        .map(|it| &it.settings)
        .filter(|_| !is_rehearsal);
    refuse_access_to_nodes(manifest)?;
    let databases =
        Vec::from_iter(external_databases(environment, Some(manifest), variables)).join(", ");
    if !databases.is_empty() && settings.is_none_or(|it| !it.allows_external_databases) {
        let hint = match is_rehearsal {
            true => "a rehearsal can copy only the resources and volumes of the manifest",
            false => {
                "use a resource of the manifest, or accept it: fleet preview enable --external-databases"
            }
        };
        return Err(Rejection::new(
            Code::InUse,
            format!("its migrations would run in a database that is not a copy: {databases}"),
        )
        .hint(hint));
    }
    manifest.timers.clear();
    manifest.balancers.clear();
    manifest.canary.clear();
    for resource in manifest.resources.values_mut() {
        resource.durable.clear();
        resource.allow.clear();
    }
    let public = manifest.services.iter().filter(|(_, it)| it.public());
    let main = public
        .min_by_key(|(name, it)| (!is_main_service(name.as_str()), it.domains.is_empty()))
        .map(|(name, _)| name.clone());
    let running = started_services(state, environment, manifest);
    for (name, service) in &mut manifest.services {
        let count = u32::from(running.contains(name));
        service.scale = Some(Scale {
            count,
            min: if is_rehearsal { count } else { 0 },
            max: count,
        });
        (service.agent, service.external_metric) = (false, None);
        // The percentages were chosen for another count.
        if !service.runs_alone() {
            service.deployment = Default::default();
        }
        service.minimums.clear();
        service.allow.clear();
        service.domains = match (is_rehearsal, main.as_ref() == Some(name)) {
            // It has no routes. The health check still sends this host, which the app may insist on.
            (true, _) => std::mem::take(&mut service.domains),
            (_, true) => vec![preview.host.clone()],
            (_, false) => vec![format!("{name}--{}", preview.host)],
        };
        if let Some(highest) = settings.map(|it| it.memory_bytes) {
            // Without requests, it never takes the place of another environment's frontend.
            (
                service.requests.cpu_millicores,
                service.requests.memory_bytes,
            ) = (None, None);
            service.limits.memory_bytes = Some(
                service
                    .limits
                    .memory_bytes
                    .map_or(highest, |it| it.min(highest)),
            );
        }
    }
    Ok(())
}

/// Returns the services that run in a preview or rehearsal.
pub(crate) fn started_services(
    state: &State,
    environment: &Environment,
    manifest: &Manifest,
) -> BTreeSet<ServiceName> {
    // In a rehearsal, a queue worker would repeat the real jobs in the copied data, such as sending mail.
    let is_needed = |it: &Service| {
        it.declared_ports().next().is_some()
            || it.runtime.lifetime.completion == Completion::Required
    };
    let is_server = |name| is_server_in_source(state, environment, name);
    let services = manifest.services.iter();
    let checked = services.clone().filter(|(name, it)| {
        environment.rehearsed().is_none()
            || is_needed(it)
            || it.is_stateful()
            || is_server(name) == Some(true)
    });
    let wanted = manifest.with_dependencies(checked.map(|(name, _)| name));
    services
        .filter(|(name, it)| wanted.contains(*name) && it.scale.is_none_or(|it| it.max > 0))
        .filter(|(name, it)| is_needed(it) || is_server(name) != Some(false))
        .map(|(name, _)| name.clone())
        .collect()
}

/// Whether a service accepts connections in the source of a rehearsal. One that is off does not.
fn is_server_in_source(
    state: &State,
    environment: &Environment,
    service: &ServiceName,
) -> Option<bool> {
    if state.replays(Old::ONE_KIND_OF_SERVICE) {
        return None;
    }
    let source = state.rehearsed_by(environment)?;
    let key = source.active_key()?;
    let loaded = state.loaded.get(&key)?;
    if loaded.converted.contains(service) {
        return Some(true);
    }
    if !loaded.completed.contains(service) && loaded.bounds(service, &source.settings).max == 0 {
        return Some(false);
    }
    state.accepts_connections(&key, service)
}

fn refuse_access_to_nodes(manifest: &Manifest) -> Result<(), Rejection> {
    for (name, service) in &manifest.services {
        let writes_to_node = service
            .runtime
            .mounts
            .iter()
            .any(|it| matches!(it.storage, Storage::Host(_)) && !it.read_only);
        if writes_to_node || service.runtime.privileged {
            let message = format!(
                "{name} cannot run in a preview or rehearsal: it is privileged or writes to a host path, which other environments share"
            );
            return Err(Rejection::new(Code::Unsupported, message).hint("use a volume"));
        }
    }
    Ok(())
}

/// Returns the variables and configs that name a database outside the environment. Without a
/// manifest, any host of one label counts as a service.
#[must_use]
pub fn external_databases(
    environment: &Environment,
    manifest: Option<&Manifest>,
    variables: &Variables,
) -> BTreeSet<String> {
    let is_external = |address: &str| {
        let host = address
            .split([':', '/', '?', ' ', '"', '\'', '\n'])
            .next()
            .unwrap_or_default();
        let is_own = |it: &Manifest| {
            it.resources
                .keys()
                .any(|it| it.host() == host || it.as_str() == host)
                || it.services.iter().any(|(name, it)| {
                    name.as_str() == host
                        || it.runtime.container.aliases.iter().any(|it| it == host)
                })
        };
        !host.is_empty() && !manifest.map_or(!host.contains('.'), is_own)
    };
    let has_url = |text: &str| {
        text.split([' ', '"', '\'', '\n'])
            .filter_map(|it| it.split_once("://"))
            .any(|(scheme, rest)| {
                DATA_SCHEMES.iter().any(|it| scheme.contains(it))
                    && is_external(rest.rsplit('@').next().unwrap_or_default())
            })
    };
    let all = || {
        variables
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect()
    };
    let values = manifest
        .map_or_else(all, |it| received(it, variables))
        .into_iter();
    let defaults = manifest
        .into_iter()
        .flat_map(|it| &it.configs)
        .filter(|(id, _)| !environment.settings.configs.contains_key(*id))
        .map(|(id, text)| (id, text.as_str()));
    let configs = environment
        .settings
        .configs
        .iter()
        .map(|(id, text)| (id, &**text))
        .chain(defaults);
    let found = values.chain(configs.map(|(id, text)| (format!("config {id}"), text.to_owned())));
    found
        .filter(|(name, value)| {
            has_url(value)
                || HOST_VARIABLES.iter().any(|it| name.ends_with(it)) && is_external(value)
        })
        .map(|(name, _)| name)
        .collect()
}
