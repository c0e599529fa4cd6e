//! `fleet.v1.Metrics`.

use std::collections::BTreeMap;

use fleet_model::{
    Rejection, Time,
    command::Code,
    history::{Metric, Record, Steps, node_series, series_prefix},
    time::Millis,
};
use fleet_proto::v1::{self, metrics_server::Metrics};
use tonic::{Request, Status};

use super::{Api, Reply, instant, message, non_empty, page, reply, resolve};
use crate::errors::{invalid_field, rejected};

const DEFAULT_RANGE: Millis = Millis::seconds(3_600);
const DEFAULT_POINTS: usize = 120;
const MAX_POINTS: usize = 1_000;
const MAX_MARKS: usize = 200;

/// The records of one series, by the index of their step.
type Series = BTreeMap<usize, Record>;

#[tonic::async_trait]
impl Metrics for Api {
    async fn get_service(
        &self,
        call: Request<v1::GetServiceMetricsRequest>,
    ) -> Reply<v1::MetricsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let environment =
            resolve::existing_environment(&state, &request.app, &request.environment)?;
        let (key, created) = (&environment.key, environment.created);
        let (steps, mut all) = self
            .series(request.range, series_prefix(&state, key), created)
            .await?;
        let mut events = total(&all.remove("").unwrap_or_default());
        for service in state
            .loaded_in(key)
            .flat_map(|(_, it)| it.manifest.services.keys())
        {
            all.entry(service.to_string()).or_default();
        }
        let requests = |name: &&String| {
            total(&all[*name])
                .gauge(Metric::MillirequestsPerSecond)
                .map(|it| it.sum)
        };
        let busiest = || all.keys().rev().max_by_key(requests).cloned();
        let name = non_empty(request.service)
            .or_else(busiest)
            .unwrap_or_default();
        if !name.is_empty() && !all.contains_key(&name) {
            return Err(rejected(Rejection::unknown(
                Code::UnknownService,
                "service",
                &name,
                all.keys().map(String::as_str),
            )));
        }
        events
            .marks
            .retain(|it| it.at >= created && (it.service.is_empty() || it.service == name));
        events.limit_marks(MAX_MARKS);
        let marks = events.marks.into_iter().map(|mark| v1::MetricsMark {
            at: Some(instant(mark.at)),
            r#type: mark.type_name,
            text: mark.text,
        });
        reply(v1::MetricsResponse {
            services: all.keys().cloned().collect(),
            marks: marks.collect(),
            ..response(&steps, all.remove(&name), name)
        })
    }

    async fn get_node(
        &self,
        call: Request<v1::GetNodeMetricsRequest>,
    ) -> Reply<v1::MetricsResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let node = resolve::node(&state, &request.node)?;
        let (steps, mut all) = self
            .series(request.range, node_series(node), Time(0))
            .await?;
        reply(response(
            &steps,
            all.remove(""),
            resolve::node_name(&state, node),
        ))
    }
}

impl Api {
    /// Periods before `created` belong to an earlier environment with the same name.
    async fn series(
        &self,
        range: Option<v1::MetricsRange>,
        prefix: String,
        created: Time,
    ) -> Result<(Steps, BTreeMap<String, Series>), Status> {
        let (range, now) = (range.unwrap_or_default(), self.now());
        let until = range.until.map_or(now, |at| Time(at.unix_ms));
        let since = range
            .since
            .map_or(until.minus(DEFAULT_RANGE), |at| Time(at.unix_ms));
        let points = page::size(range.points, DEFAULT_POINTS, MAX_POINTS);
        let steps = Steps::new(since, until, points as u64, now).ok_or_else(|| {
            invalid_field(
                "range",
                "the range has no time within the last 35 days",
                "its start must be in the past, and before its end",
            )
        })?;
        self.with_history(move |history| {
            let mut all = BTreeMap::<_, Series>::new();
            history.read(&steps, &prefix, |id, name, record| {
                if id.start.plus(id.period) > created {
                    all.entry(name)
                        .or_default()
                        .entry(steps.index(id))
                        .or_default()
                        .merge(&record);
                }
            })?;
            Ok((steps, all))
        })
        .await
    }
}

fn total(series: &Series) -> Record {
    let mut sum = Record::default();
    series.values().for_each(|record| sum.merge(record));
    sum
}

fn response(steps: &Steps, series: Option<Series>, name: String) -> v1::MetricsResponse {
    let (series, gap) = (series.unwrap_or_default(), Record::default());
    let points =
        (0..steps.count).map(|index| point(steps.at(index), series.get(&index).unwrap_or(&gap)));
    v1::MetricsResponse {
        name,
        step_ms: steps.step.0,
        points: points.collect(),
        total: Some(point(steps.at(0), &total(&series))),
        ..Default::default()
    }
}

fn point(at: Time, record: &Record) -> v1::MetricsPoint {
    let measurement = |metric, unit: f64| {
        let scale = |value: f64| (value * unit * 1e4).round() / 1e4;
        record.gauge(metric).map(|gauge| v1::Measurement {
            mean: scale(gauge.sum as f64 / gauge.samples.max(1) as f64),
            max: scale(gauge.max as f64),
        })
    };
    let latency = |percent| record.latency(percent).map(|usec| usec as f64 / 1e3);
    v1::MetricsPoint {
        at: Some(instant(at)),
        requests_per_second: measurement(Metric::MillirequestsPerSecond, 1e-3),
        errors_per_second: measurement(Metric::MillierrorsPerSecond, 1e-3),
        cache_hits_per_second: measurement(Metric::MillihitsPerSecond, 1e-3),
        latency_p50_ms: latency(50),
        latency_p95_ms: latency(95),
        latency_p99_ms: latency(99),
        cpu_cores: measurement(Metric::Microcores, 1e-6),
        memory_bytes: measurement(Metric::MemoryKib, 1024.0),
        frontends: measurement(Metric::Frontends, 1.0),
        disk_used_percent: measurement(Metric::DiskPermille, 0.1),
    }
}
