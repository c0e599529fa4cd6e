//! Trials for a service that is not public.
//!
//! Nothing counts its requests. Its listen queues show that callers wait, and its CPU use, however low,
//! follows the work that it does.

use super::{
    Cause, Decision, DecisionInput, Hold,
    queue::{LOAD_PERCENT, Service, WARM_UP, wait_after},
    target::{self, RateTarget},
};
use crate::{
    app::autoscaling::{Queueing, Signal, Target, Throughput, TrialStage},
    time::Millis,
};

const WINDOW: Millis = Millis::seconds(6);
/// The CPU use of an idle frontend may be near that of a busy one, so a target grows by itself in this time.
const FADES_IN: Millis = Millis::seconds(3_600);

pub(super) fn decide(input: &DecisionInput<'_>, target: &Target) -> Decision {
    let (service, known) = (
        Service::of(input),
        input.history.queueing.unwrap_or_default(),
    );
    let age = input.now.since(known.since);
    let learned = known
        .capacity
        .filter(|it| it.latency_usec == 0)
        .map(|it| RateTarget {
            signal: Signal::Cpu,
            limit: ((it.rate * LOAD_PERCENT / 100).saturating_mul(FADES_IN.0 + age.0) / FADES_IN.0)
                .max(1),
            ceiling: input.desired,
        });
    let usual = target::decide(input, target, learned);
    let half = Millis(WINDOW.0 / 2);
    // The queue must have begun before the window in which the CPU is measured.
    let queues = [Millis(0), half, WINDOW].into_iter().all(|ago| {
        let totals = input.signals.over(half, input.now.minus(ago));
        totals.waiting_ms > 2 * totals.reported_ms
    });
    let totals = input.signals.over(WINDOW, input.now);
    let each = totals.cpu_usec.saturating_mul(100_000)
        / totals.reported_ms.max(1)
        / u64::from(input.size.cpu_millicores.max(1));
    let remaining = Millis(wait_after(known.failures).0.saturating_sub(age.0));
    match known.stage {
        _ if usual.cause == Cause::Grew => usual,
        TrialStage::Running { .. }
            if service.is_growing(WARM_UP) || input.usage_hold(WINDOW).is_some() =>
        {
            input.hold(Hold::Growing, usual.readings)
        }
        TrialStage::Running { from, before }
            if queues && each * u64::from(input.ready) * 5 <= before.rate * u64::from(from) * 6 =>
        {
            let failures = known.failures + 1;
            let decision = service.limit_to(
                target::decide(input, target, None),
                from,
                wait_after(failures),
            );
            service.enter(
                TrialStage::Failed {
                    count: from,
                    rate: 0,
                },
                Queueing { failures, ..known },
                decision,
            )
        }
        TrialStage::Running { before, .. } => {
            let known = Queueing {
                capacity: Some(before),
                failures: 0,
                ..known
            };
            service.enter(
                TrialStage::None,
                known,
                input.hold(Hold::Steady, usual.readings),
            )
        }
        TrialStage::Failed { .. } if queues && remaining.0 > 0 => {
            input.hold(Hold::LimitElsewhere { remaining }, usual.readings)
        }
        _ if !queues => usual,
        _ if input.desired >= input.bounds.max => input.hold(Hold::QueueAtMaximum, usual.readings),
        _ if service.is_growing(WINDOW) => input.hold(Hold::Growing, usual.readings),
        _ => {
            let (from, before) = (
                input.desired,
                Throughput {
                    rate: each,
                    latency_usec: 0,
                },
            );
            let decision = input.decision(
                input.bounds.clamp(from * 2),
                Cause::Queued { latency: Millis(0) },
                usual.readings,
            );
            service.enter(TrialStage::Running { from, before }, known, decision)
        }
    }
}
