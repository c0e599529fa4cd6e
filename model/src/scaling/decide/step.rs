//! The `step` policy: adds or removes frontends in steps when CPU use crosses a threshold,
//! with a minimum time between changes (the grace period).

use super::{Decision, DecisionInput, Hold};
use crate::{
    app::autoscaling::{Reading, Signal, Step},
    scaling::Totals,
    time::Millis,
};

pub(super) fn decide(input: &DecisionInput<'_>, step: &Step) -> Decision {
    let now = input.now;
    let desired = input.desired;
    let up_mean = {
        // Frontends that are starting or have no report count as idle.
        let starting = desired.saturating_sub(input.ready);
        let idle = u64::from(input.unreported()) + u64::from(starting);
        mean(input, Step::UP_WINDOW, idle)
    };
    let down_mean = mean(input, Step::DOWN_WINDOW, 0);
    let share = u64::from(desired) * u64::from(step.add_percent) / 100;
    let increased = desired.saturating_add(u32::try_from(share.max(1)).unwrap_or(u32::MAX));
    let decreased = desired.saturating_sub(step.remove);
    // `value` and `limit` are in thousandths of a percent. `needed` is the frontend count that the
    // reading calls for.
    let reading = |window, value, percent: u32, needed| Reading {
        signal: Signal::Cpu,
        window,
        value,
        limit: u64::from(percent) * 1000,
        desired: needed,
    };
    // Returns a hold until the first CPU sample is at least `window` old.
    let filling_hold = |window: Millis| {
        let age = input.frontends.age(now);
        let remaining = Millis(window.0.saturating_sub(age.0));
        (remaining.0 > 0).then_some(Hold::Filling { remaining })
    };
    if let Some(up_mean) = up_mean
        && up_mean > u64::from(step.up_percent) * 1000
    {
        let readings = vec![reading(
            Step::UP_WINDOW,
            up_mean,
            step.up_percent,
            increased,
        )];
        let blocking_hold = filling_hold(Step::UP_WINDOW).or_else(|| {
            // At the maximum, report the maximum instead of the grace period, because waiting would
            // not help.
            let can_grow = input.bounds.max > desired;
            input
                .hold_until_elapsed(input.history.changed(), step.grace)
                .filter(|_| can_grow)
        });
        return match blocking_hold {
            Some(hold) => input.hold(hold, readings),
            None => input.grow(increased, readings),
        };
    }
    let readings: Vec<Reading> = up_mean
        .map(|up_mean| reading(Step::UP_WINDOW, up_mean, step.up_percent, desired))
        .into_iter()
        .collect();
    if let Some(down_mean) = down_mean
        && down_mean < u64::from(step.down_percent) * 1000
        && desired > input.lowest()
        && step.remove > 0
    {
        let readings = vec![reading(
            Step::DOWN_WINDOW,
            down_mean,
            step.down_percent,
            decreased,
        )];
        let blocking_hold = input
            .usage_hold(Step::DOWN_WINDOW)
            .or_else(|| input.hold_until_elapsed(input.history.changed(), step.grace));
        return match blocking_hold {
            Some(hold) => input.hold(hold, readings),
            None => input.shrink(decreased, readings),
        };
    }
    match input.usage_hold(Step::UP_WINDOW) {
        Some(hold) => input.hold(hold, readings),
        None => input.hold(Hold::Steady, readings),
    }
}

/// Returns the mean CPU use in `window`, in thousandths of a percent of the CPU that a frontend
/// requests, with `idle` additional frontends at zero. `None` without samples.
fn mean(input: &DecisionInput<'_>, window: Millis, idle: u64) -> Option<u64> {
    let Totals {
        reported_ms,
        cpu_usec,
        ..
    } = input.signals.over(window, input.now);
    let all_ms = reported_ms.saturating_add(idle.saturating_mul(window.0));
    if reported_ms == 0 {
        return None;
    }
    // usec / ms gives millicores. The factor 100,000 converts a ratio to thousandths of a percent.
    let request_ms = u128::from(all_ms) * u128::from(input.size.cpu_millicores.max(1));
    let share = u128::from(cpu_usec) * 100_000 / request_ms;
    Some(u64::try_from(share).unwrap_or(u64::MAX))
}
