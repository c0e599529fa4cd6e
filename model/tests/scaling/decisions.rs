//! Properties of autoscaling decisions for arbitrary input: bounds, rates and waiting times are
//! respected, and missing samples never cause scaling down.

use fleet_model::{
    Time,
    app::autoscaling::{Cause, Limits, Policy, ScalingHistory, Size, Step, Target},
    scaling::{Coverage, DecisionInput, ScaleDownBlocker, ServiceSignals, Totals, decide},
    time::Millis,
};
use proptest::{collection::vec, option, prelude::*};

/// An owned [`DecisionInput`].
#[derive(Clone, Debug)]
struct Input {
    policy: Policy,
    bounds: Limits,
    size: Size,
    desired: u32,
    ready: u32,
    history: ScalingHistory,
    /// The start and the end of an interval, and the load in it.
    samples: Vec<(Time, Time, Totals)>,
    /// How complete the reports about frontends are; `ingresses` is the same for ingresses.
    frontends: Coverage,
    ingresses: Coverage,
    blocker: Option<ScaleDownBlocker>,
    now: Time,
}

impl Input {
    fn decide(&self) -> fleet_model::app::autoscaling::Decision {
        let mut signals = ServiceSignals::default();
        for (from, to, totals) in &self.samples {
            signals.add(*from, *to, totals);
        }
        decide(&DecisionInput {
            policy: self.policy,
            mode: Default::default(),
            has_spare_cpu: true,
            last_ready: None,
            bounds: self.bounds,
            size: self.size,
            desired: self.desired,
            ready: self.ready,
            history: &self.history,
            signals: &signals,
            frontends: self.frontends,
            ingresses: self.ingresses,
            blocker: self.blocker,
            now: self.now,
        })
    }

    /// Returns the bounds, with the minimum capped at the maximum.
    fn range(&self) -> (u32, u32) {
        (self.bounds.min.min(self.bounds.max), self.bounds.max)
    }

    fn since_change(&self) -> Option<Millis> {
        let times = [
            self.history.grew,
            self.history.shrank,
            self.history.manually_set_at,
        ];
        let last = times.into_iter().flatten().max()?;
        Some(self.now.since(last))
    }
}

/// Generates realistic and impossible amounts.
fn amount() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), 0..2_000_000_u64, any::<u64>(), Just(u64::MAX)]
}

/// Most generated times are within the ten minutes before `NOW`; the others simulate clock jumps.
const NOW: u64 = 1_000_000_000;

fn time_value() -> impl Strategy<Value = Time> {
    prop_oneof![
        8 => (NOW - 600_000..=NOW).prop_map(Time),
        1 => (NOW..NOW + 600_000).prop_map(Time),
        1 => any::<u64>().prop_map(Time),
        1 => Just(Time(u64::MAX)),
        1 => Just(Time(0)),
    ]
}

fn totals() -> impl Strategy<Value = Totals> {
    (amount(), amount(), amount(), amount(), amount(), amount()).prop_map(
        |(reported_ms, cpu_usec, memory_kib_ms, requests, errors, in_flight_ms)| Totals {
            reported_ms,
            cpu_usec,
            memory_kib_ms,
            requests,
            errors,
            in_flight_ms,
            ..Totals::default()
        },
    )
}

fn count() -> impl Strategy<Value = u32> {
    prop_oneof![8 => 0..12_u32, 1 => 0..20_000_u32, 1 => any::<u32>()]
}

fn policy() -> impl Strategy<Value = Policy> {
    let number = || prop_oneof![4 => 0..200_u32, 1 => any::<u32>()];
    let millis = || prop_oneof![4 => 0..700_000_u64, 1 => any::<u64>()].prop_map(Millis);
    let step = (number(), number(), count(), number(), millis()).prop_map(
        |(down_percent, up_percent, remove, add_percent, grace)| {
            Policy::Step(Step {
                down_percent,
                up_percent,
                remove,
                add_percent,
                grace,
            })
        },
    );
    let target_value = || option::of(number());
    let target = (
        target_value(),
        target_value(),
        target_value(),
        target_value(),
        millis(),
    )
        .prop_map(
            |(cpu_percent, memory_percent, rps, concurrency, cooldown)| {
                Policy::Target(Target {
                    cpu_percent,
                    memory_percent,
                    rps,
                    concurrency,
                    external: None,
                    cooldown,
                })
            },
        );
    prop_oneof![step, target]
}

