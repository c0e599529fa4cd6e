//! The leader's store of the metrics that node agents and ingresses report. It is not replicated,
//! so a new leader starts without any. The planner uses it for autoscaling.
//!
//! Its size is bounded: it keeps the last counters of each frontend, time windows of a fixed size
//! for each service ([`ServiceSignals`]), and the time of the last report of each ingress process.
//! Clones of its collections share their memory, so copying the store for a plan costs O(1).
//!
//! Implausible samples (decreasing counters, clock jumps, impossible CPU use) are dropped and count
//! as missing.

mod sample;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use self::sample::{Sample, usage_between};
use super::{ServiceSignals, Totals, window::CONNECT_TIME};
use crate::{
    State, Time,
    ids::{FrontendId, LoadedKey, NodeId, ServiceName},
    maps::retain,
    time::Millis,
};

/// A service of a loaded release.
pub type ServiceKey = (LoadedKey, ServiceName);

/// What an agent measured of one frontend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrontendUsage {
    pub frontend: FrontendId,
    /// The time of the measurement, by the node's clock.
    pub sampled: Time,
    /// The total CPU time since the frontend started, in microseconds.
    pub cpu_usec: u64,
    /// Resident memory.
    pub memory_bytes: u64,
    pub processes: u32,
    /// The connections that it has not accepted yet.
    pub listen_queue: u32,
}

/// The traffic from one ingress process to one frontend since the last report. Frontends without
/// requests are omitted from a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrontendTraffic {
    pub frontend: FrontendId,
    /// The requests sent, with or without a response. Completed requests would understate the
    /// demand.
    pub requests: u64,
    pub responses: u64,
    /// Responses with a status from 500 to 599.
    pub server_errors: u64,
    /// Attempts without a response.
    pub connection_errors: u64,
    /// The requests in flight at the time of the report.
    pub in_flight: u64,
    /// The part of those that waits in the ingress.
    pub waiting: u64,
    /// The part of `requests` that has waited there in vain.
    pub refused: u64,
    /// The latency histogram: pairs of a bucket number (see `fleet.internal.FrontendLoad`) and a
    /// count.
    pub latency: Vec<(u32, u32)>,
}

/// The metrics received since this leader was elected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Signals {
    since: Time,
    /// A number for each service, so that names are compared only for a frontend's first sample.
    numbers: OrdMap<ServiceKey, u32>,
    services: OrdMap<u32, Service>,
    frontends: OrdMap<FrontendId, Sample>,
    /// The time of the last report of each ingress process, by node and process id (a random
    /// number).
    ingresses: OrdMap<(NodeId, u64), Time>,
    /// When traffic reports began. An ingress that connects within [`CONNECT_TIME`] of this time
    /// moves it forward.
    first_traffic: Option<Time>,
    /// The time since which no traffic report is missing.
    traffic_complete_since: Option<Time>,
    next_number: u32,
    /// The services with new samples since the last snapshot.
    updated: OrdSet<u32>,
    /// In a snapshot: the services that the plan must evaluate.
    to_evaluate: OrdSet<u32>,
    last_snapshot: Time,
    /// The position of the periodic sweep over all services.
    cursor: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Service {
    key: Arc<ServiceKey>,
    signals: Arc<ServiceSignals>,
}

/// A report is fresh for this time. Agents and ingresses report every second.
pub const MAX_SAMPLE_AGE: Millis = Millis::seconds(5);

/// Every service is evaluated at least once in this time, even if its reports have stopped.
pub const SWEEP_INTERVAL: Millis = Millis::seconds(5);

/// After a longer gap, the requests in an ingress report cannot be assigned to a time.
const MAX_TRAFFIC_GAP: Millis = Millis::seconds(10);

impl Signals {
    /// Returns an empty store for a leader that was elected at `since`.
    #[must_use]
    pub fn new(since: Time) -> Self {
        Self {
            since,
            last_snapshot: since,
            ..Self::default()
        }
    }

    /// Returns when this leader began to receive reports.
    #[must_use]
    pub fn since(&self) -> Time {
        self.since
    }

    /// Records the report of an agent. A frontend without an earlier sample is ignored if it is
    /// unknown, runs on another node, or belongs to a service that cannot be autoscaled.
    pub fn record_usage(
        &mut self,
        state: &State,
        node: NodeId,
        at: Time,
        samples: &[FrontendUsage],
    ) {
        for sample in samples {
            self.record_sample(state, node, at, sample);
        }
    }

