//! Folds the reports of workers, ingresses and agents into batches.

use std::collections::BTreeMap;

use fleet_storage::Disk;
use fleet_wire::Wire;

use super::{
    inventory::{Batch, BatchId, TICK, TIERS},
    record::{Mark, Metric, Record, node_series, series_prefix},
    visits::{Traffic, Visits},
};
use crate::{
    State, Time, cause,
    cluster::event::Event,
    ids::{EnvironmentKey, FrontendId, NodeId, ServiceName},
    process::frontend::Frontend,
    rules::cache,
    scaling::{FrontendTraffic, FrontendUsage, LATENCY_BUCKETS},
    time::Millis,
};

const MAX_SERIES: usize = 10_000;
const MAX_MARKS: usize = 8;
const MAX_MARK_BYTES: usize = 160;
const MARKED_EVENTS: [&str; 8] = [
    "deploy.started",
    "deploy.rolled_back",
    "deploy.failed",
    "activation.switched",
    "scaling.decided",
    "scaling.count_set",
    "scaling.service_changed",
    "scaling.restarting",
];

/// What an agent measures of its whole machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct NodeLoad {
    /// The time that all cores have worked since the boot, in the unit of `uptime`.
    #[wire(1)]
    pub busy: u64,
    #[wire(2)]
    pub uptime: u64,
    #[wire(3)]
    pub memory_kib: u64,
}

impl NodeLoad {
    /// Returns the mean CPU use since an earlier measurement; `None` after a reboot.
    #[must_use]
    pub fn microcores_since(self, before: Self) -> Option<u64> {
        let busy = self.busy.saturating_sub(before.busy);
        busy.saturating_mul(1_000_000)
            .checked_div(self.uptime.saturating_sub(before.uptime))
    }
}

pub type Machine = (NodeId, Option<NodeLoad>, Option<Disk>);

#[derive(Debug, Default)]
pub struct Collector {
    began: Time,
    last_tick: Time,
    /// The first and the last sample of this tick, and whether the last one is new. By node, so that a report
    /// reads little memory.
    usage: BTreeMap<(NodeId, FrontendId), ([FrontendUsage; 2], bool)>,
    /// By series: the answers and the latencies of this tick.
    traffic: BTreeMap<String, (Traffic, Record)>,
    /// By series: the responses from the cache in this tick.
    hits: BTreeMap<String, u64>,
    visits: Visits,
    /// When an ingress reported last before this tick, and last in it.
    traffic_span: Option<[Time; 2]>,
    /// The last load of each machine, and its CPU use in millionths of a core.
    loads: BTreeMap<NodeId, (NodeLoad, Option<u64>)>,
    marked_index: u64,
    /// The current batch of each tier.
    open: BTreeMap<Millis, Batch>,
}

impl Collector {
    #[must_use]
    pub fn new(now: Time) -> Self {
        Self {
            began: now,
            last_tick: now,
            ..Self::default()
        }
    }

    pub fn record_usage(&mut self, node: NodeId, samples: &[FrontendUsage]) {
        for sample in samples {
            let ([_, last], is_new) = self
                .usage
                .entry((node, sample.frontend))
                .or_insert(([*sample; 2], true));
            (*last, *is_new) = (*sample, true);
        }
    }

    /// Returns the CPU use of a machine in the last tick.
    #[must_use]
    pub fn millicores(&self, node: NodeId) -> Option<u32> {
        (self.loads.get(&node)?.1? / 1_000).try_into().ok()
    }

    #[must_use]
    pub fn visits(&self) -> Visits {
        self.visits.clone()
    }

