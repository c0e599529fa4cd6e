//! The `target` policy: runs as many frontends as keep each one at its target.
//!
//! For each signal, `desired = ceil(load / target)`, where the load is the total of all frontends
//! and the target is per frontend. The highest result wins.
//!
//! To scale up, the load is the mean of the slow window, or of the fast window during a burst. A
//! burst begins when the fast window needs twice the ready frontends or they are saturated. It ends
//! one slow window after the last increase that it caused. The load of saturated frontends is
//! estimated from the request counts of the ingresses ([`SignalTarget::demand`]).
//!
//! To scale down, the load is the highest mean within the cooldown, and an increase is kept for the
//! cooldown. A load that fluctuates faster therefore keeps the count that its peaks need.

use super::{Cause, Decision, DecisionInput, Hold};
use crate::{
    Time,
    scaling::{Reading, Signal, TOLERANCE_PERCENT, Target, Totals},
    time::Millis,
};

pub(super) fn decide(question: &DecisionInput<'_>, target: &Target) -> Decision {
    let aims: Vec<Aim> = Signal::ALL
        .into_iter()
        .filter_map(|signal| Aim::of(question, target, signal))
        .collect();
    if aims.is_empty() {
        return question.hold(Hold::NoTarget, Vec::new());
    }
    let desired = question.desired;
    let now: Vec<(Reading, bool)> = aims.iter().filter_map(|aim| aim.now(question)).collect();
    let most = now
        .iter()
        .filter(|(_, over)| *over)
        .map(|(r, _)| r.desired)
        .max();
    let readings =
        |now: Vec<(Reading, bool)>| now.into_iter().map(|(reading, _)| reading).collect();
    if let Some(most) = most.filter(|most| *most > desired) {
        return question.grow(most, readings(now));
    }
    let reach = target.lookback();
    let unsound = aims.iter().find_map(|aim| aim.unsound(question, reach));
    let peaks: Vec<Reading> = aims.iter().map(|aim| aim.peak(question, reach)).collect();
    let least = peaks
        .iter()
        .map(|reading| reading.desired)
        .max()
        .unwrap_or(0);
    // Do not scale down within the tolerance.
    let well_below = peaks
        .iter()
        .all(|peak| percent(peak.value, peak.limit, desired) < u128::from(100 - TOLERANCE_PERCENT));
    if least < desired && well_below && desired > question.least() {
        // Keep an increase for the cooldown, whichever window caused it.
        let asked = question.history.set.max(question.history.grew);
        let waited = question.resting(asked, target.cooldown).or_else(|| {
            let long = target.cooldown > reach;
            let since = question.history.changed().filter(|_| long);
            question.resting(since, target.cooldown)
        });
        return match unsound.or(waited) {
            Some(hold) => question.hold(hold, peaks),
            None => question.shrink(least, peaks),
        };
    }
    match unsound {
        // The count is at its minimum, so an unfilled window is not an obstacle.
        Some(Hold::Filling { .. }) if desired <= question.least() && !now.is_empty() => {
            question.hold(Hold::Steady, readings(now))
        }
        Some(hold) => question.hold(hold, readings(now)),
        None => question.hold(Hold::Steady, readings(now)),
    }
}

/// The window for estimating the demand on saturated frontends. It is shorter than the fast window,
/// which still includes the time before a spike.
const SATURATION_WINDOW: Millis = Millis::seconds(2);
const SECOND: Millis = Millis::seconds(1);

/// A signal with a target.
struct Aim {
    signal: Signal,
    /// The target per frontend, in thousandths of the signal's unit; never 0.
    limit: u64,
    scale: Scale,
}

/// The numerator and denominator that convert an amount per millisecond to thousandths of the
/// signal's unit.
#[derive(Clone, Copy)]
struct Scale(u128, u128);

