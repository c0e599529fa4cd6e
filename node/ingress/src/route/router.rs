//! Holds the current route table, replaces it, and tracks the requests that still use older ones.
//!
//! # Why a report never misses a request
//!
//! The control plane stops an upstream that has left the table (a withdrawn upstream) when a status
//! report shows that the new table is applied and the upstream has no requests. Every request that
//! was routed by an older table must therefore be visible in the counters that this report reads.
//! Routing and replacement run concurrently without a lock, so each writes before it reads what the
//! other writes. The epoch is the number of tables that this process has installed.
//!
//! ```text
//! request                                   replacement
//! 1. load the table                         a. store the new table
//! 2. select an upstream, increment          b. store its epoch
//! 3. load the epoch; if it is newer than    c. read the counters, report
//!    the table, decrement and start over
//! ```
//!
//! Steps 2, 3, b and c are sequentially consistent, so all threads see them in the same order. If
//! 2 comes before c, the report counts the request. Otherwise b comes before 3, so the request
//! sees the new epoch and starts over with a table that is at least as new. A request that has
//! passed 3 stays counted until its response is sent or dropped. An increment that is undone in 3
//! can show an upstream as busy in one report, which only delays stopping it.
//!
//! The same argument applies to the requests that still use replaced routes (`outdated` in a
//! report). They are counted per revision.

mod metrics;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use arc_swap::ArcSwap;
use fleet_proto::internal as wire;
use tokio::sync::{Notify, watch};

use super::certificates::Certificates;
use super::environment::{Environment, KnownUpstreams};
use super::request_guard::{PortRequest, RouteRequest, Selection};
use super::table::Table;
use super::upstream::{Connections, Upstream, UpstreamId, UpstreamKey, upstream_key};
use super::{EnvironmentKey, InvalidRoutes};
use crate::lock;
use crate::observe::StatsRegistry;

/// `C` is the connection pool of an upstream.
#[derive(Debug)]
pub(crate) struct Router<C> {
    pub(crate) current: ArcSwap<Table<C>>,
    /// The number of tables that this process has installed.
    epoch: AtomicU64,
    /// Wakes requests that wait for a new table.
    changed: watch::Sender<u64>,
    /// Wakes the task that opens the TCP and UDP ports after each replacement. That task does not
    /// subscribe to `changed`, because the metrics count each subscriber as a waiting request.
    installed: Notify,
    /// Notified when the last request ends on an upstream or revision that has left the table, when
    /// a canary fails, and when a request begins to wait.
    report_due: Arc<Notify>,
    state: Mutex<State<C>>,
}

type Environments<C> = BTreeMap<EnvironmentKey, Arc<Environment<C>>>;
type Upstreams<C> = HashMap<UpstreamKey, Arc<Upstream<C>>>;

/// The state that updates and reports use. Routing a request does not need it.
#[derive(Debug, Default)]
struct State<C> {
    /// The route version of the current table: the control plane's number for it, called
    /// `generation` in messages. Unlike the epoch, it is the same on all ingresses.
    version: u64,
    /// When the current table was applied. `None` before the first one.
    applied_at: Option<Instant>,
    environments: Environments<C>,
    upstreams: Upstreams<C>,
    /// Upstreams that left the table but have requests in flight or unreported counters.
    withdrawn: Vec<Arc<Upstream<C>>>,
    /// Replaced revisions that may have requests in flight.
    superseded: Vec<Arc<Environment<C>>>,
    registry: StatsRegistry,
}

/// What a long-lived connection is routed by.
#[derive(Debug)]
pub(crate) enum Destination {
    /// A normalised host, and a path.
    Host(String, String),
    /// A public TCP or UDP port, and the client that uses it.
    Port(wire::ListenPort, IpAddr),
}

/// How a host or port is routed at one moment.
#[derive(Debug)]
pub(crate) struct Resolution<C> {
    /// Whether the host or port is routed to the given upstream. For a port, the client must also
    /// be allowed.
    pub(crate) includes_upstream: bool,
    /// `None` if no environment has the host or port.
    pub(crate) revision: Option<Arc<Environment<C>>>,
    /// False for a wildcard match, which any other environment can override.
    pub(crate) exact_match: bool,
}

