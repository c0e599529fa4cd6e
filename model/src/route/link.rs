//! The destinations of a process, and the variables that name them.

pub(crate) mod derived;

use std::collections::BTreeSet;

use crate::{
    State,
    build::Build,
    data::resource::Resource,
    ids::{EnvironmentKey, LoadedKey, NodeId, ServiceName},
    manifest::{Endpoint, Service},
    port::TransportPort,
    process::{
        assignment::{Destination, LocalVariable, MAX_DESTINATIONS, ProcessVariables, Target},
        frontend::{Frontend, Phase},
        replication::{Member, Mode},
    },
    rollout::canary,
    rollout::standby,
    rules::allow::{self, Export, Import},
    state::dependencies::Dependencies,
};

/// The maximum number of frontends of a service to which the processes of one node connect. It
/// bounds the size of an assignment, and the number of nodes that must be updated when one frontend
/// of a large service changes.
const MAX_TARGETS: usize = 100;

/// The conditions for a frontend to be a target. One applies only if no frontend meets an earlier one.
const TIERS: [fn(&Frontend) -> bool; 3] = [
    Frontend::healthy,
    // A frontend on a lost node may still respond.
    |f| f.observed.phase == Phase::Lost && f.observed.served,
    // Services may have to reach each other to become healthy.
    |f| matches!(f.observed.phase, Phase::Starting | Phase::Unhealthy),
];

/// The fields of an assignment that describe what its process connects to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connections {
    pub destinations: Vec<Destination>,
    pub aliases: Vec<String>,
}

/// The frontends, or the jobs, of one service on one node. They have the same destinations.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkGroup {
    pub release: LoadedKey,
    pub service: ServiceName,
    pub node: NodeId,
    pub are_jobs: bool,
}

impl LinkGroup {
    /// A container reaches its whole release and the imports of its environment. A process in the
    /// node's network reaches what its variables name.
    #[must_use]
    pub fn connections(
        &self,
        state: &State,
        exports: &[Export],
        build: &Build,
        release: Dependencies<'_>,
    ) -> Connections {
        let own = |endpoint: &Endpoint| self.own(state, release, endpoint);
        let mut endpoints = self.endpoints(release);
        let mut result = Connections::default();
        if !build.has_own_network(&self.service) {
            let local = variables(state, build, release, &self.service).local;
            endpoints.retain(|endpoint| {
                let hosts = hosts(state, release.environment, endpoint);
                local.values().any(|it| hosts.contains(&it.destination))
            });
            result.destinations.extend(endpoints.iter().filter_map(own));
            return result;
        }
        let mut imports = allow::imports(state, exports, release.environment);
        let itself = Endpoint::Service(self.service.clone());
        if !endpoints.contains(&itself) {
            imports.retain(|it| (&it.environment, &it.endpoint) != (release.environment, &itself));
            result.aliases = hosts(state, release.environment, &itself);
            result.aliases.extend(aliases(release, &self.service));
            result
                .aliases
                .extend(allow::stable_host(state, release.environment, &itself));
        }
        let imported = imports.iter().filter_map(|it| self.imported(state, it));
        let all = endpoints.iter().filter_map(own).chain(imported);
        let named = all.filter(|it| !it.hosts.is_empty());
        result.destinations.extend(named.take(MAX_DESTINATIONS));
        for hosts in result
            .destinations
            .iter_mut()
            .map(|it| &mut it.hosts)
            .chain([&mut result.aliases])
        {
            add_former_hosts(state, hosts);
        }
        result
    }

    /// Returns the services and resources of the release. Those that the service names come first,
    /// so that no limit removes them.
    ///
    /// A frontend reaches its own service only if `links` names it. Otherwise each change of a
    /// frontend would change the assignments of all others, even in an app with one service.
    fn endpoints(&self, release: Dependencies<'_>) -> Vec<Endpoint> {
        let manifest = release.manifest;
        let caller = manifest.services.get(&self.service);
        let is_linked = |name: &ServiceName| caller.is_some_and(|it| it.links.contains(name));
        let is_reachable = |it: &Service| {
            caller.is_none_or(|caller| {
                caller
                    .runtime
                    .container
                    .shares_network_with(&it.runtime.container)
            })
        };
        let services = manifest
            .services
            .iter()
            .filter(|(_, it)| is_reachable(it))
            .map(|(name, _)| name);
        let services = services.filter(|it| **it != self.service || self.are_jobs || is_linked(it));
        let resources = manifest.built_in_resources(release.variables);
        let resources = resources.map(|(name, _)| Endpoint::Resource(name.clone()));
        let mut all: Vec<_> = services
            .cloned()
            .map(Endpoint::Service)
            .chain(resources)
            .collect();
        all.sort_by_key(|endpoint| match endpoint {
            Endpoint::Resource(name) if manifest.binds(&self.service, name) => 0,
            Endpoint::Service(name) if is_linked(name) => 1,
            _ => 2,
        });
        all
    }

