//! A request's hold on the frontend and the routes that were chosen for it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::COOKIE;
use http::{HeaderMap, HeaderValue};
use tokio::sync::Notify;

use super::balancer::{self, Availability};
use super::environment::Environment;
use super::table::Table;
use super::upstream::{Connections, Upstream, UpstreamId};

/// What a frontend is chosen by.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RouteRequest<'a> {
    /// As the table spells it.
    pub(crate) host: &'a str,
    pub(crate) client: IpAddr,
    /// Those of the request: a cookie may name a frontend.
    pub(crate) headers: &'a HeaderMap,
    /// Frontends where this request failed already.
    pub(crate) tried: &'a [UpstreamId],
    pub(crate) entropy: u64,
    pub(crate) now_ms: u64,
}

/// What the table says about a request.
#[derive(Debug)]
pub(crate) enum Selection<C: Connections> {
    /// No environment has this host.
    UnknownHost,
    /// The client is not let in.
    Forbidden,
    /// The environment is closed for maintenance.
    Maintenance,
    /// The pool has nobody, or the request failed at everybody.
    NoUpstream { hold: Duration },
    /// Counted in at a frontend.
    Upstream(RequestGuard<C>),
}

/// Counts a request in at a frontend and at the version of the routes that chose it, until it is
/// dropped: after the last byte of the response, or when the request is given up.
#[derive(Debug)]
pub(crate) struct RequestGuard<C: Connections> {
    pub(crate) upstream: Arc<Upstream<C>>,
    pub(crate) environment: Arc<Environment<C>>,
    pool: usize,
    /// In the pool.
    index: usize,
    /// The client named this frontend by its cookie.
    chosen_by_cookie: bool,
    /// It has no end of its own.
    long_lived: bool,
    shard: usize,
    drained: Arc<Notify>,
}

impl<C: Connections> Selection<C> {
    /// Looks up, chooses, counts in. The caller checks afterwards that the table was not replaced
    /// meanwhile (see `routes`), and drops the pin if it was.
    pub(crate) fn new(table: &Table<C>, request: &RouteRequest<'_>, drained: &Arc<Notify>) -> Self {
        let Some(target) = table.lookup(request.host) else {
            return Self::UnknownHost;
        };
        let environment = &target.environment;
        if !environment.allows(target.pool, request.client) {
            return Self::Forbidden;
        }
        if environment.routes.maintenance {
            return Self::Maintenance;
        }
        let pool = &environment.pools[target.pool];
        let upstreams = &pool.upstreams;
        let candidate = |index: usize| upstreams[index].candidate(request.tried, request.now_ms);
        // A frontend that is kept is kept while it works: an answer from elsewhere is better than
        // none.
        let sticky = pool
            .cookies
            .as_ref()
            .and_then(|cookies| cookies.find(request.headers.get(COOKIE)?))
            .filter(|index| candidate(*index).availability == Availability::Available);
        let chosen =
            sticky.or_else(|| balancer::choose(upstreams.len(), candidate, request.entropy));
        match chosen {
            Some(index) => {
                let position = (target.pool, index);
                Self::Upstream(RequestGuard::new(
                    environment,
                    position,
                    sticky.is_some(),
                    drained,
                ))
            }
            None => Self::NoUpstream {
                hold: environment.hold_timeout(),
            },
        }
    }
}

impl<C: Connections> RequestGuard<C> {
    fn new(
        environment: &Arc<Environment<C>>,
        (pool, index): (usize, usize),
        chosen_by_cookie: bool,
        drained: &Arc<Notify>,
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
            shard,
            drained: Arc::clone(drained),
        }
    }

    /// The frontends among which this one was chosen.
    pub(crate) fn pool(&self) -> &[Arc<Upstream<C>>] {
        &self.environment.pools[self.pool].upstreams
    }

    /// Name of the service that was asked for.
    pub(crate) fn service(&self) -> &str {
        &self.environment.routes.pools[self.pool].service
    }

    /// How long the head of a response may take.
    pub(crate) fn response_timeout(&self) -> Duration {
        self.environment.response_timeout(self.pool)
    }

    /// How long what has no end of its own may last once routes lead elsewhere.
    pub(crate) fn drain(&self) -> Duration {
        self.environment.drain_timeout(self.pool)
    }

    /// The response has no end of its own and mostly rests: it keeps the frontend busy, and says nothing of how much
    /// that has to do.
    pub(crate) fn mark_long_lived(&mut self) {
        if !std::mem::replace(&mut self.long_lived, true) {
            self.upstream.mark_long_lived();
        }
    }

    /// The `Set-Cookie` header that brings the client back here, where clients keep their frontend
    /// and this one does not yet.
    pub(crate) fn cookie(&self, secure: bool) -> Option<HeaderValue> {
        let cookies = self.environment.pools[self.pool].cookies.as_ref()?;
        (!self.chosen_by_cookie).then(|| cookies.set(self.index, secure))?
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
            self.drained.notify_one();
        }
    }
}
