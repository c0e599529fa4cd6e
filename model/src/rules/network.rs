//! Which nodes may connect to an environment, and which connections the private network refuses.

mod callers;
mod warnings;

use std::{collections::BTreeSet, net::SocketAddr};

pub use self::{callers::CallerTables, warnings::warnings};
use super::allow;
use crate::{
    State,
    data::resource::Resource,
    ids::EnvironmentKey,
    manifest::{Endpoint, Manifest, Variables},
};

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