impl Aim {
    fn of(question: &DecisionInput<'_>, target: &Target, signal: Signal) -> Option<Self> {
        let (limit, scale) = match signal {
            // usec / ms gives millicores.
            Signal::Cpu => {
                let request = u128::from(question.size.cpu_millicores.max(1));
                (target.cpu_percent?, Scale(100_000, request))
            }
            Signal::Memory => {
                let request = question.size.memory_bytes?.div_ceil(1024);
                (
                    target.memory_percent?,
                    Scale(100_000, u128::from(request.max(1))),
                )
            }
            // Converts requests per millisecond to thousandths per second.
            Signal::Requests => (target.rps?, Scale(1_000_000, 1)),
            Signal::InFlight => (target.concurrency?, Scale(1000, 1)),
        };
        Some(Self {
            signal,
            limit: u64::from(limit.max(1)) * 1000,
            scale,
        })
    }

    /// Returns the current reading and whether it exceeds the tolerance; `None` until the fast
    /// window is filled.
    fn now(&self, question: &DecisionInput<'_>) -> Option<(Reading, bool)> {
        let age = self.heard(question).age(question.now);
        if age < Target::FAST_WINDOW {
            return None;
        }
        let slow = Millis(age.0.min(Target::SLOW_WINDOW.0) / 1000 * 1000);
        let of = |window: Millis| self.reading(window, self.load(question, window));
        let demand = self.demand(question, slow);
        let demand = demand.map(|amount| self.reading(SATURATION_WINDOW, amount));
        let (slow, fast) = (of(slow), of(Target::FAST_WINDOW));
        let fast = demand
            .filter(|demand| demand.value > fast.value)
            .unwrap_or(fast);
        let ready = question.ready.max(1);
        let burst = fast.desired >= ready.saturating_mul(Target::BURST)
            || self.signal == Signal::Cpu && fast.value >= saturated(ready)
            || bursting(question);
        let reading = if burst && fast.desired > slow.desired {
            fast
        } else {
            slow
        };
        let load = percent(reading.value, reading.limit, question.desired);
        Some((reading, load > u128::from(100 + TOLERANCE_PERCENT)))
    }

    /// Returns the total in `window`, extrapolated to the frontends without reports.
    fn load(&self, question: &DecisionInput<'_>, window: Millis) -> u64 {
        let flow = question.signals.over(window, question.now);
        let amount = self.amount(&flow);
        match self.signal {
            Signal::Cpu | Signal::Memory => {
                let heard = u128::from(flow.reported_ms);
                let all = heard + u128::from(silent(question, window, flow.reported_ms));
                let amount = u128::from(amount) * all / heard.max(1);
                u64::try_from(amount).unwrap_or(u64::MAX)
            }
            Signal::Requests | Signal::InFlight => amount,
        }
    }

    /// Returns the CPU time needed in [`SATURATION_WINDOW`] if the frontends are saturated: the
    /// measured time, or an estimate from the requests if that is clearly higher.
    ///
    /// Saturated frontends cannot use more than 100 %. At a target of 60 %, their CPU use suggests
    /// 1.67 times the ready count and never reaches [`Target::BURST`]. The estimate multiplies the
    /// requests that the ingresses sent by the CPU time per successful request in the slow window.
    /// Successful requests are those sent, minus errors and the increase of requests in flight.
    fn demand(&self, question: &DecisionInput<'_>, slow: Millis) -> Option<u64> {
        let over = |window, now| question.signals.over(window, now);
        let lately = over(SATURATION_WINDOW, question.now);
        // usec / ms gives millicores.
        let all = u128::from(lately.reported_ms) * u128::from(question.size.cpu_millicores);
        let most = u128::from(Target::SATURATED_PERCENT);
        let saturated = all > 0 && u128::from(lately.cpu_usec) * 100 >= all * most;
        if self.signal != Signal::Cpu || !saturated {
            return None;
        }
        let Totals {
            requests, errors, ..
        } = over(slow, question.now);
        let cpu_usec = self.load(question, slow);
        let begin = Time(question.now.0.saturating_sub(slow.0));
        let in_flight = |now| over(SECOND, now).in_flight_ms / SECOND.0;
        let piled = in_flight(question.now).saturating_sub(in_flight(begin));
        let good = requests.checked_sub(errors.saturating_add(piled));
        let good = good.filter(|good| *good > 0)?;
        let came = lately.requests;
        let usec = u128::from(came) * u128::from(cpu_usec) / u128::from(good);
        // An estimate within the tolerance is noise of the short window.
        let shown = self.load(question, SATURATION_WINDOW);
        let beyond = usec * 100 > u128::from(shown) * u128::from(100 + TOLERANCE_PERCENT);
        Some(u64::try_from(usec).ok().filter(|_| beyond).unwrap_or(shown))
    }