    /// Records a report of an ingress. `unanswered` counts the requests for which it has sent an error
    /// of its own.
    pub fn record_traffic(
        &mut self,
        state: &State,
        at: Time,
        reports: &[FrontendTraffic],
        unanswered: &[(EnvironmentKey, ServiceName, u64)],
    ) {
        let Some([_, last]) = &mut self.traffic_span else {
            // The first report covers an unknown time.
            self.traffic_span = Some([at; 2]);
            return;
        };
        *last = at;
        let answered = reports.iter().filter_map(|report| {
            let frontend = state.frontends.get(&report.frontend)?;
            let traffic = Traffic {
                requests: report.responses,
                errors: report.server_errors,
                refused: report.refused,
            };
            Some((
                &frontend.loaded.environment,
                &frontend.service,
                traffic,
                &report.latency[..],
            ))
        });
        let known = unanswered
            .iter()
            .filter(|(key, ..)| state.environments.contains_key(key));
        let failed = known.map(|(key, service, count)| {
            (
                key,
                service,
                Traffic {
                    requests: *count,
                    errors: *count,
                    refused: 0,
                },
                &[][..],
            )
        });
        for (key, service, traffic, latency) in answered
            .chain(failed)
            .filter(|it| it.2 != Traffic::default())
        {
            self.visits.record(key, service, at, traffic);
            let (sum, record) = self
                .traffic
                .entry(series_prefix(state, key) + service.as_str())
                .or_default();
            *sum = sum.plus(traffic);
            for (bucket, count) in latency.iter().filter(|it| it.0 < LATENCY_BUCKETS) {
                record.count_latency(*bucket, (*count).into());
            }
        }
    }

