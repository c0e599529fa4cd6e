//! The default policy: `target` with CPU, and trials for a service whose requests queue.
//!
//! A service that waits for a database uses little CPU, and its queue looks the same whether its
//! frontends or the database are the limit. So a trial adds frontends and measures the effect. If they
//! help, the throughput of a frontend before the trial is its capacity, from which the count then
//! follows the request rate. Otherwise they are removed, and the next trial waits.

use super::{
    Cause, Decision, DecisionInput, Hold, ScaleDownBlocker,
    target::{self, RateTarget},
};
use crate::{
    Time,
    app::autoscaling::{Queueing, Signal, Target, Throughput, TrialStage},
    scaling::normal::{HIGH_CONCURRENCY, MIN_RESPONSES},
    time::Millis,
};

/// The shortest of these that has enough responses is used.
const WINDOWS: [Millis; 3] = [Millis(6_000), Millis(20_000), Millis(60_000)];
/// Ingresses report once a second, so the counts of the last second are incomplete.
const REPORT_DELAY: Millis = Millis::seconds(1);
/// A queue at least doubles the latency, and adds this much.
const MIN_DELAY_USEC: u64 = 50_000;
/// Fewer requests at a frontend, in thousandths, are slow for another reason than a queue.
const MIN_CONCURRENCY: u64 = 1_500;
/// If more frontends do not lower a latency below this, the requests have become slower pages.
const HARMLESS_USEC: u64 = 500_000;
/// The share of their capacity at which frontends are kept.
pub(super) const LOAD_PERCENT: u64 = 60;
/// The ingress sends new frontends their full share only after this time.
const SLOW_START: Millis = Millis::seconds(10);
/// While visitors wait, new frontends get this long to show that they help.
pub(super) const WARM_UP: Millis = Millis::seconds(20);
/// How long a trial waits for its frontends, and how far back a failed one undoes increases.
pub(crate) const RECENT: Millis = Millis::seconds(300);
/// The wait after a failed trial. It doubles up to three times.
const FIRST_WAIT: Millis = Millis::seconds(120);

pub(super) fn decide(input: &DecisionInput<'_>, target: &Target) -> Decision {
    let service = Service::of(input);
    let queue = service.queue();
    // While requests queue, only a trial shows whether a higher rate needs more frontends.
    let ceiling = match service.known.stage {
        TrialStage::None if queue.is_none() => u32::MAX,
        TrialStage::Failed { count, .. } => count,
        _ => input.desired,
    };
    let rate = service.capacity().map(|capacity| RateTarget {
        signal: Signal::Requests,
        limit: (capacity * LOAD_PERCENT / 100).max(1),
        ceiling,
    });
    let usual = target::decide(input, target, rate);
    if usual.cause == Cause::Grew {
        return usual;
    }
    match (service.known.stage, queue) {
        (TrialStage::Running { from, before }, _) => service.judge(usual, from, before),
        (TrialStage::Failed { count, rate }, _) => service.wait(usual, count, rate),
        (TrialStage::None, Some(queue)) => service.begin_trial(usual, queue),
        (TrialStage::None, None) => usual,
    }
}

/// The traffic of all frontends in a window.
#[derive(Clone, Copy)]
struct Flow {
    window: Millis,
    /// Requests per second, in thousandths.
    sent: u64,
    served: Throughput,
}

pub(super) struct Service<'a> {
    input: &'a DecisionInput<'a>,
    known: Queueing,
    /// The frontends that get requests. Those on standby for a rollback are ready too.
    count: u32,
    normal_usec: Option<u64>,
    end: Time,
    flow: Option<Flow>,
}

