//! The route table, derived from the state.

pub mod address;
mod balancer;
pub mod certificates;
pub mod changes;
mod domain;
pub mod link;

use std::collections::BTreeMap;

pub use self::{
    balancer::BalancerRoute,
    domain::{DomainRoute, default_service, public_services},
};
use crate::{
    State,
    app::environment::WAKE_TIMEOUT,
    app::environment::{Environment, Loaded, LoadedStatus},
    build::Build,
    builtin::SELF_SIGNED,
    data::moves::{HOLD_TIMEOUT, Move},
    ids::RolloutId,
    ids::{EnvironmentKey, FrontendId, LoadedKey, NodeId, ReleaseId, ServiceName},
    manifest::is_main_service,
    manifest::{Service, check},
    network::{Network, whitelist},
    port::TransportPort,
    rollout::canary,
    rollout::standby,
    time::Millis,
    traffic::access::RequestLimits,
};

/// The routes of one environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnvironmentRoutes {
    pub environment: EnvironmentKey,
    /// Whether the ingress returns 503 with a maintenance page.
    pub maintenance: bool,
    /// How long a request waits for a frontend during the pause of a move. `None` uses the default
    /// of the ingress.
    pub hold: Option<Millis>,
    /// The allowed client networks; `None` allows all.
    pub allowed_networks: Option<Vec<Network>>,
    pub request_limits: RequestLimits,
    /// The name of the certificate for its hosts.
    pub certificate: String,
    /// Whether HTTP is redirected to HTTPS.
    pub redirect: bool,
    /// The target of each host. A host is an exact name, or `*.` and a suffix.
    pub hosts: BTreeMap<String, Target>,
    /// The routable frontends of each target.
    pub backends: BTreeMap<Target, BTreeMap<FrontendId, Backend>>,
    /// The proxy options of each target.
    pub options: BTreeMap<Target, TargetOptions>,
    /// The TCP and UDP ports that are forwarded to services, by the port on which the ingress
    /// listens.
    pub balancers: BTreeMap<TransportPort, BalancerRoute>,
    /// The added domains, and the generated hosts that have a certificate of their own. They take
    /// precedence over `hosts` of any environment.
    pub domains: Vec<DomainRoute>,
    pub sign_in: Option<crate::data::resource::Password>,
}

/// A routable frontend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backend {
    pub node: NodeId,
    pub address: String,
    /// It uses HTTP/2, as gRPC does.
    pub http2: bool,
    pub tls: bool,
}

/// The proxy options from the manifest of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetOptions {
    /// The response timeout; `None` uses the default of the ingress.
    pub timeout: Option<Millis>,
    /// Session affinity: the requests of a client go to the same frontend.
    pub sticky: bool,
    /// Request bodies are not buffered.
    pub streams_requests: bool,
    /// How long an open-ended connection, such as a WebSocket, may continue after its route has
    /// changed.
    pub drain: Millis,
    /// A client must match each of these and the environment's whitelist. If two releases share the
    /// traffic, the whitelists of both apply.
    pub whitelists: Vec<Vec<Network>>,
    /// Raises [`EnvironmentRoutes::hold`] for a service that may have to wake up.
    pub hold: Option<Millis>,
    pub canary: Option<Split>,
    /// Responses are cached. Never set for both releases together, because each has its own cache.
    pub cache: bool,
}

/// How a canary divides the requests of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    pub rollout: RolloutId,
    pub release: ReleaseId,
    pub percent: u32,
}

/// A service of a release.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// `None`: both releases of a promotion, while they share the environment's traffic.
    pub release: Option<ReleaseId>,
    pub service: ServiceName,
}