impl<C: Connections> Router<C> {
    pub(crate) fn new() -> Self {
        let tls = Certificates::new(wire::ServedTls::default());
        Self {
            current: ArcSwap::from_pointee(Table::new(0, [], Arc::new(tls))),
            epoch: AtomicU64::new(0),
            changed: watch::Sender::new(0),
            installed: Notify::new(),
            report_due: Arc::new(Notify::new()),
            state: Mutex::default(),
        }
    }

    /// Replaces all routes. After an error, the current table stays in use.
    pub(crate) fn apply(&self, table: wire::RouteTable) -> Result<(), InvalidRoutes> {
        let tls = Arc::new(Certificates::new(table.tls.unwrap_or_default()));
        let mut state = self.state();
        let environments = state.build(table.environments, table.generation)?;
        self.install(state, table.generation, environments, tls)
    }

    /// Applies a change to the current table. After an error, the current table stays in use.
    pub(crate) fn apply_delta(&self, delta: wire::RouteDelta) -> Result<(), InvalidRoutes> {
        let mut tls = Arc::clone(&self.current.load().tls);
        if let Some(change) = delta.tls {
            tls = Arc::new(tls.with_change(change));
        }
        let mut state = self.state();
        let (base, applied) = (delta.base_generation, state.version);
        if base != applied {
            return Err(InvalidRoutes::WrongBase { base, applied });
        }
        let mut environments = state.environments.clone();
        for wire::EnvironmentName { app, environment } in delta.remove {
            environments.remove(&EnvironmentKey { app, environment });
        }
        environments.extend(state.build(delta.upsert, delta.generation)?);
        self.install(state, delta.generation, environments, tls)
    }

    fn install(
        &self,
        mut state: MutexGuard<'_, State<C>>,
        version: u64,
        environments: Environments<C>,
        tls: Arc<Certificates>,
    ) -> Result<(), InvalidRoutes> {
        let upstreams = index_upstreams(&environments)?;
        for upstream in upstreams.values() {
            upstream.set_withdrawn(false);
        }
        let epoch = self.epoch.load(Ordering::SeqCst) + 1;
        // An environment without an active release does not own the domains of its maintenance page.
        let mut ordered: Vec<_> = environments.values().collect();
        ordered.sort_by_key(|e| e.routes.maintenance && e.routes.active_release.is_empty());
        let table = Table::new(epoch, ordered, tls);
        self.current.store(Arc::new(table));
        self.epoch.store(epoch, Ordering::SeqCst);
        // Mark the old routes as replaced only now, when no new request can use them.
        state.replace(environments, upstreams);
        state.version = version;
        state.applied_at = Some(Instant::now());
        state.registry.sweep();
        drop(state);
        self.changed.send_replace(epoch);
        self.installed.notify_one();
        Ok(())
    }

    /// Returns the current table in the canonical form that is stored and hashed, if there is one.
    pub(crate) fn to_message(&self) -> Option<wire::RouteTable> {
        let state = self.state();
        let environments = state.environments.values();
        state.applied_at.map(|_| wire::RouteTable {
            generation: state.version,
            environments: environments
                .map(|environment| environment.routes.clone())
                .collect(),
            tls: Some(self.current.load().tls.to_message()),
        })
    }

    /// Selects an upstream for a request, and counts the request as in flight there.
    pub(crate) fn acquire(&self, request: &RouteRequest<'_>) -> Selection<C> {
        self.select(|table| Selection::new(table, request, &self.report_due))
    }

    /// Like [`Router::acquire`], for a connection to a public TCP or UDP port.
    pub(crate) fn acquire_port(&self, request: &PortRequest<'_>) -> Selection<C> {
        self.select(|table| Selection::for_port(table, request, &self.report_due))
    }

    fn select(&self, select: impl Fn(&Table<C>) -> Selection<C>) -> Selection<C> {
        loop {
            let table = self.current.load();
            let selection = select(&table);
            if let Selection::Upstream(guard) = &selection
                && self.epoch.load(Ordering::SeqCst) > table.epoch
            {
                tracing::trace!(
                    frontend = guard.upstream.id,
                    "table replaced during selection"
                );
                continue;
            }
            return selection;
        }
    }

