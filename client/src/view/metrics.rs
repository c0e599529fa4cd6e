//! The output of `fleet metrics`.

use fleet_proto::v1::{Instant, Measurement, MetricsPoint, MetricsResponse};
use serde::Serialize;

use super::List;
use crate::output::{Table, Time, escape, sparkline};

const SHOWN_MARKS: usize = 10;

type Select = fn(&MetricsPoint) -> Option<Measurement>;

/// The name in JSON, the label, the unit of the label, and the value.
#[rustfmt::skip]
const METRICS: [(&str, &str, f64, Select); 10] = [
    ("requests_per_second", "requests/s", 1.0, |it| it.requests_per_second),
    ("cache_hits_per_second", "cache hits/s", 1.0, |it| it.cache_hits_per_second),
    ("errors_per_second", "errors/s", 1.0, |it| it.errors_per_second),
    ("latency_p50_ms", "p50 ms", 1.0, |it| it.latency_p50_ms.map(exactly)),
    ("latency_p95_ms", "p95 ms", 1.0, |it| it.latency_p95_ms.map(exactly)),
    ("latency_p99_ms", "p99 ms", 1.0, |it| it.latency_p99_ms.map(exactly)),
    ("cpu_cores", "CPU cores", 1.0, |it| it.cpu_cores),
    ("memory_bytes", "memory MiB", 1_048_576.0, |it| it.memory_bytes),
    ("frontends", "frontends", 1.0, |it| it.frontends),
    ("disk_used_percent", "disk %", 1.0, |it| it.disk_used_percent),
];

#[derive(Debug, Serialize)]
pub(crate) struct MetricsView {
    name: String,
    since: Time,
    until: Time,
    step_seconds: u64,
    metrics: Vec<Row>,
    marks: Vec<Mark>,
}

#[derive(Debug, Serialize)]
struct Row {
    name: &'static str,
    #[serde(skip)]
    label: &'static str,
    #[serde(skip)]
    unit: f64,
    values: Vec<Option<f64>>,
    overall: f64,
    max: f64,
}

#[derive(Debug, Serialize)]
struct Mark {
    at: Time,
    r#type: String,
    text: String,
}

fn exactly(value: f64) -> Measurement {
    Measurement {
        mean: value,
        max: value,
    }
}

impl From<&MetricsResponse> for MetricsView {
    fn from(response: &MetricsResponse) -> Self {
        let (points, total) = (&response.points, response.total.unwrap_or_default());
        let rows = METRICS
            .into_iter()
            .filter_map(|(name, label, unit, select)| {
                Some(Row {
                    name,
                    label,
                    unit,
                    overall: select(&total)?.mean,
                    values: points.iter().map(|it| Some(select(it)?.mean)).collect(),
                    max: points
                        .iter()
                        .filter_map(select)
                        .map(|it| it.max)
                        .fold(0.0, f64::max),
                })
            });
        let marks = response.marks.iter().map(|it| Mark {
            at: Time(it.at),
            r#type: it.r#type.clone(),
            text: it.text.clone(),
        });
        Self {
            name: response.name.clone(),
            since: Time(total.at),
            until: Time(points.last().and_then(|it| {
                Some(Instant {
                    unix_ms: it.at?.unix_ms + response.step_ms,
                })
            })),
            step_seconds: response.step_ms / 1_000,
            metrics: rows.collect(),
            marks: marks.collect(),
        }
    }
}

impl MetricsView {
    fn text(&self) -> String {
        let title = format!(
            "{}, {} to {}\n",
            escape(&self.name),
            self.since.to_the_second(),
            self.until.to_the_second()
        );
        if self.metrics.is_empty() {
            return title + "Nothing was measured. A new sample is taken every 10 seconds.\n";
        }
        let number = |value: f64| {
            format!(
                "{value:.*}",
                if value < 10.0 {
                    2
                } else {
                    usize::from(value < 100.0)
                }
            )
        };
        let table = Table::plain(&self.metrics)
            .column("METRIC", |it| it.label)
            .column(
                &format!(
                    "EVERY {:#}",
                    jiff::SignedDuration::from_secs(self.step_seconds as i64)
                ),
                |it| {
                    sparkline(
                        &it.values,
                        it.values.iter().flatten().copied().fold(0.0, f64::max),
                    )
                },
            )
            .right("LAST", |it| {
                number(it.values.iter().flatten().last().unwrap_or(&0.0) / it.unit)
            })
            .right("OVERALL", |it| number(it.overall / it.unit))
            .right("MAX", |it| number(it.max / it.unit));
        let marks = self
            .marks
            .iter()
            .skip(self.marks.len().saturating_sub(SHOWN_MARKS));
        title
            + &table.render()
            + &String::from_iter(
                marks.map(|it| format!("{}  {}\n", it.at.to_the_second(), escape(&it.text))),
            )
    }
}

pub(crate) type MetricsList = List<MetricsView>;

impl MetricsList {
    pub(crate) fn text(&self) -> String {
        match self.0.is_empty() {
            true => "No service ran in this time.\n".to_owned(),
            false => Vec::from_iter(self.0.iter().map(MetricsView::text)).join("\n"),
        }
    }
}