/// Returns the routes of an environment, or `None` if it does not exist.
///
/// - The active release serves `<service>.<env>.<app>.<domain>`, its subdomains, and the domains in
///   the manifest.
/// - Every loaded release serves `<service>.<release>.<env>.<app>.<domain>`.
/// - During a promotion, both releases serve the hosts of the active one. If their options differ,
///   those of the incoming release apply.
/// - Frontends on [`standby`], which are kept for a fast rollback, serve only the hosts of their
///   own release.
/// - In maintenance mode, the hosts of the environment stay routed without an active release.
/// - During the pause of a move, the services that need its data have no frontends, so that their
///   requests wait.
#[must_use]
pub fn environment(state: &State, key: &EnvironmentKey) -> Option<EnvironmentRoutes> {
    let environment = state.environments.get(key)?;
    let mut routes = EnvironmentRoutes {
        environment: key.clone(),
        maintenance: environment.settings.maintenance,
        hold: hold(state, key),
        sign_in: environment.settings.sign_in.clone(),
        allowed_networks: state.allowed_networks(environment),
        request_limits: environment.settings.request_limits,
        certificate: state.certificate_of(environment).to_owned(),
        redirect: state.redirects(environment),
        hosts: BTreeMap::new(),
        domains: Vec::new(),
        backends: BTreeMap::new(),
        options: BTreeMap::new(),
        balancers: balancer::routes(state, environment),
    };
    let promotion = state.promotion_sharing_traffic(key);
    for (loaded_key, loaded) in state.loaded_in(key) {
        let release = Some(&loaded_key.release);
        let sharing = promotion.is_some_and(|rollout| rollout.is_promoting(&loaded_key.release));
        if loaded.status == LoadedStatus::Unloading || environment.rehearsed().is_some() {
            continue;
        }
        let mut standby_services = Vec::new();
        let public = loaded
            .manifest
            .services
            .iter()
            .filter(|(_, service)| service.public());
        for (name, service) in public {
            let options = TargetOptions {
                timeout: service.timeout,
                sticky: service.sticky,
                streams_requests: service.runtime.streams_requests,
                drain: service.drain.unwrap_or(environment.settings.drain),
                whitelists: whitelist(&service.whitelist).into_iter().collect(),
                hold: environment
                    .sleep
                    .includes(&loaded.release, name)
                    .then_some(WAKE_TIMEOUT),
                canary: None,
                cache: environment.settings.caches(service),
            };
            let target = Target {
                release: release.cloned(),
                service: name.clone(),
            };
            routes
                .hosts
                .insert(own_endpoint(state, key, loaded, name), target.clone());
            let active = environment.active.as_ref() == release;
            let on_standby = sharing && standby::is_bypassed(state, loaded_key, name);
            standby_services.extend(on_standby.then_some(name));
            // A service that only the incoming release has is routed as soon as it is healthy.
            let routed = active || !on_standby && serves(state, loaded_key, name);
            let environment_target = match (sharing, routed) {
                (true, true) => Some(target.for_both_releases()),
                (false, _) if active => Some(target.clone()),
                _ => None,
            };
            if let Some(environment_target) = environment_target {
                let host = endpoint(state, environment, name);
                let custom_domains = service.domains.iter().cloned();
                for host in custom_domains.chain([format!("*.{host}"), host]) {
                    // If both releases have a host, the active one keeps it. So a host that the
                    // incoming release gives to another service moves only when that release
                    // becomes active.
                    if active || !routes.hosts.contains_key(&host) {
                        routes.hosts.insert(host, environment_target.clone());
                    }
                }
                let takes_precedence = promotion.is_none_or(|r| r.incoming.as_ref() == release);
                let before = routes.options.remove(&environment_target);
                let canary = promotion.and_then(|it| {
                    Some(Split {
                        rollout: it.id,
                        release: it.incoming.clone()?,
                        percent: canary::percent(state, it, name)?,
                    })
                });
                let options = TargetOptions {
                    canary,
                    cache: options.cache && !sharing,
                    ..options.clone().merge(before, takes_precedence)
                };
                routes.options.insert(environment_target.clone(), options);
                routes.backends.entry(environment_target).or_default();
            }
            routes.options.insert(target.clone(), options);
            routes.backends.entry(target).or_default();
        }
        let held = state.held_services(loaded_key, loaded);
        for frontend in state
            .routed_frontends(loaded_key)
            .filter(|f| !held.contains(&f.service))
        {
            if let Some(address) = &frontend.observed.address {
                let service = loaded.manifest.services.get(&frontend.service);
                let backend = Backend {
                    node: frontend.node,
                    address: address.clone(),
                    http2: service.is_some_and(Service::uses_http2),
                    tls: service.is_some_and(|service| service.runtime.tls),
                };
                let target = Target {
                    release: release.cloned(),
                    service: frontend.service.clone(),
                };
                let shares = sharing && !standby_services.contains(&&frontend.service);
                let both = shares.then(|| target.for_both_releases());
                for target in both.into_iter().chain([target]) {
                    if let Some(backends) = routes.backends.get_mut(&target) {
                        backends.insert(frontend.id, backend.clone());
                    }
                }
            }
        }
    }
    if routes.maintenance && environment.active.is_none() {
        add_maintenance_hosts(state, environment, &mut routes);
    }
    domain::add(state, environment, &mut routes);
    // The combined names can exceed the length limit of a host name. No client can request such a
    // host, and an ingress would reject the table.
    routes.hosts.retain(|host, _| check::domain(host).is_ok());
    Some(routes)
}

fn hold(state: &State, key: &EnvironmentKey) -> Option<Millis> {
    let mut moves = state.running_moves_in(key);
    moves.any(Move::holds_requests).then_some(HOLD_TIMEOUT)
}

/// Routes the generated hosts, and the custom domains of the release that was active last, to a
/// target without frontends. Another environment may have taken such a domain; the ingress then
/// prefers that one.
fn add_maintenance_hosts(state: &State, environment: &Environment, routes: &mut EnvironmentRoutes) {
    let Ok(service) = ServiceName::parse("maintenance") else {
        return;
    };
    let last_manifest = || {
        let release = state.last_deactivated(&environment.key)?;
        let build = state.builds.get(release.build.as_ref()?)?;
        build.manifest.interpolate(&release.variables).ok()
    };
    let manifest = last_manifest().unwrap_or_default();
    let public = manifest.services.values().filter(|s| s.public());
    let custom_domains = public.flat_map(|service| service.domains.iter().cloned());
    let target = Target {
        release: None,
        service,
    };
    for host in custom_domains.chain([format!("*.{}", suffix(state, &environment.key))]) {
        routes.hosts.entry(host).or_insert_with(|| target.clone());
    }
    routes.options.entry(target.clone()).or_default();
    routes.backends.entry(target).or_default();
}

