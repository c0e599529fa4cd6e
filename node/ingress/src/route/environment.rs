//! One revision of an environment's routes, built and validated from its protobuf message. Each
//! change of the environment's routes creates a new revision.
//!
//! The messages call an upstream a `Backend` and an allowlist `Admitted`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fleet_network::Address;
use fleet_proto::internal::backend::Protocol;
use fleet_proto::internal::{
    Admitted, Backend, EnvironmentRoutes, ReleasePool, RouteLimit, ServiceCount,
};
use tokio_util::sync::CancellationToken;

use super::affinity::AffinityCookies;
use super::caches::Caches;
use super::quick_urls::QuickUrls;
use super::rule::Rule;
use super::upstream::{Connections, Upstream, UpstreamId, UpstreamKey, upstream_key};
use super::{EnvironmentKey, InvalidRoutes, canary::Split};
use crate::config::Network;
use crate::limit;
use crate::limit::allowlist::Allowlist;
use crate::limit::env_limits::EnvironmentUsage;
use crate::limit::retry_budget::RetryBudget;
use crate::observe::{ReleaseLabels, RequestStats, StatsRegistry};
use crate::protocol::host;
use crate::shards::{self, Sharded};

const DEFAULT_RESPONSE_TIMEOUT_MS: u32 = 60_000;
const DEFAULT_HOLD_MS: u32 = 2_000;

/// One revision of an environment's routes. Tables share it until the routes change. `C` holds the
/// connections to an upstream.
#[derive(Debug)]
pub(crate) struct Environment<C> {
    pub(crate) key: EnvironmentKey,
    /// In canonical form, so that equivalent routes are equal and have the same digest.
    pub(crate) routes: EnvironmentRoutes,
    /// The runtime state of each of `routes.pools`, followed by that of `routes.balancers`.
    pub(super) pools: Vec<Pool<C>>,
    /// For each of `routes.hosts`, the index of its pool.
    pub(super) host_pools: Vec<usize>,
    pub(super) rules: Vec<Arc<Rule>>,
    pub(crate) caches: Caches,
    /// The version of the route table that introduced this revision.
    pub(super) since_route_version: u64,
    /// Shared by all revisions of the environment.
    pub(crate) retry_budget: Arc<RetryBudget>,
    /// Shared by all revisions of the environment.
    pub(crate) usage: Arc<EnvironmentUsage>,
    /// Shared by all revisions of the environment.
    pub(crate) quick_urls: Arc<QuickUrls>,
    /// A newer table has replaced or removed this revision.
    superseded: AtomicBool,
    /// Cancelled after `superseded` is set.
    superseded_signal: CancellationToken,
    requests_in_flight: Sharded<AtomicU64>,
}

/// The upstreams of one service of one release.
#[derive(Debug)]
pub(super) struct Pool<C> {
    pub(super) upstreams: Vec<Arc<Upstream<C>>>,
    /// `None` without session affinity.
    pub(super) cookies: Option<AffinityCookies>,
    allowlist: Allowlist,
    pub(super) split: Option<Split>,
    /// Counts the requests that the ingress answers itself, for example with an error page.
    pub(super) stats: Arc<RequestStats>,
    unanswered: AtomicU64,
}

/// The upstreams that new routes can reuse, with their connections and counters.
pub(super) type KnownUpstreams<'a, C> = HashMap<UpstreamId, Vec<&'a Arc<Upstream<C>>>>;

