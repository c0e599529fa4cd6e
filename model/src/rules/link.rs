//! How a container reaches the other services of its release. A link is a host name and port in the
//! container whose connections are relayed to the frontends of another service.
//!
//! Every result here changes only together with the environment's entry in
//! [`State::route_changes`], so a caller can cache it until that entry changes.

use std::collections::BTreeMap;

use crate::{
    State,
    build::Build,
    ids::{LoadedKey, NodeId, ServiceName},
    manifest::{Manifest, Variables, check},
    process::{assignment::Link, frontend::Frontend},
    rejection::{Code, Rejection},
};

/// The maximum number of links of one container.
const MAX_LINKS: usize = 256;

/// The maximum number of frontends of a service to which the containers of one node connect. It
/// bounds the size of an assignment, and the number of nodes that must be updated when one frontend
/// of a large service changes.
const MAX_TARGETS: usize = 100;

/// The frontends, or the jobs, of one service on one node. They have the same links.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkGroup {
    pub release: LoadedKey,
    pub service: ServiceName,
    pub node: NodeId,
    pub are_jobs: bool,
}

impl LinkGroup {
    /// Returns a link for each port of the other services. The services that this service lists
    /// under the manifest key `links` come first.
    ///
    /// A frontend reaches its own service only if `links` names it. Otherwise each change of a
    /// frontend would change the assignments of all others, even in an app with one service.
    #[must_use]
    pub fn links(&self, state: &State, build: &Build, manifest: &Manifest) -> Vec<Link> {
        let client_service = manifest.services.get(&self.service);
        let Some(client_service) = client_service.filter(|_| build.has_own_network(&self.service))
        else {
            return Vec::new();
        };
        let unlisted = manifest.services.keys().filter(|name| {
            !client_service.links.contains(*name) && (self.are_jobs || **name != self.service)
        });
        let services = client_service.links.iter().chain(unlisted);
        let services = services.filter_map(|name| manifest.services.get_key_value(name));
        let links = services.flat_map(|(name, service)| {
            service.declared_ports().map(move |port| {
                let addresses = self.releases(state).map(|key| {
                    let loaded = state.loaded.get(&key)?;
                    let service = loaded.manifest.services.get(name)?;
                    let frontends = self.targets(state, &key, name, service.agent).into_iter();
                    let addresses = frontends.filter_map(|f| f.address_of(service, port));
                    Some(addresses.map(str::to_owned).collect::<Vec<_>>())
                });
                let mut addresses = addresses.flatten();
                Link {
                    hosts: self.hosts(state, name),
                    port,
                    targets: addresses.find(|all| !all.is_empty()).unwrap_or_default(),
                }
            })
        });
        let with_hosts = links.filter(|link| !link.hosts.is_empty());
        with_hosts.take(MAX_LINKS).collect()
    }

    /// Returns the host names of a service. They are the same as in Convox, whose manifests fleet
    /// accepts.
    fn hosts(&self, state: &State, service: &ServiceName) -> Vec<String> {
        let (app, cluster) = (&self.release.environment.app, &state.cluster.name);
        let qualified = format!("{service}.{app}.{cluster}.local").to_ascii_lowercase();
        let qualified = Some(qualified).filter(|host| check::domain(host).is_ok());
        let short = Some(service.to_string()).filter(|host| host != "localhost");
        short.into_iter().chain(qualified).collect()
    }

    /// Returns the releases to look for targets in: this group's own, then those that get the
    /// environment's traffic. Its own may have no targets, because a promotion replaces each
    /// service at its own pace, and the release of a job need not be loaded.
    fn releases<'a>(&'a self, state: &'a State) -> impl Iterator<Item = LoadedKey> {
        let environment = &self.release.environment;
        let active = state.environments.get(environment);
        let rollout = state.rollouts.get(environment);
        let sharing = rollout.filter(|rollout| rollout.phase.shares_traffic());
        let releases = [
            Some(&self.release.release),
            active.and_then(|environment| environment.active.as_ref()),
            sharing.and_then(|rollout| rollout.incoming.as_ref()),
            sharing.and_then(|rollout| rollout.outgoing.as_ref()),
        ];
        releases.into_iter().flatten().map(|release| LoadedKey {
            environment: environment.clone(),
            release: release.clone(),
        })
    }

    /// Returns the frontends of `service` that this group connects to. Of an agent, that is only
    /// the frontend on the same node, if it can be used.
    fn targets<'a>(
        &self,
        state: &'a State,
        key: &LoadedKey,
        service: &ServiceName,
        is_agent: bool,
    ) -> Vec<&'a Frontend> {
        let Some(group) = state.group(key, service) else {
            return Vec::new();
        };
        let routable = |id| state.frontends.get(&id).filter(|f| f.routable());
        let mut targets: Vec<_> = group.ready().filter_map(routable).collect();
        // Fall back to frontends on lost nodes, which may still respond.
        if targets.is_empty() {
            targets.extend(group.not_healthy().filter_map(routable));
        }
        if is_agent && targets.iter().any(|f| f.node == self.node) {
            targets.retain(|f| f.node == self.node);
        }
        if targets.len() > MAX_TARGETS {
            targets.sort_by_key(|f| rank(self.node, f));
            targets.truncate(MAX_TARGETS);
        }
        targets
    }
}

/// A hash that gives each node its own stable order of frontends (rendezvous hashing).
fn rank(node: NodeId, frontend: &Frontend) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let mixed = (node.0.wrapping_mul(ODD) ^ frontend.id.0).wrapping_mul(ODD);
    (mixed ^ mixed >> 32).wrapping_mul(ODD)
}

/// Returns the variable `<SERVICE>_URL` for each service in the manifest key `links` of a
/// container, unless the release sets that variable.
#[must_use]
pub fn variables(
    build: &Build,
    manifest: &Manifest,
    service: &ServiceName,
    release_variables: &Variables,
) -> BTreeMap<String, String> {
    let client_service = manifest.services.get(service);
    let client_service = client_service.filter(|_| build.has_own_network(service));
    let links = client_service
        .into_iter()
        .flat_map(|client_service| client_service.link_variables());
    links
        .filter(|(_, variable)| !release_variables.contains_key(variable.as_str()))
        .filter_map(|(name, variable)| {
            Some((variable, manifest.services.get(name)?.link_url(name)?))
        })
        .collect()
}

/// Rejects the manifest key `links` for a service that uses the node's network, unless
/// `<SERVICE>_URL` is set explicitly for each linked service. The ports of frontends change, so
/// there is no address that such a process could keep.
pub(crate) fn check_links(build: &Build, release_variables: &Variables) -> Result<(), Rejection> {
    for (name, service) in &build.manifest.services {
        if service.links.is_empty() || build.has_own_network(name) {
            continue;
        }
        let variables = build.manifest.variables_of(name, release_variables);
        let mut links = service.link_variables();
        if let Some((target, variable)) = links.find(|(_, v)| !variables.contains_key(v)) {
            let kind = match service.agent {
                true => "an agent",
                false => "a plain process",
            };
            let message = format!(
                "service {name} links to {target}, but {kind} uses the node's network, where \
                 services have no names"
            );
            return Err(Rejection::new(Code::Unsupported, message).hint(format!(
                "set the public URL of {target} (fleet env set {variable}=URL), or remove the link"
            )));
        }
    }
    Ok(())
}
