//! The immutable route table. It maps a host to an environment and a pool.
//!
//! A new table is built while the current one is in use. Unchanged environments and upstreams are
//! shared between the two.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use fleet_proto::internal::{BalancerRoute, ListenPort};

use super::certificates::Certificates;
use super::environment::Environment;
use super::rule::Rule;
use crate::cache::store::Store;
use crate::limit::env_limits::{Permit, has_limits};
use crate::limit::per_ip::PerIpTable;
use crate::limit::rate_limit::RetryAfter;
use crate::observe::RequestStats;

/// `C` holds the connections to one upstream.
#[derive(Debug)]
pub(crate) struct Table<C> {
    /// The number of tables that this process has applied. Unlike the route version, which the
    /// control plane chooses, it is guaranteed to increase.
    pub(crate) epoch: u64,
    exact: HashMap<Box<str>, Site<C>>,
    /// Keyed by the part after "*.".
    wildcard: HashMap<Box<str>, Site<C>>,
    /// The ports of balancers.
    pub(crate) ports: HashMap<ListenPort, Route<C>>,
    /// The cluster's domain, below which fleet assigns the host names.
    domain: Option<Box<str>>,
    pub(crate) tls: Arc<Certificates>,
    /// Whether any environment redirects HTTP to HTTPS.
    pub(crate) redirects: bool,
    /// Whether any environment has limits.
    any_limits: bool,
    /// Whether any domain changes requests or responses.
    any_rules: bool,
    any_sign_in: bool,
    pub(crate) caches: Vec<Arc<Store>>,
}

/// The destination of a host, or of a balancer's port.
#[derive(Debug)]
pub(crate) struct Route<C> {
    pub(crate) environment: Arc<Environment<C>>,
    /// An index into `environment.pools`, where the pools of balancers follow those of
    /// `routes.pools`.
    pub(crate) pool: usize,
    /// Set for an added domain.
    rule: Option<Arc<Rule>>,
}

/// The routes of one host.
#[derive(Debug)]
struct Site<C> {
    root: Option<Route<C>>,
    prefixes: BTreeMap<Box<str>, Route<C>>,
    /// The length of the longest prefix. It bounds the work for a long path.
    longest: usize,
}

impl<C> Site<C> {
    fn insert(&mut self, route: Route<C>) {
        match route.rule.as_ref().map(|it| it.message.path.as_str()) {
            None => _ = self.root.get_or_insert(route),
            Some("") => self.root = Some(route),
            Some(path) => {
                self.longest = self.longest.max(path.len());
                self.prefixes.insert(path.into(), route);
            }
        }
    }

    /// Returns the route with the longest prefix of whole segments.
    fn find(&self, path: &str) -> Option<&Route<C>> {
        let ends = (1..=self.longest.min(path.len()))
            .rev()
            .filter(|end| matches!(path.as_bytes().get(*end), None | Some(b'/')));
        ends.filter_map(|end| path.get(..end))
            .find_map(|prefix| self.prefixes.get(prefix))
            .or(self.root.as_ref())
    }

    /// Returns the route whose certificate the host gets: that of an added domain, if there is one.
    fn main(&self) -> Option<&Route<C>> {
        let added = self.root.as_ref().filter(|it| it.rule.is_some());
        added
            .or_else(|| self.prefixes.values().next())
            .or(self.root.as_ref())
    }
}

