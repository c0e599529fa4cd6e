//! The `target` policy: runs enough frontends to keep the load of each at a target value.
//!
//! For each signal, `desired = ceil(load / target)`, where the load is the total of all frontends
//! and the target is per frontend. The highest result wins.
//!
//! To scale up, the load is the mean of the slow window (the last 20 s), or of the fast window (6
//! s) during a burst. A burst begins when the fast window needs twice the ready frontends or they
//! are saturated (use at least 90 % of their requested CPU). It ends one slow window after the last
//! increase that it caused. The load of saturated frontends is estimated from the request counts of
//! the ingresses ([`SignalTarget::demand`]).
//!
//! To scale down, the load is the highest mean within the cooldown (a configured time), and an
//! increase is kept for the cooldown. A load that fluctuates faster therefore keeps the count that
//! its peaks need.
//!
//! The count also stays while the load is within the tolerance ([`TOLERANCE_PERCENT`]) of the
//! target.

use super::{Cause, Coverage, Decision, DecisionInput, Hold, Mode};
use crate::{
    app::autoscaling::{Reading, Signal, TOLERANCE_PERCENT, Target},
    scaling::Totals,
    time::Millis,
};

/// A target that a trial has found.
#[derive(Clone, Copy)]
pub(super) struct RateTarget {
    pub signal: Signal,
    /// In thousandths, per frontend.
    pub limit: u64,
    /// It asks for no more frontends than this.
    pub ceiling: u32,
}

/// Decides for a service without frontends. An unreadable metric may hide work, so it starts one.
pub(super) fn leave_zero(input: &DecisionInput<'_>, target: &Target) -> Decision {
    let external = &input.signals.external;
    let signal = SignalTarget::of(input, target, Signal::External);
    let signal = signal.filter(|_| !input.history.is_manual());
    match signal {
        Some(signal) if external.is_fresh(input.now) && external.value > 0 => {
            let reading = signal.reading(SECOND, external.value.saturating_mul(SECOND.0));
            input.grow(reading.desired, vec![reading])
        }
        Some(_) if external.error.is_some() && !external.is_fresh(input.now) => {
            input.grow(1, Vec::new())
        }
        _ => input.hold(Hold::Steady, Vec::new()),
    }
}

pub(super) fn decide(
    input: &DecisionInput<'_>,
    target: &Target,
    rate: Option<RateTarget>,
) -> Decision {
    let rate = rate.and_then(
        |RateTarget {
             signal,
             limit,
             ceiling,
         }| {
            Some(SignalTarget {
                signal,
                limit,
                ceiling,
                unit_ratio: signal.unit_ratio(input.size)?,
            })
        },
    );
    let signals: Vec<SignalTarget> = Signal::ALL
        .into_iter()
        .filter_map(|signal| SignalTarget::of(input, target, signal))
        .chain(rate)
        .collect();
    if signals.is_empty() {
        return input.hold(Hold::NoTarget, Vec::new());
    }
    let desired = input.desired;
    let current: Vec<(Reading, bool)> = signals
        .iter()
        .filter_map(|signal| signal.current_reading(input))
        .collect();
    let highest = current
        .iter()
        .filter(|(_, exceeds_tolerance)| *exceeds_tolerance)
        .map(|(r, _)| r.desired)
        .max();
    let readings =
        |current: Vec<(Reading, bool)>| current.into_iter().map(|(reading, _)| reading).collect();
    if let Some(highest) = highest.filter(|highest| *highest > desired) {
        return input.grow(highest, readings(current));
    }
    let lookback = target.lookback();
    let incomplete = signals
        .iter()
        .find_map(|signal| signal.incomplete_hold(input, lookback));
    let peaks: Vec<Reading> = signals
        .iter()
        .map(|signal| signal.peak(input, lookback))
        .collect();
    let needed = peaks
        .iter()
        .map(|reading| reading.desired)
        .max()
        .unwrap_or(0);
    // An idle frontend still uses some CPU and memory.
    let is_empty = |it: &Reading| it.signal == Signal::External && it.value == 0;
    let needed = match needed == 1 && peaks.iter().any(is_empty) {
        true => input.lowest().min(1),
        false => needed,
    };
    // Scale down only if every peak is below its target by more than the tolerance.
    let below_tolerance = peaks.iter().all(|peak| {
        load_percent(peak.value, peak.limit, desired) < u128::from(100 - TOLERANCE_PERCENT)
    });
    if needed < desired && below_tolerance && desired > input.lowest() {
        // Keep an increase or a manually set count for the cooldown. If the samples do not cover
        // the whole cooldown, also wait for it after a decrease.
        let increased = input.history.manually_set_at.max(input.history.grew);
        let cooldown_hold = input
            .hold_until_elapsed(increased, target.cooldown)
            .or_else(|| {
                let exceeds_lookback = target.cooldown > lookback;
                let since = input.history.changed().filter(|_| exceeds_lookback);
                input.hold_until_elapsed(since, target.cooldown)
            });
        return match incomplete.or(cooldown_hold) {
            Some(hold) => input.hold(hold, peaks),
            None => input.shrink(needed, peaks),
        };
    }
    match incomplete {
        // The count is at its minimum, so an unfilled window prevents nothing and is not reported.
        Some(Hold::Filling { .. }) if desired <= input.lowest() && !current.is_empty() => {
            input.hold(Hold::Steady, readings(current))
        }
        Some(hold) => input.hold(hold, readings(current)),
        None => input.hold(Hold::Steady, readings(current)),
    }
}