    fn record_sample(&mut self, state: &State, node: NodeId, at: Time, usage: &FrontendUsage) {
        let before = self.frontends.get(&usage.frontend).copied();
        let service = match before {
            Some(before) => before.service,
            None => match self.service_of(state, Some(node), usage.frontend) {
                Some(service) => service,
                None => return,
            },
        };
        let sample = Sample {
            service,
            processes: usage.processes,
            sampled: usage.sampled,
            at,
            cpu_usec: usage.cpu_usec,
            max_usec: before.map_or(0, |b| b.max_usec).max(usage.cpu_usec),
            memory_bytes: usage.memory_bytes,
            // Once `ready` is set, it stays set, which saves a lookup in the state.
            ready: before.is_some_and(|before| before.ready) || is_ready(state, usage.frontend),
        };
        let Some(entry) = self.services.get_mut(&service) else {
            return;
        };
        let signals = Arc::make_mut(&mut entry.signals);
        match before {
            None => {
                // The first sample of a frontend that has long been healthy indicates a gap.
                let late = state
                    .frontends
                    .get(&usage.frontend)
                    .is_some_and(|frontend| {
                        frontend.healthy() && at.since(frontend.observed.since) > MAX_SAMPLE_AGE
                    });
                if late {
                    signals.mark_usage_missing(at);
                } else {
                    signals.mark_usage_reported(at);
                }
            }
            // A repeated sample does not count as a fresh report.
            Some(before) if before.is_repeated_by(&sample) => return,
            Some(before) => match usage_between(&before, &sample) {
                // CPU use during startup is not load. Counting it would start even more frontends.
                Some((from, _)) if !before.ready => signals.mark_usage_reported(from),
                Some((from, mut totals)) => {
                    if usage.listen_queue > 0
                        && state.follows_listen_queue(&entry.key.0, &entry.key.1)
                    {
                        totals.waiting_ms = totals.reported_ms * u64::from(usage.listen_queue);
                    }
                    signals.mark_usage_reported(from);
                    signals.add(from, at, &totals);
                }
                None => {
                    signals.mark_usage_missing(at);
                    // Do not use an implausible sample as the baseline: the return to normal values
                    // would look like load.
                    if !before.is_superseded_by(&sample) {
                        return;
                    }
                }
            },
        }
        self.frontends.insert(usage.frontend, sample);
        self.updated.insert(service);
    }

    /// Records the report of an ingress process.
    pub fn record_traffic(
        &mut self,
        state: &State,
        node: NodeId,
        process: u64,
        at: Time,
        reports: &[FrontendTraffic],
    ) {
        let before = self.ingresses.insert((node, process), at);
        let from = before.filter(|before| {
            let gap = at.since(*before);
            *before <= at && gap <= MAX_TRAFFIC_GAP
        });
        let Some(from) = from else {
            self.mark_traffic_missing(at);
            return;
        };
        let elapsed = at.since(from).0;
        for report in reports {
            let totals = Totals {
                requests: report.requests,
                errors: report
                    .server_errors
                    .saturating_add(report.connection_errors)
                    .saturating_add(report.refused),
                waiting_ms: report.waiting.max(report.refused).saturating_mul(elapsed),
                in_flight_ms: report.in_flight.saturating_mul(elapsed),
                ..Totals::default()
            }
            .with_responses(&report.latency, report.server_errors);
            let service = match self.frontends.get(&report.frontend) {
                Some(sample) => Some(sample.service),
                None => self.service_of(state, None, report.frontend),
            };
            if let Some(service) = service
                && let Some(entry) = self.services.get_mut(&service)
            {
                let signals = Arc::make_mut(&mut entry.signals);
                signals.add(from, at, &totals);
                signals.add_latency(at, &report.latency);
                self.updated.insert(service);
            }
        }
    }

    /// Records the value of an external metric in thousandths, or why it has none.
    pub fn record_external(
        &mut self,
        state: &State,
        key: &ServiceKey,
        at: Time,
        reading: Result<u64, String>,
    ) {
        let number = self.number_of(key.clone());
        if let Some(service) = self.services.get_mut(&number) {
            let signals = Arc::make_mut(&mut service.signals);
            super::external::record(signals, state, key, at, reading);
            self.updated.insert(number);
        }
    }

    /// Records a gap in the traffic reports before `at`, which prevents scaling down until the gap
    /// has left the windows. The counts of other ingresses are kept.
    fn mark_traffic_missing(&mut self, at: Time) {
        let first = *self.first_traffic.get_or_insert(at);
        if at.since(first) <= CONNECT_TIME {
            // Ingresses connect to a new leader one by one, so start the windows when the last one
            // has connected.
            self.first_traffic = Some(first.max(at));
        }
        self.traffic_complete_since = self.traffic_complete_since.max(Some(at));
    }

    /// Returns the number of a frontend's service if that can be autoscaled. If `node` is set, the
    /// frontend must run there.
    fn service_of(
        &mut self,
        state: &State,
        node: Option<NodeId>,
        frontend: FrontendId,
    ) -> Option<u32> {
        let frontend = state.frontends.get(&frontend)?;
        let wrong_node = node.is_some_and(|node| node != frontend.node);
        if wrong_node || !state.is_autoscaled(&frontend.loaded, &frontend.service) {
            return None;
        }
        Some(self.number_of((frontend.loaded.clone(), frontend.service.clone())))
    }

    fn number_of(&mut self, key: ServiceKey) -> u32 {
        if let Some(number) = self.numbers.get(&key) {
            return *number;
        }
        let number = self.next_number;
        self.next_number = number.wrapping_add(1);
        let service = Service {
            key: Arc::new(key.clone()),
            signals: Arc::default(),
        };
        self.services.insert(number, service);
        self.numbers.insert(key, number);
        number
    }

