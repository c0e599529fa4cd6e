//! Usage samples that could mislead the autoscaler. The autoscaling simulator found these cases.

use fleet_model::{
    State, Time,
    app::autoscaling::{Decision, Limits, Policy, ScalingHistory, Size, Target},
    ids::{FrontendId, LoadedKey, NodeId},
    process::frontend::{Desired, Frontend, Observed, Phase},
    scaling::{Coverage, DecisionInput, FrontendUsage, ServiceSignals, Signals, Totals, decide},
    time::Millis,
};

use super::cluster::Cluster;
use crate::common::service;

/// An id that the cluster has not assigned.
const ID: FrontendId = FrontendId(1_000);
const NODE: NodeId = NodeId(1);
/// The time of the leader's election.
const ELECTED_AT_MS: u64 = 1_000_000;
/// The CPU time of one core in one second, in microseconds.
const CORE_SECOND: u64 = 1_000_000;

fn second(second: u64) -> Time {
    Time(ELECTED_AT_MS + second * 1000)
}

/// One frontend and its samples.
struct Fixture {
    key: LoadedKey,
    state: State,
    signals: Signals,
}

impl Fixture {
    fn new() -> Fixture {
        let cluster = Cluster::new();
        let mut fixture = Fixture {
            key: cluster.active().0,
            state: cluster.checked.state,
            signals: Signals::new(Time(ELECTED_AT_MS)),
        };
        fixture.phase(Phase::Healthy, 0);
        fixture
    }

    /// Puts the frontend into `phase`, as of second `since`.
    fn phase(&mut self, phase: Phase, since: u64) {
        self.state.put_frontend(Frontend {
            id: ID,
            loaded: self.key.clone(),
            service: service("web"),
            slot: 1,
            incarnation: 1,
            node: NODE,
            placed_at: second(0),
            desired: Desired::Run,
            desired_since: second(0),
            has_long_grace: false,
            observed: Observed {
                phase,
                ..Observed::assigned(second(since))
            },
            revision: 1,
        });
    }

    /// At second `at`, receives a sample that was taken at second `sampled`.
    fn receive(&mut self, at: u64, sampled: u64, cpu_usec: u64) {
        let usage = FrontendUsage {
            frontend: ID,
            sampled: second(sampled),
            cpu_usec,
            memory_bytes: 1 << 20,
            processes: 1,
            listen_queue: 0,
        };
        self.signals
            .record_usage(&self.state, NODE, second(at), &[usage]);
    }

    /// Returns the CPU time that counts as load in the `window` seconds before second `now`.
    fn cpu_usec(&self, window: u64, now: u64) -> u64 {
        let signals = self.signals.of(&self.key, &service("web")).unwrap();
        signals.over(Millis::seconds(window), second(now)).cpu_usec
    }
}

/// If startup counted as load, each start would cause more starts.
#[test]
fn cpu_use_during_startup_is_not_load() {
    let mut fixture = Fixture::new();
    fixture.phase(Phase::Starting, 0);
    for at in 0..10 {
        fixture.receive(at, at, at * 2 * CORE_SECOND);
    }
    assert_eq!(fixture.cpu_usec(10, 10), 0);
    fixture.phase(Phase::Healthy, 10);
    for at in 10..20 {
        fixture.receive(at, at, 18 * CORE_SECOND + at * CORE_SECOND / 10);
    }
    // The second in which the frontend became ready is excluded.
    assert_eq!(fixture.cpu_usec(20, 20), 9 * CORE_SECOND / 10);
}

#[test]
fn a_repeated_old_sample_does_not_count_as_recent() {
    let mut fixture = Fixture::new();
    fixture.receive(0, 0, CORE_SECOND);
    fixture.receive(1, 1, CORE_SECOND);
    assert!(
        fixture.signals.is_fresh(ID, second(2)),
        "an idle frontend is fresh"
    );
    for at in 2..20 {
        fixture.receive(at, 1, CORE_SECOND);
    }
    assert!(!fixture.signals.is_fresh(ID, second(20)));
}