    fn own(
        &self,
        state: &State,

        release: Dependencies<'_>,
        endpoint: &Endpoint,
    ) -> Option<Destination> {
        let hosts = hosts(state, release.environment, endpoint);
        Some(match endpoint {
            Endpoint::Resource(name) => {
                of_resource(state.declared_resource(release.environment, name)?, hosts)
            }
            Endpoint::Service(name) => {
                let hosts = hosts.into_iter().chain(aliases(release, name)).collect();
                let mut converted = state.converted(release.environment, release.manifest);
                if let Some((_, resource)) = converted.find(|(it, _)| *it == name) {
                    return Some(of_resource(resource, hosts));
                }
                // Its own release may have no targets, because a promotion replaces each service at
                // its own pace, and the release of a job need not be loaded.
                let serving = allow::serving(state, release.environment);
                let releases = std::iter::once(&self.release).chain(&serving);
                let pools: Vec<_> = releases.map(std::slice::from_ref).collect();
                Destination {
                    hosts,
                    ports: release
                        .manifest
                        .services
                        .get(name)?
                        .declared_ports()
                        .collect(),
                    targets: self.targets(state, &pools, name),
                    open_ports: open_ports(state, &pools, name),
                    fails_over: false,
                    switching_from: None,
                }
            }
        })
    }

    fn imported(&self, state: &State, import: &Import) -> Option<Destination> {
        let (key, hosts) = (&import.environment, import.hosts.clone());
        Some(match &import.endpoint {
            Endpoint::Resource(name) => of_resource(state.declared_resource(key, name)?, hosts),
            Endpoint::Service(name) => {
                if let Some(resource) = state.resource_for_service(key, name.as_str()) {
                    return Some(of_resource(resource, hosts));
                }
                // As at the ingress, both releases of a promotion share the connections.
                let mut sharing = import.releases.clone();
                sharing.retain(|release| {
                    !standby::is_bypassed(state, release, name)
                        && !canary::is_on_trial(state, release, name)
                });
                let services = import
                    .releases
                    .iter()
                    .filter_map(|key| state.spec(key, name));
                Destination {
                    hosts,
                    ports: services.flat_map(Service::declared_ports).collect(),
                    targets: self.targets(state, &[&sharing, &import.releases], name),
                    open_ports: open_ports(state, &[&import.releases], name),
                    fails_over: false,
                    switching_from: None,
                }
            }
        })
    }

    /// Returns the frontends of a service that this group connects to, from the first pool of
    /// releases that has any. Of an agent, that is only the one on the same node, if it can be used.
    fn targets(&self, state: &State, pools: &[&[LoadedKey]], name: &ServiceName) -> Vec<Target> {
        let mut choices = TIERS.iter().flat_map(|is_target| {
            pools.iter().map(move |pool| {
                let all = pool.iter().flat_map(|key| wanted(state, key, name));
                all.filter(|(f, _)| is_target(f)).collect::<Vec<_>>()
            })
        });
        let mut targets = choices.find(|all| !all.is_empty()).unwrap_or_default();
        if targets
            .iter()
            .any(|(f, it)| it.agent && f.node == self.node)
        {
            targets.retain(|(f, _)| f.node == self.node);
        }
        if targets.len() > MAX_TARGETS {
            targets.sort_by_key(|(f, _)| rank(self.node, f));
            targets.truncate(MAX_TARGETS);
        }
        let target = |(frontend, service): (&Frontend, &Service)| {
            let address = |port| Some((port, frontend.address_of(service, port)?.to_owned()));
            Target {
                node: frontend.node,
                frontend: frontend.id,
                addresses: service.declared_ports().filter_map(address).collect(),
            }
        };
        targets.into_iter().map(target).collect()
    }
}

/// Returns the frontends of a service that should run.
fn wanted<'a>(
    state: &'a State,
    key: &LoadedKey,
    name: &ServiceName,
) -> impl Iterator<Item = (&'a Frontend, &'a Service)> + use<'a> {
    let service = state.spec(key, name);
    let group = state.group(key, name).into_iter();
    let ids = group.flat_map(|group| group.ready().chain(group.not_healthy()));
    ids.filter_map(move |id| state.frontends.get(&id).zip(service))
}

/// See [`Destination::open_ports`]. All releases count, so that a rollout closes no port.
fn open_ports(state: &State, pools: &[&[LoadedKey]], name: &ServiceName) -> Option<BTreeSet<u16>> {
    let releases = pools.iter().copied().flatten();
    let frontends = releases.flat_map(|key| wanted(state, key, name));
    let mut ports = BTreeSet::new();
    for (frontend, _) in frontends.filter(|(it, _)| TIERS.iter().any(|is_target| is_target(it))) {
        let listens = frontend.observed.listens.as_ref();
        ports.extend(&listens.filter(|it| !it.is_final)?.numbers);
    }
    Some(ports)
}

