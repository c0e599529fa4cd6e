//! The warnings of a deploy about connections that will not work, or that anybody can make.

use std::collections::BTreeSet;

use super::{copied_addresses, is_in_host_name, received};
use crate::{
    State,
    build::Build,
    ids::EnvironmentKey,
    manifest::{Endpoint, Manifest, Variables, allows},
    process::assignment::MAX_DESTINATIONS,
    rules::allow::{self, Import},
};

/// Returns the warnings for a release of `build` with these variables.
#[must_use]
pub fn warnings(
    state: &State,
    key: &EnvironmentKey,
    build: &Build,
    variables: &Variables,
) -> Vec<String> {
    let Ok(manifest) = build.manifest.interpolate(variables) else {
        return Vec::new();
    };
    let mut warnings = ineffective_allow(state, key, &manifest, variables);
    for (name, service) in &manifest.services {
        if service.agent && !service.ports.is_empty() {
            let ports: Vec<_> = service.ports.iter().map(ToString::to_string).collect();
            warnings.push(format!(
                "service {name} is an agent, so any machine that reaches a node can connect to its \
                 ports ({}); restrict them with a firewall if they are not public",
                ports.join(", ")
            ));
        }
    }
    let mut imports = allow::imports(state, &allow::exports(state), key);
    imports.retain(|it| it.environment != *key);
    let own = manifest.services.len() + manifest.built_in_resources(variables).count();
    let count = own + manifest.allow_lists().count() + imports.len();
    if count > MAX_DESTINATIONS {
        warnings.push(format!(
            "{key} may connect to {count} services and resources, but a container reaches only \
             {MAX_DESTINATIONS}; those in its `resources` and `links` come first, and those of \
             other environments last"
        ));
    }
    let received = received(&manifest, variables);
    let has_container = manifest.services.keys().any(|it| build.has_own_network(it));
    for (name, value) in &received {
        for host in foreign_hosts(state, key, value) {
            let problem = match has_container {
                true => refusal(key, &imports, &host),
                false => Some("which only containers can reach".to_owned()),
            };
            warnings.extend(problem.map(|problem| format!("{name} names {host}, {problem}")));
        }
    }
    warnings.extend(copied_addresses(state, key, &received));
    warnings
}

fn ineffective_allow(
    state: &State,
    key: &EnvironmentKey,
    manifest: &Manifest,
    variables: &Variables,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for (endpoint, entries) in manifest.allow_lists() {
        let no_effect = |why: String| format!("`allow` of {endpoint} has no effect, because {why}");
        if let Endpoint::Resource(name) = &endpoint
            && name.external_url(variables).is_some()
        {
            warnings.push(no_effect(format!("{} is set", name.url_variable())));
        } else if allow::stable_host(state, key, &endpoint).is_none() {
            let suffix = allow::suffix(state);
            warnings.push(no_effect(format!("a host name cannot end with {suffix:?}")));
        }
        for entry in entries {
            if !state.environments.keys().any(|it| allows(entry, it)) {
                warnings.push(format!("{endpoint} allows {entry}, which does not exist"));
            }
        }
    }
    warnings
}

/// Returns the host names in `value` that belong to other environments of this cluster.
fn foreign_hosts(state: &State, key: &EnvironmentKey, value: &str) -> BTreeSet<String> {
    let suffix = allow::suffix(state);
    let is_foreign = |host: &String| {
        let labels = host.strip_suffix(&suffix).unwrap_or_default();
        match labels.split('.').collect::<Vec<_>>()[..] {
            [_, app] => app != key.app.as_str(),
            [_, name, app] => (app, name) != (key.app.as_str(), key.name.as_str()),
            _ => false,
        }
    };
    let words = value.split(|c| !is_in_host_name(c));
    words
        .map(str::to_ascii_lowercase)
        .filter(is_foreign)
        .collect()
}

fn refusal(key: &EnvironmentKey, imports: &[Import], host: &String) -> Option<String> {
    if imports.iter().any(|it| it.hosts.contains(host)) {
        return None;
    }
    let in_other_environment = imports
        .iter()
        .find(|it| host.starts_with(&format!("{}.{}.", it.endpoint.label(), it.environment.app)));
    Some(match in_other_environment.and_then(|it| it.hosts.first()) {
        Some(full) => format!("which is ambiguous; add the environment, as in {full}"),
        None => format!("which {key} cannot reach until it is deployed with `allow: [{key}]`"),
    })
}