/// The window for estimating the demand on saturated frontends. It is shorter than the fast window,
/// which still includes the time before a spike.
const SATURATION_WINDOW: Millis = Millis::seconds(2);
const SECOND: Millis = Millis::seconds(1);

/// A signal with a target.
struct SignalTarget {
    signal: Signal,
    /// The target per frontend, in thousandths of the signal's unit; never 0.
    limit: u64,
    ceiling: u32,
    /// See [`Signal::unit_ratio`].
    unit_ratio: (u128, u128),
}

impl SignalTarget {
    fn of(input: &DecisionInput<'_>, target: &Target, signal: Signal) -> Option<Self> {
        let thousandths = |limit: u32| u64::from(limit.max(1)) * 1000;
        let limit = match signal {
            Signal::Cpu => thousandths(target.cpu_percent?),
            Signal::Memory => thousandths(target.memory_percent?),
            Signal::Requests => thousandths(target.rps?),
            Signal::InFlight => thousandths(target.concurrency?),
            Signal::External => target.external?.max(1),
        };
        Some(Self {
            signal,
            limit,
            ceiling: u32::MAX,
            unit_ratio: signal.unit_ratio(input.size)?,
        })
    }

    /// Returns the current reading, and whether it is above the target by more than the tolerance;
    /// `None` until the fast window is filled.
    fn current_reading(&self, input: &DecisionInput<'_>) -> Option<(Reading, bool)> {
        let age = self.coverage(input).age(input.now);
        if age < Target::FAST_WINDOW {
            return None;
        }
        let slow = Millis(age.0.min(Target::SLOW_WINDOW.0) / 1000 * 1000);
        let reading_over = |window: Millis| self.reading(window, self.load(input, window));
        let demand = self.demand(input, slow);
        let demand = demand.map(|amount| self.reading(SATURATION_WINDOW, amount));
        let (slow, fast) = (reading_over(slow), reading_over(Target::FAST_WINDOW));
        let fast = demand
            .filter(|demand| demand.value > fast.value)
            .unwrap_or(fast);
        let ready = input.ready.max(1);
        let burst = fast.desired >= ready.saturating_mul(Target::BURST)
            || self.signal == Signal::Cpu && fast.value >= saturation_threshold(ready)
            || bursting(input);
        let reading = if burst && fast.desired > slow.desired {
            fast
        } else {
            slow
        };
        let load = load_percent(reading.value, reading.limit, input.desired);
        // The default target is high, and more than that slows down requests.
        let tolerance = match (input.mode, self.signal) {
            (Mode::Trials | Mode::InternalTrials, Signal::Cpu) => 0,
            _ => TOLERANCE_PERCENT,
        };
        Some((reading, load > u128::from(100 + tolerance)))
    }

    /// Returns the total in `window`. CPU and memory are extrapolated to the frontends without
    /// reports.
    fn load(&self, input: &DecisionInput<'_>, window: Millis) -> u64 {
        let totals = input.signals.over(window, input.now);
        let amount = self.signal.amount(&totals);
        match self.signal {
            Signal::Cpu | Signal::Memory => {
                let reported = u128::from(totals.reported_ms);
                let all = reported + u128::from(unreported_ms(input, window, totals.reported_ms));
                let amount = u128::from(amount) * all / reported.max(1);
                u64::try_from(amount).unwrap_or(u64::MAX)
            }
            Signal::Requests | Signal::InFlight | Signal::External => amount,
        }
    }