fn of_resource(resource: &Resource, hosts: Vec<String>) -> Destination {
    let (process, mode) = (resource.primary.process.as_ref(), resource.replication.mode);
    let has_started = process.is_some_and(|it| it.observed.phase > Phase::Starting);
    let is_open = !resource.is_durable() || has_started && mode.serves();
    Destination {
        switching_from: process.filter(|_| mode == Mode::Switching).map(|it| it.id),
        ..of_primary(resource, hosts, is_open)
    }
}

/// Returns the destination from which a process of a durable resource replicates.
#[must_use]
pub fn upstream(resource: &Resource, member: Member) -> Destination {
    of_primary(
        resource,
        vec!["fleet-primary".to_owned()],
        member == Member::Standby && resource.replication.mode != Mode::Comparing,
    )
}

fn of_primary(resource: &Resource, hosts: Vec<String>, is_open: bool) -> Destination {
    let port = TransportPort::tcp(resource.definition.port);
    // A resource keeps its port in a restart, and has none on a new node until it is ready there.
    let address = resource
        .primary
        .address
        .clone()
        .filter(|_| resource.primary.port.is_some());
    let target = resource
        .primary
        .process
        .as_ref()
        .zip(address)
        .map(|(process, address)| Target {
            node: process.node,
            frontend: process.id,
            addresses: [(port, address)].into(),
        });
    Destination {
        hosts,
        ports: [port].into(),
        targets: Vec::from_iter(target.filter(|_| is_open)),
        fails_over: resource.is_durable(),
        open_ports: None,
        switching_from: None,
    }
}

/// Returns the host names of a service or resource in its own release.
fn hosts(state: &State, environment: &EnvironmentKey, endpoint: &Endpoint) -> Vec<String> {
    let short = Some(endpoint.label()).filter(|host| host != "localhost");
    let qualified = allow::app_host(state, &environment.app, endpoint);
    let qualified = qualified.filter(|_| matches!(endpoint, Endpoint::Service(_)));
    short.into_iter().chain(qualified).collect()
}

/// A hash that gives each node its own stable order of frontends (rendezvous hashing).
fn rank(node: NodeId, frontend: &Frontend) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let mixed = (node.0.wrapping_mul(ODD) ^ frontend.id.0).wrapping_mul(ODD);
    (mixed ^ mixed >> 32).wrapping_mul(ODD)
}

/// Returns the variables of a service: those of the release, those of its resources, and
/// `<SERVICE>_URL` for each service in its `links`, unless the release sets that variable.
#[must_use]
pub fn variables(
    state: &State,
    build: &Build,
    release: Dependencies<'_>,
    service: &ServiceName,
) -> ProcessVariables {
    let mut all = direct_variables(state, build, release, service);
    derived::fill_in(build, service, release, &mut all);
    all
}

/// [`variables`], before the references to those of resources and links are filled in.
pub(crate) fn direct_variables(
    state: &State,
    build: &Build,
    release: Dependencies<'_>,
    service: &ServiceName,
) -> ProcessVariables {
    let (services, by_name) = (&release.manifest.services, build.has_own_network(service));
    let mut all = ProcessVariables {
        text: release.manifest.variables_of(service, release.variables),
        ..ProcessVariables::default()
    };
    for (name, variable) in services
        .get(service)
        .into_iter()
        .flat_map(Service::link_variables)
    {
        let Some((scheme, port)) = services.get(name).and_then(Service::link_port) else {
            continue;
        };
        // Outside containers, a default in the manifest also counts as set.
        if by_name && !release.variables.contains_key(variable.as_str()) {
            all.set(variable, format!("{scheme}://{name}:{}", port.number));
        } else if !all.text.contains_key(&variable) {
            let hosts = hosts(state, release.environment, &Endpoint::Service(name.clone()));
            if let Some(destination) = hosts.into_iter().next() {
                let parts = vec![format!("{scheme}://127.0.0.1:"), String::new()];
                all.set_local(
                    variable,
                    LocalVariable {
                        destination,
                        port,
                        parts,
                    },
                );
            }
        }
    }
    release.set_variables(state, service, by_name, &mut all);
    all
}

fn aliases(release: Dependencies<'_>, service: &ServiceName) -> BTreeSet<String> {
    let service = release.manifest.services.get(service);
    service
        .map(|it| it.runtime.container.aliases.clone())
        .unwrap_or_default()
}

/// Adds `….APP.CLUSTER.local` with the names that the app had before.
fn add_former_hosts(state: &State, hosts: &mut Vec<String>) {
    let suffix = allow::suffix(state);
    for host in hosts.clone() {
        let Some((labels, app)) = host
            .strip_suffix(&suffix)
            .and_then(|it| it.rsplit_once('.'))
        else {
            continue;
        };
        let app = crate::ids::AppName::parse(app)
            .ok()
            .and_then(|it| state.apps.get(&it));
        hosts.extend(
            app.iter()
                .flat_map(|it| &it.former_names)
                .map(|name| format!("{labels}.{name}{suffix}")),
        );
    }
}