    /// Returns how `destination` is routed now, and whether it can reach the upstream `id`.
    pub(crate) fn resolve(&self, destination: &Destination, id: UpstreamId) -> Resolution<C> {
        let table = self.current.load();
        let (route, is_client_allowed, exact_match) = match destination {
            Destination::Host(host, path) => (table.find(host, path), true, table.has_exact(host)),
            Destination::Port(port, client) => {
                let route = table.ports.get(port);
                let is_client_allowed = route.is_some_and(|route| route.admits(*client));
                (route, is_client_allowed, true)
            }
        };
        let includes_upstream = route.filter(|_| is_client_allowed).is_some_and(|route| {
            let pool = &route.environment.pools[route.pool];
            pool.upstreams.iter().any(|upstream| upstream.id == id)
        });
        Resolution {
            includes_upstream,
            revision: route.map(|route| Arc::clone(&route.environment)),
            exact_match,
        }
    }

    /// Waits until a table has been installed since the last call returned. For one task only.
    pub(crate) async fn installed(&self) {
        self.installed.notified().await;
    }

    /// Returns whether a table has been applied. Until then, a failed lookup does not mean that the
    /// host is unknown.
    pub(crate) fn has_table(&self) -> bool {
        self.state().applied_at.is_some()
    }

    /// Subscribes to table replacements after this call.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Counts a request as waiting for an upstream, unless too many are.
    pub(crate) fn hold(
        &self,
        environment: &Environment<C>,
    ) -> Option<tokio::sync::OwnedSemaphorePermit> {
        let is_first = environment.usage.held() == 0;
        let permit = environment.usage.hold();
        // The environment may be asleep.
        if is_first {
            self.report_due.notify_one();
        }
        permit
    }

    /// Waits until the leader should get a report before the next heartbeat.
    pub(crate) async fn report_due(&self) {
        self.report_due.notified().await;
    }

    /// Returns the routing fields of a status report, and resets the traffic counters (`load`).
    pub(crate) fn take_status(&self, now_ms: u64) -> wire::IngressStatus {
        let mut state = self.state();
        let mut status = state.in_flight();
        let loads = state
            .all_upstreams()
            .filter_map(|upstream| upstream.take_load(now_ms));
        status.load.extend(loads);
        status.load.sort_unstable_by_key(|load| load.frontend_id);
        let revisions = state.environments.values().chain(&state.superseded);
        status
            .unanswered
            .extend(revisions.flat_map(|it| it.take_unanswered()));
        let hits = state
            .environments
            .values()
            .flat_map(|it| it.caches.take_hits(&it.routes));
        status.cache_hits.extend(hits);
        // A request records its outcome before it ends. So if a withdrawn upstream was idle above,
        // its final counters have just been taken.
        let is_busy = |id| status.busy.binary_search(&id).is_ok();
        state.withdrawn.retain(|upstream| is_busy(upstream.id));
        state.superseded.retain(|revision| !revision.is_idle());
        status
    }

    /// Like `take_status`, but without `load`, and resets nothing.
    pub(crate) fn in_flight(&self) -> wire::IngressStatus {
        self.state().in_flight()
    }

    /// Whether each pool that has upstreams has one that `is_reachable`.
    pub(crate) fn serves_all(
        &self,
        is_reachable: impl Fn(&fleet_network::Address) -> bool,
    ) -> bool {
        let state = self.state();
        let mut pools = state.environments.values().flat_map(|it| &it.pools);
        pools.all(|it| {
            it.upstreams.is_empty() || it.upstreams.iter().any(|it| is_reachable(&it.address))
        })
    }

    /// Returns all upstreams that may have open connections.
    pub(crate) fn upstreams(&self) -> Vec<Arc<Upstream<C>>> {
        self.state().all_upstreams().cloned().collect()
    }

    fn state(&self) -> MutexGuard<'_, State<C>> {
        lock(&self.state)
    }
}

impl<C: Connections> State<C> {
    fn all_upstreams(&self) -> impl Iterator<Item = &Arc<Upstream<C>>> {
        self.upstreams.values().chain(&self.withdrawn)
    }

