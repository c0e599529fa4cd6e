//! Selects an upstream for a request, and counts the request as in flight there.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use fleet_proto::internal::ListenPort;
use http::header::{COOKIE, SET_COOKIE};
use http::{HeaderMap, HeaderValue};
use tokio::sync::Notify;

use super::environment::{Environment, Pool};
use super::load_balancing::{self, Availability};
use super::outlier::Outlier;
use super::table::{Route, Table};
use super::upstream::{Connections, Upstream, UpstreamId};
use crate::cache::store::Store;

/// The inputs of the selection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RouteRequest<'a> {
    /// The normalised host.
    pub(crate) host: &'a str,
    pub(crate) path: &'a str,
    pub(crate) client: IpAddr,
    /// For the affinity cookie.
    pub(crate) headers: &'a HeaderMap,
    /// The upstreams where this request has already failed.
    pub(crate) tried: &'a [UpstreamId],
    /// A random number for load balancing.
    pub(crate) entropy: u64,
    pub(crate) now_ms: u64,
}

/// The inputs of the selection for a connection or UDP flow of a balancer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PortRequest<'a> {
    pub(crate) port: ListenPort,
    pub(crate) client: IpAddr,
    /// The upstreams that did not accept the connection.
    pub(crate) tried: &'a [UpstreamId],
    /// A random number for load balancing.
    pub(crate) entropy: u64,
    pub(crate) now_ms: u64,
}

/// The result of routing a request.
#[derive(Debug)]
pub(crate) enum Selection<C: Connections> {
    /// No environment has this host or port.
    UnknownHost,
    /// The client is not in the allowlist.
    Forbidden,
    /// The environment is in maintenance mode.
    Maintenance,
    /// The pool is empty, or the request has failed at all its upstreams. The request may wait up
    /// to `hold` for a new route table.
    NoUpstream {
        hold: Duration,
    },
    Upstream(RequestGuard<C>),
}

/// Counts a request as in flight at an upstream, and at the version of the environment's routes
/// that selected it. It is dropped after the last byte of the response, or when the request is
/// cancelled.
#[derive(Debug)]
pub(crate) struct RequestGuard<C: Connections> {
    pub(crate) upstream: Arc<Upstream<C>>,
    pub(crate) environment: Arc<Environment<C>>,
    pool: usize,
    /// The upstream's index in the pool.
    index: usize,
    pub(crate) chosen_by_cookie: bool,
    /// The number that the client has just drawn in a canary.
    drawn: Option<u8>,
    /// A WebSocket or an event stream.
    long_lived: bool,
    /// The environment's count of requests is split into several counters. This is the index of the
    /// one that this request has incremented.
    shard: usize,
    /// Notified when the last request ends at an upstream or route version that has left the table.
    report_due: Arc<Notify>,
}

impl<C: Connections> Selection<C> {
    /// Looks up the host and selects an upstream. The caller must then check that the table is
    /// still current, and drop the guard otherwise (see `router`).
    pub(crate) fn new(
        table: &Table<C>,
        request: &RouteRequest<'_>,
        report_due: &Arc<Notify>,
    ) -> Self {
        let Some(target) = table.find(request.host, request.path) else {
            return Self::UnknownHost;
        };
        let mut drawn = None;
        let mut selection = Self::in_pool(target, request.client, report_due, |pool| {
            let Some(split) = &pool.split else {
                return choose(pool, request, |_| true);
            };
            let number = split
                .number_of(request.headers)
                .unwrap_or_else(|| *drawn.insert((request.entropy % 100) as u8));
            // The other release is better than an error.
            choose(pool, request, |index| {
                split.serves(index, number) && !pool.upstreams[index].is_ejected(request.now_ms)
            })
            .or_else(|| choose(pool, request, |_| true))
        });
        if let Self::Upstream(guard) = &mut selection {
            guard.drawn = drawn;
        }
        selection
    }