fn coverage() -> impl Strategy<Value = Coverage> {
    (
        count(),
        count(),
        option::of(time_value()),
        option::of(time_value()),
    )
        .prop_map(|(fresh, expected, first, complete_since)| Coverage {
            fresh,
            expected,
            first,
            complete_since,
        })
}

/// Generates a state in which all expected sources have reported, which scaling down requires.
fn complete_coverage() -> impl Strategy<Value = Coverage> {
    (0..12_u32).prop_map(|expected| Coverage {
        fresh: expected,
        expected,
        first: Some(Time(0)),
        complete_since: Some(Time(0)),
    })
}

fn input() -> impl Strategy<Value = Input> {
    let limits = (count(), count()).prop_map(|(min, max)| Limits { min, max });
    let size = (any::<u32>(), option::of(amount())).prop_map(|(cpu, memory_bytes)| Size {
        cpu_millicores: cpu,
        memory_bytes,
    });
    let history = (
        option::of(time_value()),
        option::of(time_value()),
        option::of(time_value()),
    )
        .prop_map(|(grew, shrank, manually_set_at)| ScalingHistory {
            grew,
            shrank,
            manually_set_at,
            ..ScalingHistory::default()
        });
    let blocker = prop_oneof![
        Just(ScaleDownBlocker::Rollout),
        time_value().prop_map(|until| ScaleDownBlocker::Warm { until })
    ];
    let blocker = option::weighted(0.2, blocker);
    let coverage = || prop_oneof![coverage(), complete_coverage()];
    (
        (policy(), limits, size),
        (count(), count(), history),
        vec((time_value(), time_value(), totals()), 0..12),
        (coverage(), coverage(), blocker),
        prop_oneof![4 => Just(Time(NOW)), 1 => time_value()],
    )
        .prop_map(
            |(
                (policy, bounds, size),
                (desired, ready, history),
                samples,
                (frontends, ingresses, blocker),
                now,
            )| Input {
                policy,
                bounds,
                size,
                desired,
                ready,
                history,
                samples,
                frontends,
                ingresses,
                blocker,
                now,
            },
        )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_decision_is_within_bounds_and_matches_its_cause(input in input()) {
        let decision = input.decide();
        let (min, max) = input.range();
        prop_assert!((min..=max).contains(&decision.to), "{decision:?}");
        prop_assert_eq!(decision.from, input.desired);
        let direction = decision.to.cmp(&decision.from);
        let expected = match decision.cause {
            Cause::Grew | Cause::Queued { .. } => std::cmp::Ordering::Greater,
            Cause::Shrank | Cause::DidNotHelp => std::cmp::Ordering::Less,
            Cause::Held(_) => std::cmp::Ordering::Equal,
            Cause::Bounded => direction,
        };
        prop_assert_eq!(direction, expected);
        prop_assert!(decision.line().contains("bounds"));
        prop_assert_eq!(decision, input.decide(), "the decision is not deterministic");
    }

    #[test]
    fn scaling_down_requires_complete_reports(input in input()) {
        let decision = input.decide();
        if decision.cause != Cause::Shrank {
            return Ok(());
        }
        prop_assert!(input.ready > 0);
        prop_assert!(decision.to >= 1, "autoscaling never scales to zero");
        prop_assert_eq!(input.blocker, None);
        let complete = |coverage: Coverage, expected_sources: u32, window: Millis| {
            let since = |time: Option<Time>| time.map(|time| input.now.since(time));
            coverage.fresh >= expected_sources && since(coverage.first).min(since(coverage.complete_since)) >= Some(window)
        };
        let all = input.frontends.expected.max(input.ready);
        match input.policy {
            Policy::Step(_) => prop_assert!(complete(input.frontends, all, Step::DOWN_WINDOW)),
            Policy::Target(target) => {
                // The autoscaler remembers the peak load of only the last five minutes, so a longer
                // cooldown needs no more reports than that.
                let window = target.cooldown.min(Millis::seconds(300)).max(Target::SLOW_WINDOW);
                let memory = target.memory_percent.is_some() && input.size.memory_bytes.is_some();
                if target.cpu_percent.is_some() || memory {
                    prop_assert!(complete(input.frontends, all, window));
                }
                if target.rps.is_some() || target.concurrency.is_some() {
                    prop_assert!(input.ingresses.expected > 0);
                    prop_assert!(complete(input.ingresses, input.ingresses.expected, window));
                }
            }
        }
    }

    #[test]
    fn step_keeps_to_its_rates_and_its_grace_period(input in input()) {
        let decision = input.decide();
        let Policy::Step(step) = input.policy else { return Ok(()) };
        match decision.cause {
            Cause::Grew => {
                let share = u64::from(input.desired) * u64::from(step.add_percent) / 100;
                prop_assert!(u64::from(decision.to - decision.from) <= share.max(1));
            }
            Cause::Queued { .. } | Cause::DidNotHelp => prop_assert!(false, "a trial"),
            Cause::Shrank => prop_assert!(decision.from - decision.to <= step.remove),
            Cause::Bounded | Cause::Held(_) => return Ok(()),
        }
        prop_assert!(input.since_change().is_none_or(|since| since >= step.grace));
    }

    #[test]
    fn target_keeps_a_manual_count_for_the_cooldown(input in input()) {
        let decision = input.decide();
        let Policy::Target(target) = input.policy else { return Ok(()) };
        if decision.cause != Cause::Shrank {
            return Ok(());
        }
        let since = input.history.manually_set_at.map(|set| input.now.since(set));
        prop_assert!(since.is_none_or(|since| since >= target.cooldown));
    }

    /// Fewer reports never cause a lower count, except that they may reduce or prevent an increase.
    #[test]
    fn missing_reports_never_lower_the_count(input in input(), fresh in 0..12_u32) {
        let with_fewer_reports = Input {
            frontends: Coverage { fresh: fresh.min(input.frontends.fresh), ..input.frontends },
            ..input.clone()
        };
        let (all, with_fewer_reports) = (input.decide(), with_fewer_reports.decide());
        prop_assert!(with_fewer_reports.to >= all.to || all.to > all.from, "{all:?}\n{with_fewer_reports:?}");
    }
}