impl<C> Table<C> {
    /// Indexes the hosts of `environments`, which must be in order of precedence.
    pub(super) fn new<'a>(
        epoch: u64,
        environments: impl IntoIterator<Item = &'a Arc<Environment<C>>>,
        tls: Arc<Certificates>,
    ) -> Self
    where
        C: 'a,
    {
        let (mut exact, mut wildcard) = (HashMap::new(), HashMap::new());
        let (mut ports, mut caches) = (HashMap::new(), Vec::new());
        let mut any_sign_in = false;
        let (mut redirects, mut any_limits, mut any_rules) = (false, false, false);
        for environment in environments {
            let routes = &environment.routes;
            redirects |= routes.redirect || routes.domains.iter().any(|it| it.requires_https);
            any_rules |= environment.rules.iter().any(|it| it.changes_messages());
            any_limits |= has_limits(routes);
            any_sign_in |= routes.sign_in.is_some();
            caches.extend(environment.caches.by_pool.values().cloned());
            let hosts = routes
                .hosts
                .iter()
                .zip(&environment.host_pools)
                .map(|(it, pool)| (&it.host, *pool, None));
            let added = environment
                .rules
                .iter()
                .map(|it| (&it.message.host, it.pool, Some(Arc::clone(it))));
            for (host, pool, rule) in hosts.chain(added) {
                let (map, name) = match host.strip_prefix("*.") {
                    Some(suffix) => (&mut wildcard, suffix),
                    None => (&mut exact, host.as_str()),
                };
                let site = map.entry(name.into()).or_insert(Site {
                    root: None,
                    prefixes: BTreeMap::new(),
                    longest: 0,
                });
                site.insert(Route {
                    environment: Arc::clone(environment),
                    pool,
                    rule,
                });
            }
            for (balancer, pool) in routes.balancers.iter().zip(routes.pools.len()..) {
                let port = balancer.port.unwrap_or_default();
                ports.entry(port).or_insert_with(|| Route {
                    rule: None,
                    environment: Arc::clone(environment),
                    pool,
                });
            }
        }
        Self {
            epoch,
            exact,
            wildcard,
            ports,
            domain: tls.cluster_domain().map(Into::into),
            tls,
            redirects,
            any_limits,
            any_rules,
            any_sign_in,
            caches,
        }
    }

    /// Returns whether `host` has a route that is not a wildcard.
    pub(super) fn has_exact(&self, host: &str) -> bool {
        self.exact.contains_key(host)
    }

    /// Returns the route of a normalised host: an exact match, or else the longest wildcard.
    pub(crate) fn find(&self, host: &str, path: &str) -> Option<&Route<C>> {
        self.search(host, |site| site.find(path))
    }

    /// The same for decisions about a whole host.
    pub(crate) fn lookup(&self, host: &str) -> Option<&Route<C>> {
        self.search(host, Site::main)
    }

    pub(crate) fn sign_in(
        &self,
        host: &str,
        path: &str,
    ) -> Option<&fleet_proto::internal::SignInRoute> {
        self.any_sign_in
            .then(|| self.find(host, path))??
            .environment
            .routes
            .sign_in
            .as_ref()
    }

    /// Like [`Self::find`], for an environment that caches any service.
    pub(crate) fn find_cached(&self, host: &str, path: &str) -> Option<&Route<C>> {
        self.caches.first()?;
        self.find(host, path)
            .filter(|it| !it.environment.caches.by_pool.is_empty())
    }

    /// Returns the rule that changes a request or its response.
    pub(crate) fn rule(&self, host: &str, path: &str) -> Option<Arc<Rule>> {
        let route = self.any_rules.then(|| self.find(host, path))??;
        route
            .rule
            .as_ref()
            .filter(|it| it.changes_messages())
            .cloned()
    }

    fn search<'a>(
        &'a self,
        host: &str,
        choose: impl Fn(&'a Site<C>) -> Option<&'a Route<C>>,
    ) -> Option<&'a Route<C>> {
        if let Some(route) = self.exact.get(host).and_then(&choose) {
            return Some(route);
        }
        if self.wildcard.is_empty() {
            return None;
        }
        let mut rest = host;
        while let Some((_, suffix)) = rest.split_once('.') {
            // A wildcard for a parent domain must not match the names that fleet assigns: if the
            // cluster's domain is `apps.example.com`, `*.example.com` does not match
            // `a.apps.example.com`.
            if self.domain.as_deref() == Some(rest) && rest.len() < host.len() {
                return None;
            }
            if let Some(route) = self.wildcard.get(suffix).and_then(&choose) {
                return Some(route);
            }
            rest = suffix;
        }
        None
    }

    /// Counts a request against the limits of its environment. Returns `None` if no limit applies.
    ///
    /// Requests that get 403 or the maintenance page are not counted, so that they cannot use up
    /// the allowance of other clients.
    pub(crate) fn acquire_permit(
        &self,
        per_ip: &Arc<PerIpTable>,
        host: &str,
        path: &str,
        client: IpAddr,
        now_ns: impl FnOnce() -> u64,
    ) -> Result<Option<Permit>, RetryAfter> {
        if !self.any_limits {
            return Ok(None);
        }
        let Some(route) = self.find(host, path) else {
            return Ok(None);
        };
        let (routes, usage) = (&route.environment.routes, &route.environment.usage);
        if !has_limits(routes) || !route.admits(client) {
            return Ok(None);
        }
        usage.acquire(routes, per_ip, client, now_ns()).map(Some)
    }
}

impl<C> Route<C> {
    /// Returns the balancer that this route belongs to, or `None` for the route of a host.
    pub(crate) fn balancer(&self) -> Option<&BalancerRoute> {
        let routes = &self.environment.routes;
        let index = self.pool.checked_sub(routes.pools.len())?;
        routes.balancers.get(index)
    }

    /// Whether new requests or connections of `client` are forwarded.
    pub(crate) fn admits(&self, client: IpAddr) -> bool {
        !self.environment.routes.maintenance && self.environment.allows(self.pool, client)
    }

    /// Returns the counters for requests to this route that reach no upstream.
    pub(crate) fn stats(&self) -> &Arc<RequestStats> {
        &self.environment.pools[self.pool].stats
    }

    pub(crate) fn certificate(&self) -> &str {
        self.rule
            .as_ref()
            .map_or(&self.environment.routes.certificate, |it| {
                &it.message.certificate
            })
    }

    pub(crate) fn requires_https(&self) -> bool {
        self.rule
            .as_ref()
            .map_or(self.environment.routes.redirect, |it| {
                it.message.requires_https
            })
    }
}
