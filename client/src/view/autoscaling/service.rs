//! The autoscaling state of one service: counts, signals, history and the next expected action.

use fleet_proto::v1::{
    AutoscalingDecision, AutoscalingPoint, AutoscalingSignal, ScaledService, SignalAim,
};
use serde::Serialize;

use super::settings::SettingsView;
use crate::output::{Table, Time, escape, sparkline};

/// The number of bars that fit in 80 columns together with the legend.
const MAX_BARS: usize = 48;

#[derive(Debug, Serialize)]
pub(super) struct ServiceView {
    name: String,
    /// Whether the service has a fixed count.
    pinned: bool,
    /// Whether `settings` come from the manifest instead of the environment.
    from_manifest: bool,
    /// Absent for a service with a fixed count.
    #[serde(flatten)]
    settings: Option<SettingsView>,
    min: u32,
    max: u32,
    desired: u32,
    ready: u32,
    starting: u32,
    signals: Vec<SignalView>,
    /// Newest first.
    decisions: Vec<DecisionView>,
    /// The next expected action, as a sentence.
    next: String,
    /// Oldest first.
    history: Vec<PointView>,
}

#[derive(Debug, Serialize)]
struct SignalView {
    name: String,
    unit: String,
    value: Option<f64>,
    target: Option<f64>,
    /// How `target` is used. `near`: the count is adjusted to keep the value close to it. `above`:
    /// a higher value scales up. `below`: a lower value scales down. Absent for a signal that does
    /// not affect scaling.
    aim: Option<&'static str>,
    /// The number of seconds over which `value` is measured.
    window: u32,
    /// The age of the newest measurement.
    age_ms: Option<u64>,
    /// The number of sources, such as frontends or ingresses, that have reported recently, out of
    /// `expected`.
    heard: u32,
    expected: u32,
}

#[derive(Debug, Serialize)]
struct DecisionView {
    at: Time,
    /// The number of frontends before the decision; `to` is the number after it.
    from: u32,
    to: u32,
    /// Machine-readable, such as `GREW`, `SHRANK` or `HELD`.
    cause: String,
    text: String,
}

#[derive(Debug, Serialize)]
struct PointView {
    at: Time,
    /// The service-wide value of the signal that needs the most frontends.
    load: Option<f64>,
    unit: String,
    count: u32,
}

impl ServiceView {
    /// `release` is the label of the service's release. `bars` draws the history as a bar chart
    /// instead of numbers.
    pub(super) fn text(&self, release: &str, bars: bool) -> String {
        let Self { name, min, max, .. } = self;
        let counts = format!(
            "{} wanted, {} ready, {} starting",
            self.desired, self.ready, self.starting
        );
        if self.pinned {
            let head = format!("{name} of {release}: {counts}; always {min}");
            return escape(&head) + "\n";
        }
        let head = format!("{name} of {release}: {counts}; {min} to {max}");
        let mut out = escape(&head) + "\n";
        if let Some(settings) = self.settings.as_ref().filter(|_| self.from_manifest) {
            let line = format!("from its manifest: {}", settings.line());
            out.push_str(&(escape(&line) + "\n"));
        }
        if !self.signals.is_empty() {
            out.push('\n');
            out.push_str(&self.signals_table());
        }
        let history = skip_unmeasured(&self.history);
        if !history.is_empty() {
            out.push('\n');
            out.push_str(&history_lines(history, bars));
        }
        if !self.next.is_empty() {
            out.push_str(&format!("\nNext: {}\n", escape(&self.next)));
        }
        if !self.decisions.is_empty() {
            out.push_str("\nDecisions:\n");
            for decision in &self.decisions {
                let line = format!("{} {}", decision.at.to_the_second(), decision.text);
                out.push_str(&(escape(&line) + "\n"));
            }
        }
        out
    }

    fn signals_table(&self) -> String {
        let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
        Table::ruled(&self.signals)
            .column("signal", |s| &s.name)
            .right("value", |s| or_dash(s.value.map(|v| s.with_unit(v))))
            .right("aim", SignalView::aim_text)
            .right("window", |s| format!("{} s", s.window))
            .right("heard", |s| format!("{}/{}", s.heard, s.expected))
            .right("newest", |s| or_dash(s.age_ms.map(age)))
            .only_if(self.signals.iter().any(|s| s.age_ms.is_some()))
            .render()
    }
}

impl SignalView {
    fn with_unit(&self, value: f64) -> String {
        let space = if self.unit.is_empty() || self.unit.starts_with('/') {
            ""
        } else {
            " "
        };
        format!("{}{space}{}", number(value), self.unit)
    }