    /// Like [`Selection::new`], for the port of a balancer.
    pub(crate) fn for_port(
        table: &Table<C>,
        request: &PortRequest<'_>,
        report_due: &Arc<Notify>,
    ) -> Self {
        let Some(target) = table.ports.get(&request.port) else {
            return Self::UnknownHost;
        };
        Self::in_pool(target, request.client, report_due, |pool| {
            let upstreams = &pool.upstreams;
            let candidate =
                |index: usize| upstreams[index].candidate(request.tried, request.now_ms);
            let chosen = load_balancing::choose(upstreams.len(), candidate, request.entropy);
            Some((chosen?, false))
        })
    }

    /// `choose` returns the index of an upstream, and whether a cookie selected it.
    fn in_pool(
        target: &Route<C>,
        client: IpAddr,
        report_due: &Arc<Notify>,
        choose: impl FnOnce(&Pool<C>) -> Option<(usize, bool)>,
    ) -> Self {
        let environment = &target.environment;
        if !environment.allows(target.pool, client) {
            return Self::Forbidden;
        }
        if environment.routes.maintenance {
            return Self::Maintenance;
        }
        match choose(&environment.pools[target.pool]) {
            Some((index, by_cookie)) => {
                let position = (target.pool, index);
                Self::Upstream(RequestGuard::new(
                    environment,
                    position,
                    by_cookie,
                    report_due,
                ))
            }
            None => Self::NoUpstream {
                hold: environment.hold_timeout_of(target.pool),
            },
        }
    }
}

/// Returns one of the `eligible` upstreams, and whether a cookie selected it.
fn choose<C: Connections>(
    pool: &Pool<C>,
    request: &RouteRequest<'_>,
    eligible: impl Fn(usize) -> bool,
) -> Option<(usize, bool)> {
    let candidate = |index: usize| {
        let mut candidate = pool.upstreams[index].candidate(request.tried, request.now_ms);
        if !eligible(index) {
            candidate.availability = Availability::Tried;
        }
        candidate
    };
    // Affinity applies only while the upstream is available, because another upstream is better
    // than an error.
    let sticky = pool
        .cookies
        .as_ref()
        .and_then(|cookies| cookies.find(request.headers.get(COOKIE)?))
        .filter(|index| candidate(*index).availability == Availability::Available);
    let chosen =
        sticky.or_else(|| load_balancing::choose(pool.upstreams.len(), candidate, request.entropy));
    Some((chosen?, sticky.is_some()))
}

impl<C: Connections> RequestGuard<C> {
    fn new(
        environment: &Arc<Environment<C>>,
        (pool, index): (usize, usize),
        chosen_by_cookie: bool,
        report_due: &Arc<Notify>,
    ) -> Self {
        let upstream = &environment.pools[pool].upstreams[index];
        upstream.start_request();
        let shard = environment.start_request();
        Self {
            upstream: Arc::clone(upstream),
            environment: Arc::clone(environment),
            pool,
            index,
            chosen_by_cookie,
            long_lived: false,
            drawn: None,
            shard,
            report_due: Arc::clone(report_due),
        }
    }

    pub(crate) fn hold_timeout(&self) -> Duration {
        self.environment.hold_timeout_of(self.pool)
    }

    /// Call this after the failure has been counted.
    pub(crate) fn report_failure(&self) {
        if self.environment.pools[self.pool]
            .split
            .as_ref()
            .is_some_and(|it| it.count_failure(self.index))
        {
            self.report_due.notify_one();
        }
    }

    /// Compares a failed request with those of the other upstreams of the release.
    pub(crate) fn blame(&self, now_ms: u64) {
        if (self.upstream.outlier).record_failure(self.others(now_ms), now_ms) {
            self.report_ejection();
        }
    }

    /// Counts a request that the upstream has ignored.
    pub(crate) fn blame_for_ignoring(&self, sent_ms: u64, now_ms: u64) {
        // It counts twice, because it has cost a visitor much more than an error.
        (0..2).for_each(|_| self.blame(now_ms));
        if (self.upstream.outlier).record_ignored(self.others(now_ms), sent_ms, now_ms) {
            self.report_ejection();
        }
    }