impl<C: Connections> Environment<C> {
    /// Validates `routes` and builds a revision for `since_route_version`. It changes nothing that
    /// requests can see, so the caller may discard the result.
    pub(super) fn new(
        key: EnvironmentKey,
        mut routes: EnvironmentRoutes,
        since_route_version: u64,
        previous: Option<&Self>,
        known: &KnownUpstreams<'_, C>,
        registry: &mut StatsRegistry,
    ) -> Result<Self, InvalidRoutes> {
        let allowlists = parse_allowlists(&key, &mut routes)?;
        let mut stats = |release: &str| {
            registry.get_or_create(ReleaseLabels::new(&key.app, &key.environment, release))
        };
        // While a new release is promoted, an upstream is in two pools: that of its release, and
        // one that the old and the new release share. Both pools must use the same `Upstream`.
        let mut created: HashMap<UpstreamKey, Arc<Upstream<C>>> = HashMap::new();
        let mut pools = Vec::with_capacity(routes.pools.len());
        for (pool, allowlist) in all_pools(&routes).zip(allowlists) {
            let mut upstreams = Vec::with_capacity(pool.backends.len());
            let overloaded = previous.and_then(|it| it.overloaded_upstream(&pool.service));
            for backend in &pool.backends {
                let (id, (address, protocol)) =
                    (backend.frontend_id, parse_backend(&key, backend)?);
                let upstream_key = upstream_key(id, protocol, &address);
                let candidates = known.get(&id).into_iter().flatten().copied();
                let existing = candidates
                    .chain(created.get(&upstream_key))
                    .find(|old| old.address == address && old.protocol == protocol);
                upstreams.push(existing.cloned().unwrap_or_else(|| {
                    let stats = stats(release_of(&routes, id));
                    let upstream = Arc::new(Upstream::new(id, address, protocol, stats));
                    overloaded
                        .iter()
                        .for_each(|it| upstream.gate.inherit(&it.gate));
                    created.insert(upstream_key, Arc::clone(&upstream));
                    upstream
                }));
            }
            let ids = upstreams.iter().map(|upstream| upstream.id);
            let sticky = !pool.sticky_key.is_empty();
            // The shared pool of a promotion has an empty `release`. Its error pages count towards
            // the active release.
            let release = match pool.release.is_empty() {
                true => &routes.active_release,
                false => &pool.release,
            };
            pools.push(Pool {
                split: Split::of(&routes, pool),
                cookies: sticky.then(|| AffinityCookies::new(&pool.sticky_key, ids)),
                upstreams,
                allowlist,
                stats: stats(release),
                unanswered: AtomicU64::new(0),
            });
        }
        let host_pools = parse_hosts(&key, &mut routes)?;
        canonicalise(&mut routes, &pools);
        let (retry_budget, usage) = match previous {
            Some(old) => (Arc::clone(&old.retry_budget), Arc::clone(&old.usage)),
            None => (RetryBudget::new().into(), EnvironmentUsage::new().into()),
        };
        Ok(Self {
            rules: parse_rules(&key, &routes)?,
            caches: Caches::new(
                &routes,
                previous.map(|old| (&old.routes, &old.caches)),
                stats,
            ),
            key,
            routes,
            pools,
            host_pools,
            since_route_version,
            retry_budget,
            usage,
            quick_urls: previous
                .map_or_else(|| QuickUrls::new().into(), |it| Arc::clone(&it.quick_urls)),
            superseded: AtomicBool::new(false),
            superseded_signal: CancellationToken::new(),
            requests_in_flight: Sharded::new(),
        })
    }
}

impl<C> Environment<C> {
    fn overloaded_upstream(&self, service: &str) -> Option<&Arc<Upstream<C>>> {
        let pools = self
            .routes
            .pools
            .iter()
            .zip(&self.pools)
            .filter(|(it, _)| it.service == service);
        pools
            .flat_map(|(_, it)| &it.upstreams)
            .find(|it| it.gate.waiting() > 0)
    }