    fn aim_text(&self) -> String {
        let Some(target) = self.target else {
            return String::new();
        };
        let target = self.with_unit(target);
        match self.aim {
            Some("above") => format!("> {target}"),
            Some("below") => format!("< {target}"),
            _ => target,
        }
    }
}

/// Skips the points before the first measurement. They occur after a leader change and for a new
/// service.
fn skip_unmeasured(history: &[PointView]) -> &[PointView] {
    let first = history.iter().position(|point| point.load.is_some());
    first.map_or(&[], |first| &history[first..])
}

/// Returns one line for the load and one for the count, as bars or as numbers.
fn history_lines(history: &[PointView], bars: bool) -> String {
    let columns = downsample(history);
    let loads: Vec<Option<f64>> = columns.iter().map(|column| column.0).collect();
    let counts: Vec<Option<f64>> = columns.iter().map(|column| column.1).collect();
    let unit = history.first().map_or("", |point| &point.unit);
    let rows = [("load ", loads, unit), ("count", counts, "frontends")];
    let line = |(name, values, unit): (&str, Vec<Option<f64>>, &str)| {
        let max = values.iter().flatten().copied().fold(0.0, f64::max);
        let chart = if bars {
            format!("{}  0 to {}", sparkline(&values, max), number(max))
        } else {
            let numbers = values.iter().map(|v| v.map_or("-".to_owned(), number));
            numbers.collect::<Vec<_>>().join(" ")
        };
        escape(&format!("{name}  {chart} {unit}")) + "\n"
    };
    rows.map(line).concat()
}

/// Reduces the points to at most [`MAX_BARS`] columns, each with the maximum load and count of its
/// points.
fn downsample(points: &[PointView]) -> Vec<(Option<f64>, Option<f64>)> {
    let points_per_column = points.len().div_ceil(MAX_BARS).max(1);
    let max = |values: &mut dyn Iterator<Item = f64>| values.reduce(f64::max);
    points
        .chunks(points_per_column)
        .map(|chunk| {
            let load = max(&mut chunk.iter().filter_map(|point| point.load));
            let count = max(&mut chunk.iter().map(|point| f64::from(point.count)));
            (load, count)
        })
        .collect()
}

/// Formats a number with two decimals below 1, one below 100, and none from 100 on or if it is
/// whole: `0.25`, `3.4`, `120`.
fn number(value: f64) -> String {
    let digits = match value.abs() {
        v if v >= 100.0 || v.fract() == 0.0 => 0,
        v if v >= 1.0 => 1,
        _ => 2,
    };
    format!("{value:.digits$}")
}

fn age(ms: u64) -> String {
    match ms {
        ..10_000 => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        _ => format!("{} s", ms / 1_000),
    }
}

impl From<&ScaledService> for ServiceView {
    fn from(service: &ScaledService) -> Self {
        Self {
            name: service.name.clone(),
            pinned: service.pinned,
            from_manifest: service.from_manifest,
            settings: service.settings.as_ref().map(SettingsView::from),
            min: service.min,
            max: service.max,
            desired: service.desired,
            ready: service.ready,
            starting: service.starting,
            signals: service.signals.iter().map(SignalView::from).collect(),
            decisions: service.decisions.iter().map(DecisionView::from).collect(),
            next: service.next.clone(),
            history: service.history.iter().map(PointView::from).collect(),
        }
    }
}

impl From<&AutoscalingSignal> for SignalView {
    fn from(signal: &AutoscalingSignal) -> Self {
        // JSON cannot represent numbers that are not finite.
        let finite = |value: Option<f64>| value.filter(|value| value.is_finite());
        Self {
            name: signal.name.clone(),
            unit: signal.unit.clone(),
            value: finite(signal.value),
            target: finite(signal.target),
            aim: match signal.aim() {
                SignalAim::Near => Some("near"),
                SignalAim::Above => Some("above"),
                SignalAim::Below => Some("below"),
                SignalAim::Unspecified => None,
            },
            window: signal.window_seconds,
            age_ms: signal.age_ms,
            heard: signal.heard,
            expected: signal.expected,
        }
    }
}

impl From<&AutoscalingDecision> for DecisionView {
    fn from(decision: &AutoscalingDecision) -> Self {
        Self {
            at: Time(decision.at),
            from: decision.from,
            to: decision.to,
            cause: decision.cause.clone(),
            text: decision.line.clone(),
        }
    }
}

impl From<&AutoscalingPoint> for PointView {
    fn from(point: &AutoscalingPoint) -> Self {
        Self {
            at: Time(point.at),
            load: point.load.filter(|load| load.is_finite()),
            unit: point.unit.clone(),
            count: point.count,
        }
    }
}