#[test]
fn a_counter_that_falls_and_comes_back_is_not_load() {
    let mut fixture = Fixture::new();
    fixture.receive(0, 0, 3_000 * CORE_SECOND);
    fixture.receive(1, 1, 3_001 * CORE_SECOND);
    fixture.receive(2, 2, 0);
    fixture.receive(3, 3, 3_003 * CORE_SECOND);
    assert_eq!(fixture.cpu_usec(10, 4), 3 * CORE_SECOND);
    // The wrong sample still counts as missing data, which prevents scaling down. `.1` is the time
    // since which no sample is missing.
    let signals = fixture.signals.of(&fixture.key, &service("web")).unwrap();
    assert_eq!(signals.usage_since().unwrap().1, second(2));
}

/// The last valid sample is too old to be the baseline. So the CPU use in between is unknown, and
/// the increase of the counter must not count as load.
#[test]
fn a_counter_that_falls_after_a_silence_and_comes_back_is_not_load() {
    let mut fixture = Fixture::new();
    fixture.receive(0, 0, 3_000 * CORE_SECOND);
    fixture.receive(1, 1, 3_001 * CORE_SECOND);
    for at in 62..64 {
        fixture.receive(at, at, 0);
    }
    fixture.receive(64, 64, 3_060 * CORE_SECOND);
    assert_eq!(fixture.cpu_usec(10, 65), 0);
    let signals = fixture.signals.of(&fixture.key, &service("web")).unwrap();
    assert_eq!(signals.usage_since().unwrap().1, second(64));
    fixture.receive(65, 65, 3_061 * CORE_SECOND);
    assert_eq!(fixture.cpu_usec(10, 65), CORE_SECOND);
}

#[test]
fn a_frontend_whose_counter_was_reset_is_counted_again_later() {
    let mut fixture = Fixture::new();
    fixture.receive(0, 0, 3_000 * CORE_SECOND);
    for at in 1..=80 {
        fixture.receive(at, at, at * CORE_SECOND);
    }
    assert_eq!(fixture.cpu_usec(10, 80), 10 * CORE_SECOND);
}

#[test]
fn cpu_time_is_interpolated_over_short_gaps() {
    let mut fixture = Fixture::new();
    fixture.receive(0, 0, 0);
    fixture.receive(30, 30, 15 * CORE_SECOND);
    assert_eq!(fixture.cpu_usec(20, 30), 10 * CORE_SECOND);
}

/// One minute of low load that ends with `seconds` at `requests` per second. Two frontends
/// together serve 200 requests per second, and further requests fail immediately.
fn overloaded(requests: u64, seconds: u64) -> ServiceSignals {
    let mut signals = ServiceSignals::default();
    signals.mark_usage_reported(second(0));
    for at in 0..60 {
        let burst = at >= 60 - seconds;
        let totals = Totals {
            reported_ms: 2_000,
            cpu_usec: if burst { 2 * CORE_SECOND } else { CORE_SECOND },
            requests: if burst { requests } else { 100 },
            errors: if burst {
                requests.saturating_sub(200)
            } else {
                0
            },
            ..Totals::default()
        };
        signals.add(second(at), second(at + 1), &totals);
    }
    signals
}

fn new_count(signals: &ServiceSignals, desired: u32, history: &ScalingHistory) -> u32 {
    decision_with((2, 2), signals, desired, history).to
}