    /// Removes frontends that no longer exist, the ingress processes of removed nodes, and services
    /// that are no longer autoscaled.
    pub fn forget(&mut self, state: &State) {
        for (key @ (loaded, service), number) in &self.numbers.clone() {
            if !state.is_autoscaled(loaded, service) {
                self.numbers.remove(key);
                self.services.remove(number);
                self.updated.remove(number);
                self.to_evaluate.remove(number);
            }
        }
        // A service gets a new number when it is autoscaled again, so its samples must go too.
        retain(&mut self.frontends, |id, sample| {
            state.frontends.contains_key(id) && self.services.contains_key(&sample.service)
        });
        retain(&mut self.ingresses, |(node, _), _| {
            state.nodes.contains_key(node)
        });
    }

    /// Removes an ingress process that has ended.
    pub fn forget_ingress(&mut self, node: NodeId, process: u64) {
        self.ingresses.remove(&(node, process));
    }

    /// Returns a snapshot for a plan at `now`, and clears the list of updated services. The
    /// snapshot's [`Self::services_to_evaluate`] are those services and the next ones of a sweep
    /// that visits every service once per [`SWEEP_INTERVAL`].
    pub fn snapshot(&mut self, now: Time) -> Self {
        let mut to_evaluate = std::mem::take(&mut self.updated);
        let elapsed = now.since(self.last_snapshot).0.min(SWEEP_INTERVAL.0);
        let share = (self.services.len() as u64 * elapsed).div_ceil(SWEEP_INTERVAL.0);
        for _ in 0..share {
            let next = self.services.get_next(&self.cursor);
            let Some((number, _)) = next.or_else(|| self.services.get_min().map(|(n, s)| (n, s)))
            else {
                break;
            };
            to_evaluate.insert(*number);
            self.cursor = number.wrapping_add(1);
        }
        self.last_snapshot = now;
        Self {
            to_evaluate,
            ..self.clone()
        }
    }

    /// Whether any service has new samples since the last snapshot.
    #[must_use]
    pub fn has_updates(&self) -> bool {
        !self.updated.is_empty()
    }

    /// Returns the services to evaluate, in the order of their first sample.
    pub fn services_to_evaluate(&self) -> impl Iterator<Item = (&ServiceKey, &ServiceSignals)> {
        self.to_evaluate
            .iter()
            .filter_map(|number| self.services.get(number))
            .map(|service| (&*service.key, &*service.signals))
    }

    /// Whether no service has samples.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Returns the windows of a service; `None` before its first sample.
    #[must_use]
    pub fn of(&self, loaded: &LoadedKey, service: &ServiceName) -> Option<&ServiceSignals> {
        let number = self.numbers.get(&(loaded.clone(), service.clone()))?;
        self.services.get(number).map(|service| &*service.signals)
    }

    /// Whether a frontend has a recent sample.
    #[must_use]
    pub fn is_fresh(&self, frontend: FrontendId, now: Time) -> bool {
        let last = self.last_usage(frontend);
        last.is_some_and(|last| now.since(last) <= MAX_SAMPLE_AGE)
    }

    /// Returns the time of a frontend's last sample.
    #[must_use]
    pub fn last_usage(&self, frontend: FrontendId) -> Option<Time> {
        self.frontends.get(&frontend).map(|sample| sample.at)
    }

    /// Returns the number of processes in a frontend's last sample.
    #[must_use]
    pub fn processes(&self, frontend: FrontendId) -> Option<u32> {
        self.frontends.get(&frontend).map(|sample| sample.processes)
    }

    /// Whether an ingress process on a node has reported recently.
    #[must_use]
    pub fn is_ingress_fresh(&self, node: NodeId, now: Time) -> bool {
        let mut of_node = self.ingresses.range((node, 0)..=(node, u64::MAX));
        of_node.any(|(_, last_seen)| now.since(*last_seen) <= MAX_SAMPLE_AGE)
    }

    /// Returns the time of the last report of any ingress.
    #[must_use]
    pub fn last_traffic(&self) -> Option<Time> {
        self.ingresses.values().max().copied()
    }

    /// Returns when traffic reports began, and the time since which none is missing.
    #[must_use]
    pub fn traffic_since(&self) -> Option<(Time, Time)> {
        self.first_traffic.zip(self.traffic_complete_since)
    }

    /// Estimates the memory use in bytes, assuming that the maps are half full.
    #[must_use]
    pub fn size(&self) -> usize {
        let services: usize = self.services.values().map(|s| s.signals.size()).sum();
        let entry = size_of::<(FrontendId, Sample)>();
        let key_size = size_of::<(ServiceKey, u32)>() + size_of::<ServiceKey>();
        services + 2 * (self.frontends.len() * entry + self.services.len() * key_size)
    }
}

fn is_ready(state: &State, frontend: FrontendId) -> bool {
    let frontend = state.frontends.get(&frontend);
    frontend.is_some_and(|frontend| frontend.healthy())
}