    /// Builds environments from their messages. An unchanged one keeps its current revision.
    fn build(
        &mut self,
        messages: Vec<wire::EnvironmentRoutes>,
        version: u64,
    ) -> Result<Environments<C>, InvalidRoutes> {
        let mut known = KnownUpstreams::new();
        for upstream in self.upstreams.values().chain(&self.withdrawn) {
            known.entry(upstream.id).or_default().push(upstream);
        }
        let mut environments = BTreeMap::new();
        for routes in messages {
            let key = EnvironmentKey {
                app: routes.app.clone(),
                environment: routes.environment.clone(),
            };
            if environments.contains_key(&key) {
                return Err(InvalidRoutes::DuplicateEnvironment(key));
            }
            let old = self.environments.get(&key);
            let (previous, registry) = (old.map(Arc::as_ref), &mut self.registry);
            let new = Environment::new(key.clone(), routes, version, previous, &known, registry)?;
            let unchanged = old.filter(|old| old.routes == new.routes).cloned();
            environments.insert(key, unchanged.unwrap_or_else(|| Arc::new(new)));
        }
        Ok(environments)
    }

    /// Stores the contents of the new table. Marks the upstreams and revisions that it no longer
    /// contains, so that the end of their last request triggers a report.
    fn replace(&mut self, environments: Environments<C>, upstreams: Upstreams<C>) {
        let is_routed = |old: &Arc<Upstream<C>>| {
            upstreams
                .get(&upstream_key(old.id, old.protocol, &old.address))
                .is_some_and(|new| Arc::ptr_eq(old, new))
        };
        self.withdrawn.retain(|old| !is_routed(old));
        for old in self.upstreams.values().filter(|old| !is_routed(old)) {
            old.set_withdrawn(true);
            self.withdrawn.push(Arc::clone(old));
        }
        for (key, old) in &self.environments {
            if !environments
                .get(key)
                .is_some_and(|new| Arc::ptr_eq(old, new))
            {
                old.caches
                    .hand_over(environments.get(key).map(|new| (&new.routes, &new.caches)));
                old.supersede();
                self.superseded.push(Arc::clone(old));
            }
        }
        self.superseded.retain(|revision| !revision.is_idle());
        (self.environments, self.upstreams) = (environments, upstreams);
    }

    /// Returns the route version, the upstreams that have requests in flight (`busy`), and the
    /// replaced revisions that still have some (`outdated`).
    fn in_flight(&self) -> wire::IngressStatus {
        let busy = self
            .all_upstreams()
            .filter(|upstream| upstream.in_flight() > 0);
        let mut busy: Vec<_> = busy.map(|upstream| upstream.id).collect();
        busy.sort_unstable();
        busy.dedup();
        let mut oldest = BTreeMap::new();
        for revision in self.superseded.iter().filter(|old| !old.is_idle()) {
            let since = oldest
                .entry(&revision.key)
                .or_insert(revision.since_route_version);
            *since = revision.since_route_version.min(*since);
        }
        let outdated = oldest.into_iter().map(|(key, since)| wire::OldestRoutes {
            app: key.app.clone(),
            environment: key.environment.clone(),
            oldest_generation: since,
        });
        wire::IngressStatus {
            applied_generation: self.version,
            busy,
            outdated: outdated.collect(),
            holding: self
                .environments
                .values()
                .filter(|it| it.usage.held() > 0)
                .map(|it| wire::EnvironmentName {
                    app: it.key.app.clone(),
                    environment: it.key.environment.clone(),
                })
                .collect(),
            ..wire::IngressStatus::default()
        }
    }
}

/// Indexes upstreams by key. An upstream may be in several pools (groups of upstreams that serve a
/// host or port) of one environment, as it is while two releases share the traffic, but only once
/// in each and always with the same address and protocol.
fn index_upstreams<C>(environments: &Environments<C>) -> Result<Upstreams<C>, InvalidRoutes> {
    let mut owners = HashMap::new();
    for (key, environment) in environments {
        for pool in &environment.pools {
            let mut members = HashSet::new();
            for upstream in &pool.upstreams {
                let upstream_key = upstream_key(upstream.id, upstream.protocol, &upstream.address);
                let (owner, first) = *owners.entry(upstream_key).or_insert((key, upstream));
                if owner != key || !Arc::ptr_eq(first, upstream) || !members.insert(upstream.id) {
                    return Err(InvalidRoutes::DuplicateUpstream(upstream.id));
                }
            }
        }
    }
    let upstreams = owners
        .into_iter()
        .map(|(id, (_, upstream))| (id, Arc::clone(upstream)));
    Ok(upstreams.collect())
}

#[cfg(test)]
mod tests;