impl<'a> Service<'a> {
    pub(super) fn of(input: &'a DecisionInput<'a>) -> Self {
        let stored = input.history.queueing;
        let normal_usec = match (input.signals.normal, stored) {
            (Some(normal), _) if normal.is_certain => Some(normal.latency_usec),
            (Some(normal), Some(known)) => Some(normal.latency_usec.min(known.normal_usec)),
            (_, known) => known.map(|it| it.normal_usec),
        };
        let end = input.now.minus(REPORT_DELAY);
        let flow = WINDOWS.into_iter().find_map(|window| {
            let is_covered = input.traffic_hold(Millis(0)).is_none()
                && input.ingresses.incomplete(window, end).is_none();
            let totals = is_covered.then(|| input.signals.over(window, end))?;
            Some(Flow {
                window,
                sent: totals.requests.saturating_mul(1_000_000) / window.0,
                served: totals.throughput(window, MIN_RESPONSES)?,
            })
        });
        Self {
            input,
            known: stored.unwrap_or_default(),
            count: input.ready.min(input.desired).max(1),
            normal_usec,
            end,
            flow,
        }
    }

    /// Returns the traffic if requests have queued in both halves of its window.
    fn queue(&self) -> Option<Flow> {
        let flow = self.flow?;
        let half = Millis(flow.window.0 / 2);
        let queued = |end| {
            let totals = self.input.signals.over(half, end);
            totals
                .throughput(half, 1)
                .filter(|it| totals.waiting_ms > 0 || self.is_queue(*it))
        };
        let (_, late) = (queued(self.end.minus(half))?, queued(self.end)?);
        // The first half may have begun before the frontends were saturated.
        let rate = flow.served.rate.max(late.rate);
        Some(Flow {
            served: Throughput { rate, ..late },
            ..flow
        })
    }

    fn is_queue(&self, served: Throughput) -> bool {
        let concurrency = served.per_frontend(self.count).concurrency();
        match self.normal_usec.map(|it| it.max(self.known.harmless_usec)) {
            Some(normal) => {
                concurrency >= MIN_CONCURRENCY
                    && served.latency_usec > normal + normal.max(MIN_DELAY_USEC)
            }
            None => concurrency >= HIGH_CONCURRENCY,
        }
    }

    /// A service that has become twice as fast has more capacity than its trial showed.
    fn capacity(&self) -> Option<u64> {
        let capacity = self.known.capacity.filter(|it| it.latency_usec > 0)?;
        let latency = self.served_in(WINDOWS[2]).map(|it| it.latency_usec);
        let faster = latency.filter(|it| it * 2 < capacity.latency_usec);
        let rate = faster.map_or(capacity.rate, |latency| {
            capacity.rate.saturating_mul(capacity.latency_usec) / latency.max(1)
        });
        Some(rate.max(self.least_capacity().unwrap_or(0)))
    }

    /// A trial during a stall seems to help when the stall ends, and records far too little. But every
    /// frontend can serve one request after another. Half of that leaves time for work after a response.
    fn least_capacity(&self) -> Option<u64> {
        let totals = self.input.signals.over(WINDOWS[2], self.end);
        let until_head = totals.throughput(WINDOWS[2], 1)?.latency_usec;
        // This includes streams, but comes from samples, which miss most short requests.
        let until_end = totals.in_flight_ms.saturating_mul(1_000_000) / totals.responses;
        500_000_000_u64.checked_div(until_head.max(until_end))
    }

    fn served_in(&self, window: Millis) -> Option<Throughput> {
        let totals = self.input.signals.over(window, self.end);
        totals.throughput(window, MIN_RESPONSES)
    }

    /// Whether recently added frontends have served for less than `time`.
    pub(super) fn is_growing(&self, time: Millis) -> bool {
        let input = self.input;
        let is_within = |at: Option<Time>, span| at.is_some_and(|it| self.end.since(it) < span);
        is_within(input.history.grew, RECENT)
            && (input.ready < input.desired || is_within(input.last_ready, time))
    }

    fn is_rolling(&self) -> bool {
        self.input.blocker == Some(ScaleDownBlocker::Rollout)
    }

