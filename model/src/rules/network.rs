//! Which nodes may connect to an environment, and which connections the private network refuses.

mod warnings;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

pub use self::warnings::warnings;
use super::allow;
use crate::{
    State,
    cluster::network::Callers,
    data::resource::Resource,
    ids::{EnvironmentKey, NodeId},
    manifest::{Endpoint, Manifest, Variables},
};

/// Returns [`NodeTable::callers`](crate::cluster::network::NodeTable::callers) for each node that
/// has a process. Lost and stopping processes count, because they may still have connections.
#[must_use]
pub fn callers(state: &State) -> BTreeMap<NodeId, BTreeMap<String, Callers>> {
    let frontends = state
        .frontends
        .values()
        .map(|f| (&f.loaded.environment, f.node));
    let jobs = state
        .jobs
        .active()
        .filter_map(|job| Some((&job.spec.environment, job.node?)));
    let resources = state
        .resource_processes()
        .map(|(it, process)| (&it.key.environment, process.node));
    let mut hosts: BTreeMap<&EnvironmentKey, BTreeSet<NodeId>> = BTreeMap::new();
    for (key, node) in frontends.chain(jobs).chain(resources) {
        hosts.entry(key).or_default().insert(node);
    }
    let mut by_entry: BTreeMap<String, BTreeSet<NodeId>> = BTreeMap::new();
    for (key, nodes) in &hosts {
        for entry in [key.app.to_string(), key.to_string()] {
            by_entry.entry(entry).or_default().extend(nodes);
        }
    }
    let mut allowed = hosts.clone();
    for export in allow::exports(state) {
        if let Some(nodes) = allowed.get_mut(&export.release.environment) {
            nodes.extend(
                export
                    .allow
                    .iter()
                    .filter_map(|it| by_entry.get(it))
                    .flatten(),
            );
        }
    }
    let mut tables: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for ((key, hosts), nodes) in hosts.into_iter().zip(allowed.into_values()) {
        let callers = Callers { nodes };
        for host in hosts {
            tables
                .entry(host)
                .or_default()
                .insert(state.stored_key(key).to_string(), callers.clone());
        }
    }
    tables
}

/// Describes what would stop working if the cluster became private, each with its remedy.
#[must_use]
pub fn obstacles(state: &State) -> Vec<String> {
    let releases = state.loaded.iter();
    let running = releases.filter(|(_, it)| !state.is_private() && it.status.wants_frontends());
    let all = running.flat_map(|(key, loaded)| {
        copied_addresses(
            state,
            &key.environment,
            &received(&loaded.manifest, &loaded.variables),
        )
    });
    Vec::from_iter(all.collect::<BTreeSet<_>>())
}

/// Returns the names and values that any service receives from the user.
pub(super) fn received(manifest: &Manifest, variables: &Variables) -> BTreeSet<(String, String)> {
    let of_services = manifest
        .services
        .keys()
        .flat_map(|name| manifest.variables_of(name, variables));
    let external = manifest.resources.keys().filter_map(|name| {
        Some((
            name.url_variable(),
            name.external_url(variables)?.to_owned(),
        ))
    });
    of_services.chain(external).collect()
}

/// Describes the variables that have the address of a resource on its node.
fn copied_addresses(
    state: &State,
    key: &EnvironmentKey,
    variables: &BTreeSet<(String, String)>,
) -> Vec<String> {
    let mut found = Vec::new();
    for resource in state.resources.values().filter(|it| !it.temporary) {
        // A loopback address stays open.
        let is_loopback = |it: &str| it.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback());
        let address = resource
            .primary
            .address
            .as_deref()
            .filter(|it| !is_loopback(it));
        let Some((host, port)) = address.and_then(|it| it.rsplit_once(':')) else {
            continue;
        };
        let has_port_variable = variables.iter().any(|(_, value)| value == port);
        for (name, value) in variables {
            let host = host.trim_matches(['[', ']']);
            if has_word(value, host) && has_word(value, port) || value == host && has_port_variable
            {
                found.push(format!(
                    "{name} of {key} has the node address of resource {} of {}, which the private \
                     network closes; {}",
                    resource.key.name,
                    resource.key.environment,
                    remedy(state, key, name, resource)
                ));
            }
        }
    }
    found
}

fn remedy(state: &State, key: &EnvironmentKey, variable: &str, resource: &Resource) -> String {
    let (owner, name) = (&resource.key.environment, &resource.key.name);
    if owner == key {
        return format!("unset it, and add {name}:{variable} to the `resources` of its services");
    }
    match allow::stable_host(state, owner, &Endpoint::Resource(name.clone())) {
        Some(host) => format!(
            "add `allow: [{key}]` to the resource, and connect to {host}:{} from a container",
            resource.definition.port
        ),
        None => format!("run the services that need it in {owner}"),
    }
}

fn is_in_host_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '-')
}

/// Whether `text` contains `word`, and not only as a part of a longer name or number.
fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, _)| {
        !text[..at].ends_with(is_in_host_name)
            && !text[at + word.len()..].starts_with(is_in_host_name)
    })
}