/// Returns the decision when `fresh` of `ready` frontends have a recent report.
fn decision_with(
    (fresh, ready): (u32, u32),
    signals: &ServiceSignals,
    desired: u32,
    history: &ScalingHistory,
) -> Decision {
    let all = Coverage {
        fresh: ready,
        expected: ready,
        first: Some(second(0)),
        complete_since: Some(second(0)),
    };
    let target = Target {
        cpu_percent: Some(50),
        cooldown: Millis::seconds(60),
        ..Target::default()
    };
    decide(&DecisionInput {
        policy: Policy::Target(target),
        mode: Default::default(),
        has_spare_cpu: true,
        last_ready: None,
        bounds: Limits { min: 1, max: 100 },
        size: Size {
            cpu_millicores: 1000,
            memory_bytes: None,
        },
        desired,
        ready,
        history,
        signals,
        frontends: Coverage { fresh, ..all },
        ingresses: all,
        blocker: None,
        now: second(60),
    })
}

/// One minute of samples at 80 % CPU. `frontends` returns how many frontends report in a given
/// second.
fn samples_of(frontends: impl Fn(u64) -> u64) -> ServiceSignals {
    let mut signals = ServiceSignals::default();
    signals.mark_usage_reported(second(0));
    for at in 0..60 {
        let totals = Totals {
            reported_ms: frontends(at) * 1000,
            cpu_usec: frontends(at) * CORE_SECOND * 4 / 5,
            ..Totals::default()
        };
        signals.add(second(at), second(at + 1), &totals);
    }
    signals
}

/// Each frontend uses 80 %, and the target is 50 %.
#[test]
fn extrapolation_at_most_doubles_the_reported_load() {
    let history = ScalingHistory::default();
    let new_count = |fresh: u32, ready: u32| {
        let decision = decision_with(
            (fresh, ready),
            &samples_of(|_| fresh.into()),
            ready,
            &history,
        );
        (decision.to, decision.line())
    };
    assert_eq!(new_count(4, 4).0, 7, "4 x 80 / 50");
    let (to, line) = new_count(2, 4);
    assert_eq!(to, 7, "{line}");
    assert_eq!(
        line,
        "4 -> 7: cpu 320 % over 20 s asks for ceil(320 / 50) = 7; 4 ready, 2 without a report, \
         bounds 1 to 100"
    );
    assert_eq!(new_count(3, 4).0, 7);
    // Two reports are extrapolated to four, and 4 x 80 % is below 10 x 50 %.
    let (to, line) = new_count(2, 10);
    assert_eq!(to, 10, "{line}");
    assert!(line.starts_with("held at 10: only 2 of 10"), "{line}");
    let (to, line) = new_count(0, 4);
    assert_eq!(to, 4, "{line}");
}

/// If a frontend stops reporting within the averaging window, its load is extrapolated only for the
/// rest of that window.
#[test]
fn only_the_missing_time_is_extrapolated() {
    let history = ScalingHistory::default();
    let signals = samples_of(|at| if at < 50 { 4 } else { 2 });
    let decision = decision_with((2, 4), &signals, 4, &history);
    assert_eq!(decision.readings[0].value, 320_000, "{}", decision.line());
}

/// The CPU use of two cores suggests 4 frontends at 50 %, but 1,000 requests per second of 10 ms
/// each need 20.
#[test]
fn the_demand_on_saturated_frontends_is_estimated_from_requests() {
    let history = ScalingHistory::default();
    assert_eq!(new_count(&overloaded(1_000, 6), 2, &history), 20);
    assert_eq!(new_count(&overloaded(200, 6), 2, &history), 4);
    // A burst of two seconds is enough, but one second may be noise.
    assert_eq!(new_count(&overloaded(1_000, 2), 2, &history), 20);
    assert_eq!(new_count(&overloaded(1_000, 1), 2, &history), 2);
}

#[test]
fn the_count_does_not_fall_during_the_cooldown_after_a_scale_up() {
    let mut history = ScalingHistory {
        grew: Some(second(59)),
        ..ScalingHistory::default()
    };
    assert_eq!(new_count(&overloaded(0, 6), 20, &history), 20);
    history.grew = None;
    assert!(new_count(&overloaded(0, 6), 20, &history) < 20);
}