    fn begin_trial(&self, usual: Decision, queue: Flow) -> Decision {
        let (input, from) = (self.input, self.input.desired);
        if from >= input.bounds.max {
            return input.hold(Hold::QueueAtMaximum, usual.readings);
        }
        let is_draining = self
            .flow
            .is_some_and(|it| it.served.rate * 10 > it.sent * 11);
        if is_draining || self.is_growing(queue.window) {
            return input.hold(Hold::Growing, usual.readings);
        }
        let before = queue.served.per_frontend(self.count);
        let needed = queue.sent / (before.rate * LOAD_PERCENT / 100).max(1) + 1;
        let needed = u32::try_from(needed).unwrap_or(u32::MAX);
        // The effect of a smaller step would be lost in the noise.
        let least = from + from.div_ceil(2);
        // Without spare CPU, each further frontend slows the others, and gets a backlog of its own.
        let to = match self.known.failures {
            0 if input.has_spare_cpu => needed.clamp(least, from * 4),
            _ => least,
        };
        let cause = Cause::Queued {
            latency: Millis(queue.served.latency_usec / 1000),
        };
        let known = Queueing {
            normal_usec: self.normal_usec.unwrap_or(before.latency_usec),
            ..self.known
        };
        let decision = input.decision(input.bounds.clamp(to), cause, usual.readings);
        self.enter(TrialStage::Running { from, before }, known, decision)
    }

    fn judge(&self, usual: Decision, from: u32, before: Throughput) -> Decision {
        let input = self.input;
        let Some(flow) = self.flow else {
            return match input.now.since(self.known.since) < RECENT {
                true => input.hold(Hold::Growing, usual.readings),
                false => self.enter(TrialStage::None, self.known, usual),
            };
        };
        let served = flow.served;
        let added = before.rate * u64::from(self.count.saturating_sub(from));
        let gain = served.rate.saturating_sub(before.rate * u64::from(from));
        let is_saturated = added > 0 && gain * 3 >= added * 2;
        let is_served = served.rate * 10 >= flow.sent * 9;
        let is_faster = served.latency_usec * 2 <= before.latency_usec;
        let has_gained = gain * 5 > before.rate * u64::from(from);
        let is_overloaded = input.signals.over(flow.window, self.end).waiting_ms > 0;
        let is_slow = is_overloaded || self.is_queue(served);
        // A queue that remains needs the next trial soon. Otherwise the old queue may drain first.
        let settling = match is_slow && is_saturated {
            true => Millis(0),
            false => SLOW_START,
        };
        if self.is_growing(Millis(flow.window.0 + settling.0)) {
            return input.hold(Hold::Growing, usual.readings);
        }
        let has_ended =
            !is_slow && (has_gained || served.latency_usec < before.latency_usec * 3 / 4);
        if is_saturated || is_served && (is_faster || has_ended) {
            let capacity = self.measured_capacity(before, served, is_slow);
            let known = Queueing {
                capacity: Some(capacity),
                failures: 0,
                ..self.known
            };
            let hold = Hold::Helped {
                capacity: capacity.rate,
            };
            return self.enter(TrialStage::None, known, input.hold(hold, usual.readings));
        }
        // Cold frontends, and those that a rollout adds and stops, distort the throughput of each.
        if is_overloaded && has_gained && self.is_rolling() {
            return self.enter(TrialStage::None, self.known, usual);
        }
        if is_overloaded && self.is_growing(Millis(flow.window.0 + WARM_UP.0)) {
            return input.hold(Hold::Growing, usual.readings);
        }
        if is_served && !has_gained && served.latency_usec < HARMLESS_USEC {
            let known = Queueing {
                harmless_usec: served.latency_usec,
                ..self.known
            };
            let decision = self.lower_to(&usual, from).unwrap_or(usual);
            return self.enter(TrialStage::None, known, decision);
        }
        let (count, capacity) = match has_gained {
            true => {
                let is_slow = served.latency_usec >= before.latency_usec;
                let capacity = self.measured_capacity(before, served, is_slow);
                (frontends_for(served, before.rate), Some(capacity))
            }
            false => {
                let capacity = self.capacity().filter(|_| !is_served);
                let used = capacity.map(|it| frontends_for(served, it));
                let count = used.unwrap_or(from).max(self.count_before_growth());
                (count.min(from), self.known.capacity)
            }
        };
        let known = Queueing {
            capacity,
            failures: self.known.failures + 1,
            ..self.known
        };
        let (count, rate) = (count.min(input.desired), served.rate);
        let decision = self.limit_to(usual, count, wait_after(known.failures));
        self.enter(TrialStage::Failed { count, rate }, known, decision)
    }

