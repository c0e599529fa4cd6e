//! Describes the autoscaling of one service: its signals, their targets and the last decisions.

use fleet_model::{
    Time,
    app::autoscaling::{Cause, Decision, PolicyKind, Reading, Signal, Step, Target},
    app::environment::Loaded,
    ids::{LoadedKey, ServiceName},
    plan::scaling::{Explanation, Point, explain},
    scaling::Coverage,
    time::Millis,
};
use fleet_proto::v1::{self, SignalAim};

use super::{View, seconds, service_settings};
use crate::api::instant;

impl View<'_> {
    /// Describes the services of a loaded release: all if `service_filter` is empty, and otherwise
    /// the one with that name. Omits services with `agent` set, which run one frontend on each
    /// node.
    pub(super) fn services(
        &self,
        key: &LoadedKey,
        loaded: &Loaded,
        service_filter: &str,
    ) -> Vec<v1::ScaledService> {
        let services = loaded.manifest.services.iter();
        services
            .filter(|(_, service)| !service.agent)
            .filter(|(name, _)| service_filter.is_empty() || name.as_str() == service_filter)
            .filter_map(|(name, _)| self.service(key, loaded, name))
            .collect()
    }

    fn service(
        &self,
        key: &LoadedKey,
        loaded: &Loaded,
        name: &ServiceName,
    ) -> Option<v1::ScaledService> {
        let explanation = explain(self.state, self.observations, key, name, self.now)?;
        let targets = loaded.manifest.services.get(name).map(|s| s.targets);
        let settings = service_settings(explanation.policy, &self.environment.settings.autoscaling);
        Some(v1::ScaledService {
            name: name.to_string(),
            // The count is fixed, so the service is not autoscaled.
            pinned: explanation.bounds.min >= explanation.bounds.max,
            settings: Some(settings),
            from_manifest: targets.is_some_and(|targets| targets.any()),
            min: explanation.bounds.min,
            max: explanation.bounds.max,
            desired: explanation.desired,
            ready: explanation.ready,
            starting: explanation.desired.saturating_sub(explanation.ready),
            signals: signals(&explanation, self.now),
            decisions: explanation.decisions.iter().map(decision).collect(),
            next: explanation.next.clone(),
            history: history(&explanation),
        })
    }
}

/// Returns the signals that determine the frontend count, followed by the other measured ones.
fn signals(explanation: &Explanation, now: Time) -> Vec<v1::AutoscalingSignal> {
    let readings = || explanation.decision.iter().flat_map(|d| &d.readings);
    let is_used = |signal| readings().any(|reading| reading.signal == signal);
    let mut rows: Vec<_> = readings()
        .map(|reading| with_target(explanation, reading, now))
        .collect();
    // `slow` is a signal's value over the longer of two averaging windows.
    let others = explanation.measures.iter();
    let others = others.filter(|measure| !is_used(measure.signal));
    rows.extend(others.map(|measure| {
        let value = from_thousandths(measure.slow);
        SignalSource::for_signal(explanation, measure.signal).row(
            name(measure.signal),
            value,
            Target::SLOW_WINDOW,
            now,
        )
    }));
    rows.extend(explanation.p95_usec.map(|p95| {
        let value = p95 as f64 / 1000.0;
        SignalSource::ingresses(explanation).row(("latency", "ms"), value, Target::SLOW_WINDOW, now)
    }));
    rows
}

/// Returns a signal with its target. The autoscaling policy named `target` uses sums over all
/// frontends, but the API shows the value per frontend.
fn with_target(explanation: &Explanation, reading: &Reading, now: Time) -> v1::AutoscalingSignal {
    // `aim` describes how the policy compares the value with the target.
    let (divisor, aim) = match explanation.policy.kind() {
        PolicyKind::Target => (f64::from(explanation.ready.max(1)), SignalAim::Near),
        PolicyKind::Step if reading.window == Step::UP_WINDOW => (1.0, SignalAim::Above),
        PolicyKind::Step => (1.0, SignalAim::Below),
    };
    let value = from_thousandths(reading.value) / divisor;
    let source = SignalSource::for_signal(explanation, reading.signal);
    v1::AutoscalingSignal {
        target: Some(from_thousandths(reading.limit)),
        aim: aim.into(),
        ..source.row(name(reading.signal), value, reading.window, now)
    }
}