    pub(crate) fn count_unanswered(&self) {
        self.environment.count_unanswered(self.pool);
    }

    fn others(&self, now_ms: u64) -> impl Iterator<Item = Option<&Outlier>> + Clone {
        let own = &self.upstream;
        let others = self.environment.pools[self.pool]
            .upstreams
            .iter()
            .filter(|it| it.id != own.id && Arc::ptr_eq(&it.stats, &own.stats))
            // The pool is as old as the request. What has left it since takes none of the load.
            .filter(|it| !it.is_withdrawn());
        others.map(move |it| {
            (it.gate.waiting() == 0 && !it.is_ejected(now_ms)).then_some(&it.outlier)
        })
    }

    fn report_ejection(&self) {
        self.upstream.stats.count_ejection();
        tracing::warn!(
            frontend = self.upstream.id,
            "ejected a frontend that fails while others work"
        );
    }

    /// Returns the `Set-Cookie` value that keeps a new client on its release during a canary.
    pub(crate) fn canary_cookie(&self, secure: bool) -> Option<HeaderValue> {
        self.environment.pools[self.pool]
            .split
            .as_ref()?
            .cookie(self.drawn?, secure)
    }

    /// Adds the cookies for affinity and for a canary, if the client needs them.
    pub(crate) fn set_cookies(&self, headers: &mut HeaderMap, secure: bool) {
        for cookie in self
            .cookie(secure)
            .into_iter()
            .chain(self.canary_cookie(secure))
        {
            headers.append(SET_COOKIE, cookie);
        }
    }

    /// Returns the cache of the upstream's release and service.
    pub(crate) fn cache(&self) -> Option<&Arc<Store>> {
        self.environment.caches.by_upstream.get(&self.upstream.id)
    }

    /// Returns the other upstreams of the pool that are neither in `tried` nor ejected.
    pub(crate) fn alternatives(
        &self,
        tried: &[UpstreamId],
        now_ms: u64,
    ) -> impl Iterator<Item = UpstreamId> {
        self.environment.pools[self.pool]
            .upstreams
            .iter()
            .filter(move |it| !it.is_ejected(now_ms))
            .map(|it| it.id)
            .filter(|id| *id != self.upstream.id && !tried.contains(id))
    }

    /// Returns the name of the requested service.
    pub(crate) fn service(&self) -> &str {
        &self.environment.routes.pools[self.pool].service
    }

    /// Returns how long the upstream may take to send the response head.
    pub(crate) fn response_timeout(&self) -> Duration {
        self.environment.response_timeout(self.pool)
    }

    /// Returns how long a tunnel stays open after its host or port is routed elsewhere.
    pub(crate) fn drain_timeout(&self) -> Duration {
        self.environment.drain_timeout(self.pool)
    }

    /// Marks the response as long-lived and mostly idle. It stays in flight at the upstream, but
    /// load balancing no longer counts it as load.
    pub(crate) fn mark_long_lived(&mut self) {
        if !std::mem::replace(&mut self.long_lived, true) {
            self.upstream.mark_long_lived();
        }
    }

    /// Returns the `Set-Cookie` value for session affinity, unless affinity is off or the client
    /// already has this cookie.
    pub(crate) fn cookie(&self, secure: bool) -> Option<HeaderValue> {
        let cookies = self.environment.pools[self.pool].cookies.as_ref()?;
        (!self.chosen_by_cookie).then(|| cookies.set_cookie_header(self.index, secure))?
    }
}

impl<C: Connections> Drop for RequestGuard<C> {
    fn drop(&mut self) {
        if self.long_lived {
            self.upstream.end_long_lived();
        }
        let upstream_idle = self.upstream.end_request();
        let routes_idle = self.environment.end_request(self.shard);
        if upstream_idle || routes_idle {
            self.report_due.notify_one();
        }
    }
}