    /// The throughput before a trial is too low if the service had stalled for a moment. It is at
    /// least what a frontend has served earlier, unless the requests have become slower.
    fn measured_capacity(
        &self,
        before: Throughput,
        after: Throughput,
        is_slow: bool,
    ) -> Throughput {
        let latency_usec = match is_slow {
            true => self.known.normal_usec,
            false => after.latency_usec,
        };
        let earlier = self.input.signals.normal.map_or(0, |it| {
            let slowed = after.latency_usec.max(it.latency_usec).max(1);
            it.peak_rate.saturating_mul(it.latency_usec) / slowed
        });
        Throughput {
            rate: before.rate.max(earlier),
            latency_usec,
        }
    }

    fn count_before_growth(&self) -> u32 {
        let decisions = self.input.history.decisions.iter();
        let recent = decisions.filter(|it| self.known.since.since(it.at) < RECENT);
        recent.map(|it| it.from).min().unwrap_or(self.input.desired)
    }

    /// Keeps the count of a failed trial until the next one is due, or the limit has moved.
    fn wait(&self, usual: Decision, count: u32, rate: u64) -> Decision {
        let (input, since) = (self.input, self.known.since);
        let remaining = since.plus(wait_after(self.known.failures)).since(input.now);
        // Frontends that start lower the throughput for a moment, as they do in a trial or a rollout.
        let is_comparable = self.end.since(since) >= WINDOWS[1] && !self.is_rolling();
        let recent = self.served_in(WINDOWS[1]).filter(|_| is_comparable);
        let has_moved = recent.is_some_and(|it| it.rate * 4 > rate * 5);
        let is_due = has_moved || remaining.0 == 0;
        match self.queue() {
            // A rollout may have prevented the decrease.
            _ if count < input.desired && input.history.changed() <= Some(since) && !is_due => {
                self.limit_to(usual, count, remaining)
            }
            Some(queue) if is_due => self.begin_trial(usual, queue),
            Some(_) => input.hold(Hold::LimitElsewhere { remaining }, usual.readings),
            None if is_due => {
                let known = Queueing {
                    failures: 0,
                    ..self.known
                };
                self.enter(TrialStage::None, known, usual)
            }
            None => usual,
        }
    }

    pub(super) fn limit_to(&self, usual: Decision, count: u32, remaining: Millis) -> Decision {
        let hold = Hold::LimitElsewhere { remaining };
        let lowered = self.lower_to(&usual, count);
        lowered.unwrap_or_else(|| self.input.hold(hold, usual.readings))
    }

    /// Lowers the count at once, as far as CPU use and the bounds allow. A rollout prevents that.
    fn lower_to(&self, usual: &Decision, count: u32) -> Option<Decision> {
        let input = self.input;
        let cpu = usual.readings.iter().find(|it| it.signal == Signal::Cpu);
        let to = count
            .max(cpu.map_or(0, |it| it.desired))
            .max(input.lowest());
        (to < input.desired && input.blocker != Some(ScaleDownBlocker::Rollout))
            .then(|| input.decision(to, Cause::DidNotHelp, usual.readings.clone()))
    }

    pub(super) fn enter(&self, stage: TrialStage, known: Queueing, decision: Decision) -> Decision {
        let since = self.input.now;
        Decision {
            queueing: Some(Queueing {
                stage,
                since,
                ..known
            }),
            ..decision
        }
    }
}

/// Returns how many saturated frontends, each of this rate, reach the throughput. Both are measured,
/// so a small excess is not worth another frontend.
fn frontends_for(served: Throughput, rate: u64) -> u32 {
    u32::try_from((served.rate + rate * 2 / 3) / rate.max(1)).unwrap_or(u32::MAX)
}

pub(super) fn wait_after(failures: u32) -> Millis {
    Millis(FIRST_WAIT.0 << failures.saturating_sub(1).min(3))
}
