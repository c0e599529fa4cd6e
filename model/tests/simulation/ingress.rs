//! A simulated ingress: a route table and requests in flight.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    Time,
    ids::{EnvironmentKey, FrontendId, NodeId},
    plan::IngressObservation,
    route::EnvironmentRoutes,
    time::Millis,
};

use super::network::{Session, Table};
use crate::common::Random;

#[derive(Debug)]
pub struct Ingress {
    pub node: NodeId,
    /// The connection to the leader.
    pub session: Option<Session>,
    /// The table survives restarts.
    pub table: Table,
    pub requests: Vec<Request>,
    last_report: Option<(Time, IngressObservation)>,
}

#[derive(Clone, Debug)]
pub struct Request {
    pub frontend: FrontendId,
    environment: EnvironmentKey,
    /// The version of the environment's routes when the request began.
    version: u64,
    ends: Time,
}

impl Ingress {
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            session: None,
            table: Table::default(),
            requests: Vec::new(),
            last_report: None,
        }
    }

    /// Ends and begins requests. Returns the number begun, or the environment in which a request
    /// found no frontend.
    pub fn tick(
        &mut self,
        now: Time,
        responds: &dyn Fn(FrontendId) -> bool,
        random: &mut Random,
    ) -> Result<u64, EnvironmentKey> {
        self.requests.retain(|request| request.ends > now);
        let mut begun = 0;
        for (key, (version, routes)) in &self.table.environments {
            let active = format!("web.{}.{}.localhost", key.name, key.app);
            let Some(target) = routes.hosts.get(&active).filter(|_| !routes.maintenance) else {
                continue;
            };
            if !random.one_in(10) {
                continue;
            }
            let backends: Vec<_> = routes.backends[target].keys().copied().collect();
            // Skip frontends that refuse the connection.
            let responding: Vec<_> = backends.iter().copied().filter(|b| responds(*b)).collect();
            let Some(frontend) = random.pick(&responding).copied() else {
                return Err(key.clone());
            };
            let span = if random.one_in(200) { 45_000 } else { 2_500 };
            begun += 1;
            self.requests.push(Request {
                frontend,
                environment: key.clone(),
                version: *version,
                ends: now.plus(Millis(random.between(10, span))),
            });
        }
        Ok(begun)
    }

    /// Returns a status report if one is due: after a new table, when a frontend has finished its
    /// last request, when the oldest outdated route version with requests in flight has changed,
    /// and once a second.
    pub fn status(&mut self, now: Time) -> Option<IngressObservation> {
        let observation = self.observation();
        let due = match &self.last_report {
            None => true,
            Some((at, last_report)) => {
                last_report.applied_route_version != observation.applied_route_version
                    || !last_report
                        .busy_frontends
                        .is_subset(&observation.busy_frontends)
                    || last_report.oldest_in_flight_versions
                        != observation.oldest_in_flight_versions
                    || now.since(*at) >= Millis::seconds(1)
            }
        };
        due.then(|| {
            self.last_report = Some((now, observation.clone()));
            observation
        })
    }

    pub fn observation(&self) -> IngressObservation {
        let busy_frontends: BTreeSet<_> = self
            .requests
            .iter()
            .map(|request| request.frontend)
            .collect();
        let mut oldest_in_flight_versions: BTreeMap<EnvironmentKey, u64> = BTreeMap::new();
        for request in &self.requests {
            let current = self.table.environments.get(&request.environment);
            if current.is_none_or(|(version, _)| request.version < *version) {
                let oldest = oldest_in_flight_versions
                    .entry(request.environment.clone())
                    .or_insert(request.version);
                *oldest = request.version.min(*oldest);
            }
        }
        IngressObservation {
            last_seen: Time::default(),
            applied_route_version: self.table.route_version,
            busy_frontends,
            oldest_in_flight_versions,
            holding: Default::default(),
        }
    }

    /// Returns the first report on a new connection to the leader.
    pub fn first_report(&mut self, now: Time) -> IngressObservation {
        let observation = self.observation();
        self.last_report = Some((now, observation.clone()));
        observation
    }

    pub fn routes(&self, key: &EnvironmentKey) -> Option<&EnvironmentRoutes> {
        self.table.environments.get(key).map(|(_, routes)| routes)
    }
}