/// The frontends or ingresses that report a signal.
#[derive(Clone, Copy)]
struct SignalSource {
    reporters: Coverage,
    /// The time of the last report.
    last: Option<Time>,
}

impl SignalSource {
    /// The frontends' nodes measure resource usage, and ingresses measure traffic. The external
    /// signal is a number that the app provides, such as the length of a queue.
    fn for_signal(explanation: &Explanation, signal: Signal) -> Self {
        match signal {
            Signal::Cpu | Signal::Memory => Self {
                reporters: explanation.frontends,
                last: explanation.last_usage,
            },
            Signal::Requests | Signal::InFlight => Self::ingresses(explanation),
            Signal::External => Self {
                reporters: explanation.external,
                last: explanation.last_external,
            },
        }
    }

    fn ingresses(explanation: &Explanation) -> Self {
        Self {
            reporters: explanation.ingresses,
            last: explanation.last_traffic,
        }
    }

    fn row(
        self,
        (name, unit): (&str, &str),
        value: f64,
        window: Millis,
        now: Time,
    ) -> v1::AutoscalingSignal {
        v1::AutoscalingSignal {
            name: name.to_owned(),
            unit: unit.to_owned(),
            // Without a report the value is unknown, not zero.
            value: self.last.map(|_| value),
            window_seconds: seconds(window),
            age_ms: self.last.map(|last| now.since(last).0),
            // The number of reporters with a recent measurement.
            heard: self.reporters.fresh,
            expected: self.reporters.expected,
            ..v1::AutoscalingSignal::default()
        }
    }
}

fn name(signal: Signal) -> (&'static str, &'static str) {
    match signal {
        Signal::Cpu => ("cpu", "%"),
        Signal::Memory => ("memory", "%"),
        Signal::Requests => ("requests", "/s"),
        Signal::InFlight => ("concurrency", ""),
        Signal::External => ("external", ""),
    }
}

fn decision(decision: &Decision) -> v1::AutoscalingDecision {
    let cause = match decision.cause {
        Cause::Grew | Cause::Queued { .. } => "GREW",
        Cause::Shrank | Cause::DidNotHelp => "SHRANK",
        Cause::Bounded => "BOUNDED",
        Cause::Held(_) => "HELD",
    };
    v1::AutoscalingDecision {
        at: Some(instant(decision.at)),
        from: decision.from,
        to: decision.to,
        line: decision.line(),
        cause: cause.to_owned(),
    }
}

/// Returns the load and the frontend count over time. The load is that of the dominant signal, the
/// one that needs the most frontends, except that memory is shown as CPU use. Without a dominant
/// signal, it is the request rate if there were requests, and otherwise CPU use.
fn history(explanation: &Explanation) -> Vec<v1::AutoscalingPoint> {
    let readings = explanation.decision.iter().flat_map(|d| &d.readings);
    let dominant_signal = readings.map(|reading| reading.signal).next();
    let has_requests = explanation.history.iter().any(|point| point.requests > 0);
    let (unit, load): (&str, fn(&Point) -> u64) = match dominant_signal {
        Some(Signal::Requests) => ("requests/s", |point| point.requests),
        Some(Signal::InFlight) => ("requests in flight", |point| point.in_flight),
        Some(Signal::External) => ("external metric", |point| point.external),
        None if has_requests => ("requests/s", |point| point.requests),
        Some(Signal::Cpu | Signal::Memory) | None => ("cores", |point| point.cpu_millicores),
    };
    let point = |point: &Point| {
        let no_data = point.frontends == 0 && point.requests == 0 && point.in_flight == 0;
        v1::AutoscalingPoint {
            at: Some(instant(point.at)),
            load: (!no_data).then(|| from_thousandths(load(point))),
            // `frontends` is a mean in thousandths, which is rounded here.
            count: u32::try_from((point.frontends + 500) / 1000).unwrap_or(u32::MAX),
            unit: unit.to_owned(),
        }
    };
    explanation.history.iter().map(point).collect()
}

fn from_thousandths(number: u64) -> f64 {
    number as f64 / 1000.0
}
