//! The current autoscaling metrics and decision, for `env autoscaling describe`.

use super::autoscaled_service::AutoscaledService;
use crate::{
    State, Time,
    app::autoscaling::{Cause, Decision, Hold, Limits, Policy, Signal, Size, Target},
    ids::{LoadedKey, ServiceName},
    plan::{Observations, ingress::Ingresses},
    scaling::{Coverage, ServiceSignals, Totals},
    time::Millis,
};

/// The autoscaling status of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    pub policy: Policy,
    pub bounds: Limits,
    /// The CPU and memory that count as 100 % usage of one frontend.
    pub size: Size,
    pub desired: u32,
    /// Healthy frontends.
    pub ready: u32,
    /// How complete the usage reports for the ready frontends are.
    pub frontends: Coverage,
    /// How complete the traffic reports of the ingresses are.
    pub ingresses: Coverage,
    /// The time of the last usage report for any ready frontend.
    pub last_usage: Option<Time>,
    /// The time of the last report of any ingress.
    pub last_traffic: Option<Time>,
    /// How complete the samples of the external metric are. That is a number that the app provides,
    /// such as the length of a queue.
    pub external: Coverage,
    pub last_external: Option<Time>,
    /// The current decision. `None` if the service is not autoscaled; `next` then has the reason.
    pub decision: Option<Decision>,
    /// The signals, including those that the policy does not use. Omits the external metric, and
    /// memory if `size` has none.
    pub measures: Vec<Measure>,
    /// The 95th percentile of latency of the last one to two minutes.
    pub p95_usec: Option<u64>,
    /// The load and count in intervals of ten seconds, oldest first.
    pub history: Vec<Point>,
    /// The last decisions, newest first.
    pub decisions: Vec<Decision>,
    /// The next expected action, as a sentence.
    pub next: String,
}

/// The means of one signal per ready frontend, in thousandths of its unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measure {
    pub signal: Signal,
    /// Over [`Target::FAST_WINDOW`].
    pub fast: u64,
    /// Over [`Target::SLOW_WINDOW`].
    pub slow: u64,
}

/// The metrics of a service in one interval of ten seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    pub at: Time,
    /// The total of all frontends.
    pub cpu_millicores: u64,
    /// Requests per second, in thousandths.
    pub requests: u64,
    /// Errors per second, in thousandths.
    pub errors: u64,
    /// Mean of requests in flight, in thousandths.
    pub in_flight: u64,
    /// Mean of the external metric, in thousandths.
    pub external: u64,
    /// The mean number of reporting frontends, in thousandths.
    pub frontends: u64,
}

/// Returns the autoscaling status of a service, or `None` if it does not exist.
#[must_use]
pub fn explain(
    state: &State,
    observations: &Observations,
    loaded: &LoadedKey,
    service: &ServiceName,
    now: Time,
) -> Option<Explanation> {
    let release = state.loaded.get(loaded)?;
    let settings = &state.environments.get(&loaded.environment)?.settings;
    let desired = *release.desired.get(service)?;
    let size = Size::of(
        release.requests(service, settings),
        release.limits(service, settings),
    );
    let group = state.group(loaded, service);
    let ready = group.map_or(0, |group| group.healthy());
    let empty = ServiceSignals::default();
    let signals = observations.signals.of(loaded, service).unwrap_or(&empty);
    let ingresses = Ingresses::of(state, observations, now);
    let autoscaled = AutoscaledService::of(state, observations, &ingresses, loaded, service, now);
    let (decision, mut next) = match &autoscaled {
        Ok(AutoscaledService { decision, .. }) => (
            Some(decision.clone()),
            crate::app::autoscaling::next(decision),
        ),
        Err(why) => (None, why.to_string()),
    };
    let cause = decision.as_ref().map(|it| it.cause);
    if let Some(Cause::Held(Hold::LimitElsewhere { .. })) = cause {
        next = format!("{next}; {}", release.manifest.possible_limits(service));
    }
    let spec = release.manifest.services.get(service)?;
    if let Some(at) = spec.next_scheduled_change(now) {
        let (min, wait) = (spec.scheduled_minimum(at), at.since(now).rounded());
        next = format!("{next}; in {wait}, the scheduled minimum is {min}");
    }
    if observations.is_busy(state, loaded, service, now) {
        next = format!("{next}; its work keeps the environment awake");
    }
    if let Some(error) = &signals.external.error {
        next = format!("{next}; reading the external metric failed: {error}");
    }
    let coverage = autoscaled.as_ref().ok().map(|s| (s.frontends, s.ingresses));
    let (frontends, ingresses) = coverage.unwrap_or_default();
    let ready_ids = group.into_iter().flat_map(|group| group.ready());
    let history = release.scaling.get(service);
    Some(Explanation {
        frontends,
        ingresses,
        last_usage: ready_ids
            .filter_map(|id| observations.signals.last_usage(id))
            .max(),
        last_traffic: observations.signals.last_traffic(),
        external: Coverage::of_external(signals, now),
        last_external: signals.external.last,
        policy: super::autoscaled_service::policy_of(release, service, settings),
        bounds: release.bounds(service, settings),
        size,
        desired,
        ready,
        decision,
        measures: measures(signals, size, ready, now),
        p95_usec: signals.p95_usec(now),
        history: signals.history(now).map(point).collect(),
        decisions: history
            .map(|history| history.decisions.iter().rev().cloned().collect())
            .unwrap_or_default(),
        next,
    })
}

fn measures(signals: &ServiceSignals, size: Size, ready: u32, now: Time) -> Vec<Measure> {
    let means_over = |window: Millis| {
        let totals = signals.over(window, now);
        move |signal: Signal| mean(signal, &totals, size, window, ready)
    };
    let (fast, slow) = (
        means_over(Target::FAST_WINDOW),
        means_over(Target::SLOW_WINDOW),
    );
    Signal::ALL
        .into_iter()
        .filter_map(|signal| {
            Some(Measure {
                signal,
                fast: fast(signal)?,
                slow: slow(signal)?,
            })
        })
        .collect()
}

/// Returns the mean per ready frontend, in thousandths of the signal's unit; `None` if the signal
/// does not apply.
fn mean(signal: Signal, totals: &Totals, size: Size, window: Millis, ready: u32) -> Option<u64> {
    // A service with an external metric also has a target for it, so the readings of the decision
    // already show the value.
    if signal == Signal::External {
        return None;
    }
    let (numerator, denominator) = signal.unit_ratio(size)?;
    let time = u128::from(window.0.max(1)) * u128::from(ready.max(1));
    let value = u128::from(signal.amount(totals)) * numerator / (denominator * time);
    Some(u64::try_from(value).unwrap_or(u64::MAX))
}

fn point((at, totals): (Time, Totals)) -> Point {
    const LENGTH_MS: u64 = 10_000;
    let per_second = |amount: u64| amount.saturating_mul(1000) / (LENGTH_MS / 1000);
    Point {
        at,
        cpu_millicores: totals.cpu_usec / LENGTH_MS,
        requests: per_second(totals.requests),
        errors: per_second(totals.errors),
        in_flight: totals.in_flight_ms.saturating_mul(1000) / LENGTH_MS,
        external: totals.external_ms / LENGTH_MS,
        frontends: totals.reported_ms.saturating_mul(1000) / LENGTH_MS,
    }
}