    /// Counts a request or connection that has failed because no upstream of a pool answered.
    pub(crate) fn count_unanswered(&self, pool: usize) {
        self.pools[pool].unanswered.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns those counts, and resets them.
    pub(super) fn take_unanswered(&self) -> impl Iterator<Item = ServiceCount> {
        all_pools(&self.routes)
            .zip(&self.pools)
            .filter_map(|(routes, pool)| {
                let count = pool.unanswered.swap(0, Ordering::Relaxed);
                (count > 0).then(|| ServiceCount {
                    app: self.key.app.clone(),
                    environment: self.key.environment.clone(),
                    service: routes.service.clone(),
                    count,
                })
            })
    }

    /// Returns whether a client with this address may reach a pool.
    pub(crate) fn allows(&self, pool: usize, client: IpAddr) -> bool {
        self.pools[pool].allowlist.allows(client)
    }

    /// Returns how long an upstream of `pool` may take to send the response head.
    pub(super) fn response_timeout(&self, pool: usize) -> Duration {
        let settings = self.routes.settings.unwrap_or_default();
        let default = nonzero_or(settings.response_timeout_ms, DEFAULT_RESPONSE_TIMEOUT_MS);
        millis(nonzero_or(
            self.routes.pools[pool].response_timeout_ms,
            default,
        ))
    }

    /// Returns how long a request waits for a new table when no upstream is available.
    pub(crate) fn hold_timeout(&self) -> Duration {
        let settings = self.routes.settings.unwrap_or_default();
        millis(nonzero_or(settings.hold_ms, DEFAULT_HOLD_MS))
    }

    /// The same for a pool, which may have to wake up.
    pub(super) fn hold_timeout_of(&self, pool: usize) -> Duration {
        self.hold_timeout().max(millis(
            self.routes.pools.get(pool).map_or(0, |it| it.hold_ms),
        ))
    }

    /// Returns how long a tunnel to `pool` stays open after its host or port is routed elsewhere.
    pub(super) fn drain_timeout(&self, pool: usize) -> Duration {
        let pool = all_pools(&self.routes).nth(pool);
        pool.and_then(|pool| pool.drain_ms)
            .map_or(limit::DRAIN_TIMEOUT, millis)
    }

    /// Counts a request as in flight in the calling thread's counter, and returns that counter's
    /// index. Pass it to `end_request`, so that the same counter is decremented. Each request then
    /// stays visible in one counter, so `is_idle` can read the counters one by one without missing
    /// it.
    pub(super) fn start_request(&self) -> usize {
        let shard = shards::current_shard();
        self.requests_in_flight
            .at(shard)
            .fetch_add(1, Ordering::SeqCst);
        shard
    }

    /// Returns true if this was the last request of a superseded revision.
    pub(super) fn end_request(&self, shard: usize) -> bool {
        let last = self
            .requests_in_flight
            .at(shard)
            .fetch_sub(1, Ordering::SeqCst)
            == 1;
        last && self.superseded.load(Ordering::SeqCst) && self.is_idle()
    }

    pub(super) fn is_idle(&self) -> bool {
        let mut shards = self.requests_in_flight.iter();
        shards.all(|requests_in_flight| requests_in_flight.load(Ordering::SeqCst) == 0)
    }

    /// Marks this revision as replaced or removed.
    pub(super) fn supersede(&self) {
        self.superseded.store(true, Ordering::SeqCst);
        self.superseded_signal.cancel();
    }

    /// Waits until this revision is superseded.
    pub(crate) async fn wait_until_superseded(&self) {
        self.superseded_signal.cancelled().await;
    }
}

/// Returns the pools of hosts, and then those of balancers.
fn all_pools(routes: &EnvironmentRoutes) -> impl Iterator<Item = &ReleasePool> {
    let balancer_pools = routes.balancers.iter().flat_map(|route| &route.pool);
    routes.pools.iter().chain(balancer_pools)
}

/// Like [`all_pools`], and gives an empty pool to each balancer that has none.
fn all_pools_mut(routes: &mut EnvironmentRoutes) -> impl Iterator<Item = &mut ReleasePool> {
    let balancers = routes.balancers.iter_mut();
    let balancer_pools = balancers.map(|route| route.pool.get_or_insert_default());
    routes.pools.iter_mut().chain(balancer_pools)
}

fn parse_backend(
    key: &EnvironmentKey,
    backend: &Backend,
) -> Result<(Address, Protocol), InvalidRoutes> {
    let id = backend.frontend_id;
    let Ok(protocol) = Protocol::try_from(backend.protocol) else {
        return Err(InvalidRoutes::Protocol(key.clone(), id));
    };
    let Ok(address) = backend.address.parse::<Address>() else {
        return Err(InvalidRoutes::Address(
            key.clone(),
            id,
            backend.address.clone(),
        ));
    };
    Ok((address.on(backend.node_id, id), protocol))
}

/// Returns the allowlist of each pool, and rewrites the networks in canonical form.
fn parse_allowlists(
    key: &EnvironmentKey,
    routes: &mut EnvironmentRoutes,
) -> Result<Vec<Allowlist>, InvalidRoutes> {
    let parse_network = |text: &mut String| {
        let invalid = |_| InvalidRoutes::Network(key.clone(), text.clone());
        let network: Network = text.parse().map_err(invalid)?;
        *text = network.to_string();
        Ok(network)
    };
    let parse = |list: &mut Admitted| -> Result<Vec<Network>, InvalidRoutes> {
        list.networks.iter_mut().map(parse_network).collect()
    };
    let common = routes.admitted.as_mut().map(parse).transpose()?;
    let allowlists = all_pools_mut(routes).map(|pool| {
        let pool_lists: Result<Vec<_>, _> = pool.admitted.iter_mut().map(parse).collect();
        pool_lists.map(|pool_lists| Allowlist::new(common.iter().chain(&pool_lists)))
    });
    allowlists.collect()
}

/// Returns the pool index of each host, and rewrites the hosts in canonical form.
fn parse_hosts(
    key: &EnvironmentKey,
    routes: &mut EnvironmentRoutes,
) -> Result<Vec<usize>, InvalidRoutes> {
    let names = routes
        .pools
        .iter()
        .map(|pool| (&pool.release, &pool.service));
    let index: HashMap<_, usize> = names.zip(0..).collect();
    let mut pools = Vec::with_capacity(routes.hosts.len());
    for route in &mut routes.hosts {
        let Some(pattern) = host::normalise_pattern(&route.host) else {
            return Err(InvalidRoutes::Host(key.clone(), route.host.clone()));
        };
        let Some(&pool) = index.get(&(&route.release, &route.service)) else {
            return Err(InvalidRoutes::UnknownPool(key.clone(), route.host.clone()));
        };
        route.host = pattern;
        pools.push(pool);
    }
    Ok(pools)
}

/// Rewrites addresses, settings and limits in canonical form: default values are 0 or absent.
fn canonicalise<C>(routes: &mut EnvironmentRoutes, pools: &[Pool<C>]) {
    let backends = all_pools_mut(routes).flat_map(|pool| &mut pool.backends);
    for (backend, upstream) in backends.zip(pools.iter().flat_map(|pool| &pool.upstreams)) {
        backend.address = upstream.address.to_string();
    }
    for pool in &mut routes.pools {
        // Copied, because the decoded key would keep the whole receive buffer alive.
        pool.sticky_key = pool.sticky_key.to_vec().into();
    }
    if let Some(sign_in) = &mut routes.sign_in {
        sign_in.key = sign_in.key.to_vec().into();
    }
    let settings = routes.settings.get_or_insert_default();
    if settings.response_timeout_ms == DEFAULT_RESPONSE_TIMEOUT_MS {
        settings.response_timeout_ms = 0;
    }
    if settings.hold_ms == DEFAULT_HOLD_MS {
        settings.hold_ms = 0;
    }
    for limit in [&mut routes.requests, &mut routes.address_requests] {
        if let Some(RouteLimit {
            per_second: 0,
            burst,
            ..
        }) = limit
        {
            *burst = 0;
        }
        limit.take_if(|limit| *limit == RouteLimit::default());
    }
}

/// Returns the release of an upstream, or "" if it is only in the shared pool of a promotion.
fn release_of(routes: &EnvironmentRoutes, id: UpstreamId) -> &str {
    let mut pools = routes.pools.iter().filter(|pool| !pool.release.is_empty());
    let pool = pools.find(|pool| {
        pool.backends
            .iter()
            .any(|backend| backend.frontend_id == id)
    });
    pool.map_or("", |pool| &pool.release)
}

fn nonzero_or(value: u32, default: u32) -> u32 {
    if value == 0 { default } else { value }
}

fn millis(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

fn parse_rules(
    key: &EnvironmentKey,
    routes: &EnvironmentRoutes,
) -> Result<Vec<Arc<Rule>>, InvalidRoutes> {
    let rules = routes.domains.iter().map(|domain| {
        let pool = routes
            .pools
            .iter()
            .position(|it| it.release == domain.release && it.service == domain.service);
        let pool =
            pool.ok_or_else(|| InvalidRoutes::UnknownPool(key.clone(), domain.host.clone()))?;
        Rule::new(domain, pool)
            .map(Arc::new)
            .ok_or_else(|| InvalidRoutes::Host(key.clone(), domain.host.clone()))
    });
    rules.collect()
}