    /// Returns the CPU time needed in [`SATURATION_WINDOW`] if the frontends are saturated: the
    /// measured time, or an estimate from the requests if that is clearly higher.
    ///
    /// Saturated frontends cannot use more than 100 %. At a target of 60 %, their CPU use suggests
    /// 1.67 times the ready count and never reaches [`Target::BURST`]. The estimate multiplies the
    /// requests that the ingresses sent by the CPU time per successful request in the slow window.
    /// Successful requests are those sent, minus errors and the increase of requests in flight.
    fn demand(&self, input: &DecisionInput<'_>, slow: Millis) -> Option<u64> {
        let over = |window, now| input.signals.over(window, now);
        let recent = over(SATURATION_WINDOW, input.now);
        // usec / ms gives millicores.
        let all = u128::from(recent.reported_ms) * u128::from(input.size.cpu_millicores);
        let threshold = u128::from(Target::SATURATED_PERCENT);
        let saturated = all > 0 && u128::from(recent.cpu_usec) * 100 >= all * threshold;
        if self.signal != Signal::Cpu || !saturated {
            return None;
        }
        let Totals {
            requests, errors, ..
        } = over(slow, input.now);
        let cpu_usec = self.load(input, slow);
        let begin = input.now.minus(slow);
        let in_flight = |now| over(SECOND, now).in_flight_ms / SECOND.0;
        let queued = in_flight(input.now).saturating_sub(in_flight(begin));
        let successful = requests.checked_sub(errors.saturating_add(queued));
        let successful = successful.filter(|successful| *successful > 0)?;
        let sent = recent.requests;
        let usec = u128::from(sent) * u128::from(cpu_usec) / u128::from(successful);
        // An estimate within the tolerance is noise of the short window.
        let measured = self.load(input, SATURATION_WINDOW);
        let exceeds_tolerance =
            usec * 100 > u128::from(measured) * u128::from(100 + TOLERANCE_PERCENT);
        Some(
            u64::try_from(usec)
                .ok()
                .filter(|_| exceeds_tolerance)
                .unwrap_or(measured),
        )
    }

    /// Returns the highest reading within `lookback`, the part of the cooldown for which samples
    /// are kept.
    fn peak(&self, input: &DecisionInput<'_>, lookback: Millis) -> Reading {
        let windows = (Target::SLOW_WINDOW, Target::FAST_WINDOW);
        let (slow, fast) = input.signals.peaks(windows, lookback, input.now, |totals| {
            self.signal.amount(totals)
        });
        let slow = self.reading(Target::SLOW_WINDOW, slow);
        let fast = self.reading(Target::FAST_WINDOW, fast);
        if fast.value > slow.value { fast } else { slow }
    }

    fn reading(&self, window: Millis, amount: u64) -> Reading {
        let (numerator, denominator) = self.unit_ratio;
        let value = u128::from(amount) * numerator / (denominator * u128::from(window.0.max(1)));
        let value = u64::try_from(value).unwrap_or(u64::MAX);
        let desired = u32::try_from(value.div_ceil(self.limit)).unwrap_or(u32::MAX);
        Reading {
            signal: self.signal,
            window,
            value,
            limit: self.limit,
            desired: desired.min(self.ceiling),
        }
    }

    fn coverage(&self, input: &DecisionInput<'_>) -> Coverage {
        match self.signal {
            Signal::Cpu | Signal::Memory => input.frontends,
            Signal::Requests | Signal::InFlight => input.ingresses,
            Signal::External => Coverage::of_external(input.signals, input.now),
        }
    }

    /// Returns a hold if reports are missing, or do not yet cover `lookback` and the slow window.
    fn incomplete_hold(&self, input: &DecisionInput<'_>, lookback: Millis) -> Option<Hold> {
        let window = Millis(lookback.0.max(Target::SLOW_WINDOW.0));
        match self.signal {
            Signal::Cpu | Signal::Memory => input.usage_hold(window),
            Signal::Requests | Signal::InFlight => input.traffic_hold(window),
            Signal::External => match self.coverage(input) {
                // A new leader has not tried to read it yet.
                coverage @ Coverage { first: None, .. }
                    if input.signals.external.error.is_none() =>
                {
                    coverage.incomplete(window, input.now)
                }
                Coverage { fresh: 0, .. } => Some(Hold::MissingExternalMetric),
                coverage => coverage.incomplete(window, input.now),
            },
        }
    }
}

/// Returns the frontend-milliseconds that are missing in `window` because ready frontends do not
/// report.
///
/// Ingresses spread requests evenly, so the reporting frontends represent the others. The result is
/// at most `reported_ms`, because a small sample cannot represent a large group.
fn unreported_ms(input: &DecisionInput<'_>, window: Millis, reported_ms: u64) -> u64 {
    let frontend_ms = |count: u32| u64::from(count).saturating_mul(window.0);
    let missing = frontend_ms(input.ready).saturating_sub(reported_ms);
    missing
        .min(frontend_ms(input.unreported()))
        .min(reported_ms)
}

/// Returns the total CPU reading at which `ready` frontends are saturated.
fn saturation_threshold(ready: u32) -> u64 {
    u64::from(ready) * u64::from(Target::SATURATED_PERCENT) * 1000
}

/// Whether a burst increased the count within the slow window, which then still includes the time
/// before the burst.
fn bursting(input: &DecisionInput<'_>) -> bool {
    let recent = |decision: &&Decision| input.now.since(decision.at) < Target::SLOW_WINDOW;
    let decisions = input.history.decisions.iter().rev();
    decisions.take_while(recent).any(|decision| {
        let top_reading = decision.readings.first();
        decision.cause == Cause::Grew
            && top_reading.is_some_and(|r| r.window <= Target::FAST_WINDOW)
    })
}

/// Returns the load in percent of the capacity of `count` frontends at their target.
fn load_percent(value: u64, limit: u64, count: u32) -> u128 {
    u128::from(value) * 100 / (u128::from(limit) * u128::from(count)).max(1)
}