    /// Returns the highest reading within the cooldown.
    fn peak(&self, question: &DecisionInput<'_>, reach: Millis) -> Reading {
        let windows = (Target::SLOW_WINDOW, Target::FAST_WINDOW);
        let (slow, fast) = question
            .signals
            .peaks(windows, reach, question.now, |flow| self.amount(flow));
        let slow = self.reading(Target::SLOW_WINDOW, slow);
        let fast = self.reading(Target::FAST_WINDOW, fast);
        if fast.value > slow.value { fast } else { slow }
    }

    fn reading(&self, window: Millis, amount: u64) -> Reading {
        let Scale(times, divided) = self.scale;
        let value = u128::from(amount) * times / (divided * u128::from(window.0.max(1)));
        let value = u64::try_from(value).unwrap_or(u64::MAX);
        let desired = u32::try_from(value.div_ceil(self.limit)).unwrap_or(u32::MAX);
        Reading {
            signal: self.signal,
            window,
            value,
            limit: self.limit,
            desired,
        }
    }

    fn amount(&self, flow: &Totals) -> u64 {
        match self.signal {
            Signal::Cpu => flow.cpu_usec,
            Signal::Memory => flow.memory_kib_ms,
            Signal::Requests => flow.requests,
            Signal::InFlight => flow.in_flight_ms,
        }
    }

    fn heard<'a>(&self, question: &'a DecisionInput<'_>) -> &'a super::Coverage {
        match self.signal {
            Signal::Cpu | Signal::Memory => &question.frontends,
            Signal::Requests | Signal::InFlight => &question.ingresses,
        }
    }

    fn unsound(&self, question: &DecisionInput<'_>, reach: Millis) -> Option<Hold> {
        let window = Millis(reach.0.max(Target::SLOW_WINDOW.0));
        match self.signal {
            Signal::Cpu | Signal::Memory => question.unsound_usage(window),
            Signal::Requests | Signal::InFlight => question.unsound_traffic(window),
        }
    }
}

/// Returns the frontend-milliseconds that are missing in `window` because ready frontends do not
/// report.
///
/// Ingresses spread requests evenly, so the reporting frontends represent the others. The result is
/// at most `reported_ms`, because a small sample cannot represent a large group.
fn silent(question: &DecisionInput<'_>, window: Millis, heard_ms: u64) -> u64 {
    let of = |count: u32| u64::from(count).saturating_mul(window.0);
    let missing = of(question.ready).saturating_sub(heard_ms);
    missing.min(of(question.unheard())).min(heard_ms)
}

/// Returns the total CPU reading at which `ready` frontends are saturated.
fn saturated(ready: u32) -> u64 {
    u64::from(ready) * u64::from(Target::SATURATED_PERCENT) * 1000
}

/// Whether a burst increased the count within the slow window, which then still includes the time
/// before the burst.
fn bursting(question: &DecisionInput<'_>) -> bool {
    let recent = |decision: &&Decision| question.now.since(decision.at) < Target::SLOW_WINDOW;
    let decisions = question.history.decisions.iter().rev();
    decisions.take_while(recent).any(|decision| {
        let by = decision.readings.first();
        decision.cause == Cause::Grew && by.is_some_and(|r| r.window <= Target::FAST_WINDOW)
    })
}

/// Returns the load in percent of the capacity of `count` frontends at their target.
fn percent(value: u64, limit: u64, count: u32) -> u128 {
    u128::from(value) * 100 / (u128::from(limit) * u128::from(count)).max(1)
}