/// The properties above are vacuous unless the generator produces these kinds of decision.
#[test]
fn the_generator_covers_the_main_kinds_of_decision() {
    use proptest::{strategy::ValueTree as _, test_runner::TestRunner};
    let mut runner = TestRunner::deterministic();
    let mut cause_counts = std::collections::BTreeMap::new();
    for _ in 0..20_000 {
        let input = input().new_tree(&mut runner).unwrap().current();
        let cause = match input.decide().cause {
            Cause::Held(hold) => format!("{hold:?}"),
            cause => format!("{cause:?}"),
        };
        let (name, _) = cause.split_once(' ').unwrap_or((&cause, ""));
        *cause_counts
            .entry((name.to_owned(), input.policy.kind()))
            .or_insert(0) += 1;
    }
    for (cause, policy) in [
        ("Grew", "step"),
        ("Shrank", "step"),
        ("Grace", "step"),
        ("Grew", "target"),
        ("Shrank", "target"),
        ("Grace", "target"),
        ("MissingFrontendReports", "step"),
        ("MissingFrontendReports", "target"),
        ("MissingIngressReports", "target"),
        ("Gap", "step"),
        ("Filling", "target"),
        ("AtMaximum", "target"),
        ("Steady", "step"),
        ("NoTarget", "target"),
        ("NothingReady", "step"),
        ("Rollout", "target"),
    ] {
        let times = cause_counts
            .iter()
            .find(|((c, p), _)| c == cause && p.as_str() == policy);
        assert!(
            times.is_some_and(|(_, times)| *times >= 3),
            "{cause} of {policy}: {cause_counts:#?}"
        );
    }
}