    /// Records the cache hits of a report. Call it before [`Self::record_traffic`].
    pub fn record_hits(&mut self, state: &State, hits: &[(EnvironmentKey, ServiceName, u64)]) {
        for (key, service, count) in hits.iter().filter(|_| self.traffic_span.is_some()) {
            let sum = self
                .hits
                .entry(series_prefix(state, key) + service.as_str())
                .or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    /// Ends a tick, and returns the current batch of each tier.
    pub fn tick(&mut self, state: &State, machines: &[Machine], now: Time) -> Vec<Batch> {
        let mut records = frontend_counts(state);
        self.take_traffic(state, &mut records);
        self.take_usage(state, &mut records);
        self.take_machines(machines, &mut records);
        self.take_marks(state, &mut records);
        self.visits.forget(state);
        self.last_tick = now;
        let middle = now.0.saturating_sub(TICK.0 / 2);
        for (period, _) in TIERS {
            let id = BatchId {
                period,
                start: Time(middle / period.0 * period.0),
                collector: self.began,
            };
            let open = self.open.remove(&period).filter(|batch| batch.id == id);
            let mut batch = open.unwrap_or(Batch {
                id,
                ticks: 0,
                records: BTreeMap::new(),
            });
            batch.ticks += 1;
            for (series, record) in &records {
                if batch.records.len() < MAX_SERIES || batch.records.contains_key(series) {
                    let sum = batch.records.entry(series.clone()).or_default();
                    sum.merge(record);
                    sum.limit_marks(MAX_MARKS);
                }
            }
            self.open.insert(period, batch);
        }
        self.open.values().cloned().collect()
    }

    /// Without a report of any ingress, the traffic is unknown and not zero.
    fn take_traffic(&mut self, state: &State, records: &mut BTreeMap<String, Record>) {
        let mut traffic = std::mem::take(&mut self.traffic);
        let hits = std::mem::take(&mut self.hits);
        let Some([first, last]) = self
            .traffic_span
            .take()
            .filter(|[first, last]| first < last)
        else {
            return;
        };
        self.traffic_span = Some([last; 2]);
        let rate = |count: u64| count.saturating_mul(1_000_000) / last.since(first).0.max(1_000);
        for key in state.environments.keys() {
            for service in cache::services(state, key) {
                let series = series_prefix(state, key) + service.as_str();
                let count = hits.get(&series).copied().unwrap_or(0);
                records
                    .entry(series)
                    .or_default()
                    .add(Metric::MillihitsPerSecond, rate(count));
            }
        }
        for (series, record) in records {
            let (
                Traffic {
                    requests, errors, ..
                },
                latency,
            ) = traffic.remove(series).unwrap_or_default();
            record.merge(&latency);
            record.add(Metric::MillirequestsPerSecond, rate(requests));
            record.add(Metric::MillierrorsPerSecond, rate(errors));
        }
    }

    fn take_usage(&mut self, state: &State, records: &mut BTreeMap<String, Record>) {
        let mut all = Vec::new();
        self.usage.retain(|(node, id), ([first, last], is_new)| {
            let used = last
                .cpu_usec
                .saturating_sub(first.cpu_usec)
                .saturating_mul(1_000);
            let microcores = used.checked_div(last.sampled.since(first.sampled).0);
            all.extend(microcores.map(|it| (*id, *node, [it, last.memory_bytes / 1024])));
            *first = *last;
            std::mem::take(is_new)
        });
        // The frontends of a service mostly have consecutive ids.
        all.sort_unstable();
        let all = Vec::from_iter(all.into_iter().filter_map(|(id, node, usage)| {
            Some((
                state.frontends.get(&id).filter(|it| it.node == node)?,
                usage,
            ))
        }));
        for of_service in
            all.chunk_by(|(a, _), (b, _)| (&a.loaded, &a.service) == (&b.loaded, &b.service))
        {
            let record = records.entry(series(state, of_service[0].0)).or_default();
            for (_, [microcores, memory]) in of_service {
                record.add(Metric::Microcores, *microcores);
                record.add(Metric::MemoryKib, *memory);
            }
        }
    }

    fn take_machines(&mut self, machines: &[Machine], records: &mut BTreeMap<String, Record>) {
        let before = std::mem::take(&mut self.loads);
        for (node, load, disk) in machines {
            let record = records.entry(node_series(*node)).or_default();
            if let Some(disk) = disk.filter(|disk| disk.total_bytes > 0) {
                let used = disk.total_bytes.saturating_sub(disk.free_bytes);
                record.add(
                    Metric::DiskPermille,
                    used.saturating_mul(1_000) / disk.total_bytes,
                );
            }
            let Some(load) = load else { continue };
            record.add(Metric::MemoryKib, load.memory_kib);
            let microcores = before
                .get(node)
                .and_then(|(before, _)| load.microcores_since(*before));
            microcores
                .into_iter()
                .for_each(|it| record.add(Metric::Microcores, it));
            self.loads.insert(*node, (*load, microcores));
        }
    }

    fn take_marks(&mut self, state: &State, records: &mut BTreeMap<String, Record>) {
        // A new leader also marks what the previous one may not have stored.
        let oldest = self.last_tick.minus(Millis(2 * TICK.0));
        let newest_first = state.events.values().rev();
        for event in newest_first.take_while(|it| it.index > self.marked_index && it.at >= oldest) {
            if let Some((key, mark)) = event.environment.as_ref().zip(mark(event)) {
                records
                    .entry(series_prefix(state, key))
                    .or_default()
                    .marks
                    .insert(mark);
            }
        }
        self.marked_index = state.index;
    }
}

fn series(state: &State, frontend: &Frontend) -> String {
    series_prefix(state, &frontend.loaded.environment) + frontend.service.as_str()
}

fn frontend_counts(state: &State) -> BTreeMap<String, Record> {
    let mut records = BTreeMap::<_, Record>::new();
    for (key, loaded) in &state.loaded {
        for service in loaded.manifest.services.keys() {
            let healthy = state.group(key, service).map_or(0, |group| group.healthy());
            let record = records.entry(series_prefix(state, &key.environment) + service.as_str());
            record.or_default().add(Metric::Frontends, healthy.into());
        }
    }
    records
}

fn mark(event: &Event) -> Option<Mark> {
    let field = |name: &str| event.fields.get(name);
    let is_unchanged = field("from").is_some() && field("from") == field("to");
    // The history is not encrypted, and the output of a process can have secrets.
    let text = cause::without_output(&event.message).lines().next()?;
    (MARKED_EVENTS.contains(&event.type_name.as_str()) && !is_unchanged).then(|| Mark {
        at: event.at,
        type_name: event.type_name.clone(),
        service: match event.type_name.as_str() {
            "scaling.service_changed" | "scaling.restarting" => event.subject.clone(),
            _ => field("service").cloned().unwrap_or_default(),
        },
        text: text[..text.floor_char_boundary(MAX_MARK_BYTES)].to_owned(),
    })
}