impl EnvironmentRoutes {
    pub(crate) fn has_host(&self, host: &str) -> bool {
        let added = self.domains.iter().map(|it| &it.pattern.host);
        self.hosts.keys().chain(added).any(|it| {
            it == host
                || it
                    .strip_prefix('*')
                    .is_some_and(|suffix| host.ends_with(suffix))
        })
    }
}

impl TargetOptions {
    /// Merges the options of two releases that share a target. The options of `self` are used if
    /// `takes_precedence` is set, and the whitelists of both apply.
    fn merge(self, other: Option<Self>, takes_precedence: bool) -> Self {
        let Some(other) = other else {
            return self;
        };
        let (mut options, overridden) = if takes_precedence {
            (self, other)
        } else {
            (other, self)
        };
        options.hold = options.hold.max(overridden.hold);
        for networks in overridden.whitelists {
            if !options.whitelists.contains(&networks) {
                options.whitelists.push(networks);
            }
        }
        options
    }
}

fn serves(state: &State, key: &LoadedKey, service: &ServiceName) -> bool {
    state
        .frontends_of(key)
        .any(|frontend| frontend.service == *service && frontend.routable())
}

impl Target {
    fn for_both_releases(&self) -> Self {
        Self {
            release: None,
            service: self.service.clone(),
        }
    }
}

/// The host name of a service of the active release.
#[must_use]
pub fn endpoint(state: &State, environment: &Environment, service: &ServiceName) -> String {
    format!("{service}.{}", suffix(state, &environment.key))
}

/// The host that clients of a service most likely use: its first domain that is no wildcard, else
/// [`endpoint`].
#[must_use]
pub fn public_host(
    state: &State,
    environment: &Environment,
    name: &ServiceName,
    service: &Service,
) -> String {
    // The health checks of a rehearsal send the host that the app expects.
    let environment = state.rehearsed_by(environment).unwrap_or(environment);
    let added = environment
        .domains
        .iter()
        .filter(|(pattern, it)| pattern.path.is_empty() && it.service() == Some(name));
    let custom_domain = service
        .domains
        .iter()
        .chain(added.map(|(pattern, _)| &pattern.host))
        .find(|host| !host.starts_with('*'));
    custom_domain
        .cloned()
        .unwrap_or_else(|| endpoint(state, environment, name))
}

/// The host name of a service of one loaded release, active or not.
#[must_use]
pub fn own_endpoint(
    state: &State,
    key: &EnvironmentKey,
    loaded: &Loaded,
    service: &ServiceName,
) -> String {
    format!("{service}.{}.{}", loaded.name, suffix(state, key))
}

/// The [`endpoint`] of a build's main public service: `web` or `www`, or else the first one.
#[must_use]
pub fn main_endpoint(state: &State, key: &EnvironmentKey, build: Option<&Build>) -> String {
    let services = build.into_iter().flat_map(|build| &build.manifest.services);
    let public = services.filter(|(_, service)| service.public());
    let names = public.map(|(name, _)| name.as_str());
    let service = names.min_by_key(|name| !is_main_service(name));
    format!("{}.{}", service.unwrap_or("web"), suffix(state, key))
}

/// The host name for SSH.
#[must_use]
pub fn ssh_endpoint(state: &State, key: &EnvironmentKey) -> String {
    format!("{}.{}", crate::cluster::ssh::ENDPOINT, suffix(state, key))
}

fn suffix(state: &State, key: &EnvironmentKey) -> String {
    format!("{}.{}.{}", key.name, key.app, state.cluster.domain)
}

/// Returns a custom domain of the environment that the certificate does not cover. Without
/// custom domains, returns the first generated host (one under the cluster's domain) if the
/// certificate covers no generated host. Ignores wildcard hosts. Returns `None` for the
/// built-in self-signed certificate and for one that is not issued yet.
#[must_use]
pub fn uncovered_host(state: &State, key: &EnvironmentKey, certificate: &str) -> Option<String> {
    let issued = state.certificates.get(certificate)?.issued.as_deref()?;
    if certificate == SELF_SIGNED {
        return None;
    }
    let hosts = environment(state, key)?.hosts;
    let hosts = hosts.into_keys().filter(|host| !host.starts_with("*."));
    let (generated, custom): (Vec<_>, Vec<_>) =
        hosts.partition(|host| state.is_under_cluster_domain(host));
    match custom.is_empty() {
        false => custom.into_iter().find(|host| !issued.covers(host)),
        true if generated.iter().any(|host| issued.covers(host)) => None,
        true => generated.into_iter().next(),
    }
}

/// Whether a host certainly leads to an environment. One that only a custom wildcard matches does
/// not, because another environment can take it.
#[must_use]
pub fn has_host(state: &State, key: &EnvironmentKey, host: &str) -> bool {
    state.users_of_host(host).contains(key)
        || state
            .host_suffixes(key)
            .iter()
            .any(|it| host.ends_with(&format!(".{it}")))
}
