//! Frontend counts follow the load: they increase quickly, decrease slowly, and each decision is
//! explained.
//!
//! `demand` is the total CPU load in millicores, and a frontend can use one core. `target(n)`
//! selects the `target` policy at n % CPU.

use fleet_model::{
    app::autoscaling::{Cause, Hold, PolicyKind},
    command::{AutoscalingChange, TargetsChange},
    plan::scaling::explain,
    time::Millis,
};

use super::cluster::Cluster;
use crate::common::service;

#[test]
fn a_tenfold_load_gets_its_first_new_frontend_within_three_seconds_plus_startup() {
    let mut cluster = Cluster::new();
    cluster.policy(PolicyKind::Target);
    cluster.set(AutoscalingChange::Targets(TargetsChange {
        cpu_percent: Some(None),
        concurrency: Some(Some(2)),
        ..TargetsChange::default()
    }));
    cluster.advance(120);
    assert_eq!(cluster.count(), 2);
    cluster.demand = 2_000;
    let start_up = cluster.start_up.0 / 1000;
    let elapsed = cluster.run_until(30, |cluster| cluster.healthy() > 2);
    assert!(
        elapsed <= 3 + start_up,
        "{elapsed} s: {:#?}",
        cluster.decision_lines()
    );
    let elapsed = cluster.run_until(60, |cluster| cluster.healthy() >= 9);
    assert!(
        elapsed <= 10,
        "{elapsed} s: {:#?}",
        cluster.decision_lines()
    );
}

/// The load needs 9.3 frontends at the CPU target. The CPU use of two saturated frontends does not
/// reveal that, and waiting clients send no more requests, so the demand becomes visible only as
/// frontends are added.
#[test]
fn saturated_frontends_are_scaled_up_in_quick_steps() {
    let mut cluster = Cluster::new();
    cluster.target(70);
    cluster.advance(120);
    cluster.demand = 6_500;
    let elapsed = cluster.run_until(30, |cluster| cluster.count() > 2);
    assert!(elapsed <= 7, "{elapsed} s: {:#?}", cluster.decision_lines());
    assert_eq!(cluster.count(), 4);
    let elapsed = cluster.run_until(120, |cluster| cluster.healthy() >= 9);
    assert!(
        elapsed <= 60,
        "{elapsed} s: {:#?}",
        cluster.decision_lines()
    );
    cluster.advance(100);
    // Nine frontends would use 72 %, and the default target of 70 % has no upward tolerance.
    assert_eq!(cluster.count(), 10, "{:#?}", cluster.decision_lines());
}

#[test]
fn a_low_load_scales_down_to_the_minimum_after_the_cooldown() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.demand = 1_900;
    cluster.run_until(240, |cluster| cluster.count() == 4);
    cluster.advance(100);
    cluster.demand = 100;
    let elapsed = cluster.run_until(900, |cluster| cluster.count() < 4);
    assert!((290..=370).contains(&elapsed), "{elapsed} s");
    // The load is averaged over a window, so the count takes one more window to reach the minimum.
    let elapsed = cluster.run_until(900, |cluster| cluster.count() == 2);
    assert!(elapsed <= 60, "{elapsed} s");
    let last = cluster.decisions().pop().unwrap();
    assert_eq!(last.cause, Cause::Shrank);
    assert_eq!(
        last.line(),
        "4 -> 2: cpu 73 % over 20 s asks for ceil(73 / 50) = 2; 4 ready, bounds 2 to 20"
    );
    let events = &cluster.checked.state.events;
    let event = events
        .values()
        .rev()
        .find(|event| event.message.contains("4 -> 2"))
        .unwrap();
    assert!(event.message.starts_with("web 4 -> 2: "), "{event:?}");
}

#[test]
fn step_adds_and_removes_by_its_rates_and_not_within_the_grace_period() {
    let mut cluster = Cluster::new();
    cluster.policy(PolicyKind::Step);
    cluster.demand = 20_000;
    let elapsed = cluster.run_until(400, |cluster| cluster.count() > 2);
    // The mean can cross a threshold before the new load fills the whole window.
    assert!(elapsed >= 90, "the window is two minutes: {elapsed}");
    assert_eq!(cluster.count(), 3);
    let elapsed = cluster.run_until(400, |cluster| cluster.count() > 3);
    assert!(
        elapsed >= 295,
        "the grace period is five minutes: {elapsed}"
    );
    assert_eq!(cluster.count(), 4);
    cluster.demand = 0;
    let elapsed = cluster.run_until(900, |cluster| cluster.count() < 4);
    assert!(elapsed >= 295, "the window is six minutes: {elapsed}");
    assert_eq!(cluster.count(), 3);
    let elapsed = cluster.run_until(900, |cluster| cluster.count() < 3);
    assert!(
        elapsed >= 295,
        "the grace period is five minutes: {elapsed}"
    );
    cluster.advance(900);
    assert_eq!(cluster.count(), 2, "the minimum");
}

#[test]
fn the_count_settles_under_an_oscillating_load() {
    for period in [4, 10, 12, 60, 120] {
        let mut cluster = Cluster::new();
        cluster.target(50);
        let mut changes_at_half_time = 0;
        for second in 0..1200_u64 {
            let angle = (second % period) as f64 / period as f64 * std::f64::consts::TAU;
            cluster.demand = (1_500.0 + 900.0 * angle.sin()) as u64;
            cluster.tick();
            if second == 600 {
                changes_at_half_time = cluster.changes();
            }
        }
        let changes = cluster.changes();
        assert!(
            changes <= 6,
            "{changes} changes at {period} s: {:#?}",
            cluster.decision_lines()
        );
        assert_eq!(
            changes,
            changes_at_half_time,
            "still changing at {period} s: {:#?}",
            cluster.decision_lines()
        );
    }
}

#[test]
fn missing_agent_reports_prevent_scaling_down_until_they_resume() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.set(AutoscalingChange::Cooldown(Millis::seconds(60)));
    cluster.demand = 1_900;
    cluster.run_until(240, |cluster| cluster.count() == 4);
    cluster.advance(120);
    let muted = {
        let frontends = cluster.checked.state.frontends.values();
        frontends.map(|frontend| frontend.node).next().unwrap()
    };
    cluster.muted_agents.insert(muted);
    cluster.demand = 100;
    cluster.advance(600);
    assert_eq!(cluster.count(), 4, "missing data lowers nothing");
    let last_decision = cluster.decisions().pop().unwrap();
    assert!(
        matches!(last_decision.cause, Cause::Held(Hold::MissingFrontendReports { reported, expected: 4 }) if reported < 4),
        "{last_decision:?}"
    );
    assert!(
        last_decision
            .line()
            .contains("frontends have reported recently")
    );
    cluster.muted_agents.clear();
    let elapsed = cluster.run_until(300, |cluster| cluster.count() == 2);
    assert!(
        elapsed >= 55,
        "the gap must leave the window first: {elapsed}"
    );
}

/// The load of frontends without reports is extrapolated, and the decision states this.
#[test]
fn missing_agent_reports_do_not_prevent_scaling_up() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.demand = 1_900;
    cluster.run_until(240, |cluster| cluster.count() == 4);
    cluster.advance(60);
    let mut count_by_node = std::collections::BTreeMap::<_, u32>::new();
    for frontend in cluster.checked.state.frontends.values() {
        *count_by_node.entry(frontend.node).or_default() += 1;
    }
    let muted = *count_by_node
        .iter()
        .max_by_key(|(_, count)| **count)
        .unwrap()
        .0;
    cluster.muted_agents.insert(muted);
    cluster.advance(60);
    assert_eq!(cluster.count(), 4, "missing reports alone change nothing");
    cluster.demand = 3_000;
    let elapsed = cluster.run_until(60, |cluster| cluster.count() >= 6);
    assert!(elapsed <= 45, "{elapsed} s");
    cluster.advance(120);
    assert_eq!(cluster.count(), 6, "{:#?}", cluster.decision_lines());
    let lines = cluster.decision_lines();
    assert!(
        lines
            .iter()
            .any(|line| line.contains(" without a report, ")),
        "{lines:#?}"
    );
}

/// A cluster that is scaled only by requests, with a target of `rps`.
fn by_requests(rps: u32) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.policy(PolicyKind::Target);
    cluster.set(AutoscalingChange::Cooldown(Millis::seconds(60)));
    cluster.set(AutoscalingChange::Targets(TargetsChange {
        cpu_percent: Some(None),
        rps: Some(Some(rps)),
        ..TargetsChange::default()
    }));
    cluster
}

#[test]
fn missing_ingress_reports_prevent_scaling_down_by_requests() {
    let mut cluster = by_requests(40);
    cluster.demand = 2_000;
    cluster.run_until(300, |cluster| cluster.count() >= 4);
    cluster.advance(120);
    let before = cluster.count();
    cluster.muted_ingresses.insert(fleet_model::ids::NodeId(2));
    cluster.demand = 100;
    cluster.advance(300);
    assert_eq!(cluster.count(), before);
    let last_decision = cluster.decisions().pop().unwrap();
    assert_eq!(
        last_decision.cause,
        Cause::Held(Hold::MissingIngressReports {
            reported: 2,
            expected: 3
        })
    );
    cluster.muted_ingresses.clear();
    // The ingress has reported before, so its pause counts as missing samples and the earlier
    // samples are kept.
    cluster.run_until(5, |cluster| {
        let last = cluster.decisions().pop().unwrap();
        matches!(last.cause, Cause::Held(Hold::Gap { .. }))
    });
    assert_eq!(cluster.count(), before);
    cluster.run_until(300, |cluster| cluster.count() == 2);
}

#[test]
fn a_gap_in_ingress_reports_does_not_delay_scaling_up() {
    let mut cluster = by_requests(10);
    cluster.advance(60);
    assert_eq!(cluster.count(), 2);
    cluster.muted_ingresses.insert(fleet_model::ids::NodeId(2));
    cluster.advance(20);
    cluster.muted_ingresses.clear();
    cluster.demand = 2_000;
    let elapsed = cluster.run_until(10, |cluster| cluster.count() > 2);
    assert!(elapsed <= 3, "scaling up took {elapsed} s");
}

#[test]
fn a_new_leader_neither_repeats_an_increase_nor_scales_down() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.start_up = Millis::seconds(30);
    cluster.demand = 1_600;
    cluster.run_until(60, |cluster| cluster.count() > 2);
    let autoscaled = cluster.count();
    cluster.elect_leader();
    for _ in 0..20 {
        cluster.tick();
        // The two ready frontends are saturated, but the starting ones already count as capacity.
        assert_eq!(
            cluster.count(),
            autoscaled,
            "{:#?}",
            cluster.decision_lines()
        );
    }
    cluster.run_until(200, |cluster| cluster.healthy() >= 4);
    cluster.demand = 100;
    cluster.elect_leader();
    let before = cluster.count();
    for _ in 0..290 {
        cluster.tick();
        assert_eq!(cluster.count(), before, "the windows are not filled");
    }
    cluster.run_until(300, |cluster| cluster.count() == 2);
}

#[test]
fn a_new_leader_respects_the_grace_period() {
    let mut cluster = Cluster::new();
    cluster.policy(PolicyKind::Step);
    cluster.demand = 20_000;
    cluster.run_until(400, |cluster| cluster.count() > 2);
    cluster.advance(60);
    cluster.elect_leader();
    let elapsed = cluster.run_until(400, |cluster| cluster.count() > 3);
    assert!(
        elapsed >= 235,
        "{elapsed} s: {:#?}",
        cluster.decision_lines()
    );
    assert_eq!(cluster.count(), 4);
}

#[test]
fn unplaceable_frontends_are_reported_and_placed_once_there_is_capacity() {
    use fleet_model::rules::report::Reason;
    let mut spec = crate::common::web();
    spec.requests.cpu_millicores = Some(1000);
    let mut cluster = Cluster::with_service(spec);
    // Three nodes of two cores each.
    for node in 1..=3 {
        cluster.commit(facts(node, 2_000));
    }
    cluster.target(25);
    cluster.demand = 1_950;
    cluster.advance(120);
    assert_eq!((cluster.count(), cluster.healthy()), (6, 6));
    let lines = cluster.decision_lines();
    assert!(
        lines
            .last()
            .unwrap()
            .contains("the load needs 2 more frontends"),
        "{lines:#?}"
    );
    // The minimum is a request of the user, which does not stop at what fits.
    cluster.commit(fleet_model::Command::SetLimits {
        environment: crate::common::prod(),
        limits: fleet_model::app::autoscaling::Limits { min: 8, max: 20 },
    });
    cluster.advance(20);
    assert_eq!(cluster.healthy(), 6);
    let wanted = cluster.count();
    let reason = cluster
        .last_plan
        .waiting
        .iter()
        .find_map(|waiting| match &waiting.reason {
            Reason::NoNode { missing, .. } => Some((*missing, waiting.reason.to_string())),
            _ => None,
        });
    let (missing, message) = reason.expect("the missing frontends are reported");
    assert_eq!(missing, wanted - 6);
    assert_eq!(
        message,
        format!(
            "no node can take {missing} more of web, 6 of {wanted} are placed: 3 have too little free CPU"
        )
    );
    cluster.commit(facts(2, 8_000));
    cluster.run_until(30, |cluster| cluster.healthy() == wanted);
}

#[test]
fn the_count_stops_at_the_memory_that_the_nodes_have() {
    use fleet_model::{Command, cluster::node::NodeMemory, command::Measurement};
    let mut cluster = Cluster::new();
    let state = cluster.checked.state.clone();
    let nodes = |mib: u64| {
        let memory = NodeMemory {
            limit_bytes: mib << 20,
            ..NodeMemory::default()
        };
        Command::RecordMemory(
            state
                .nodes
                .keys()
                .map(|it| Measurement::Node(*it, memory))
                .collect(),
        )
    };
    let size = state
        .loaded
        .keys()
        .map(|it| Measurement::Service(it.clone(), crate::common::service("web"), 300 << 20));
    cluster.commit(Command::RecordMemory(size.collect()));
    cluster.commit(nodes(700));
    cluster.target(25);
    cluster.demand = 1_950;
    cluster.advance(150);
    assert_eq!((cluster.count(), cluster.healthy()), (6, 6));
    let problems = crate::common::problems_of_prod(&cluster.checked.state, &[]);
    assert!(
        problems[0].contains("2 more frontends, and the nodes lack the 600 MiB"),
        "{problems:?}"
    );
    cluster.commit(nodes(1_000));
    cluster.run_until(30, |cluster| cluster.healthy() == 8);
}

/// Returns the command that records the CPU capacity of a node.
pub(super) fn facts(node: u64, cpu_millicores: u64) -> fleet_model::Command {
    fleet_model::Command::RecordFacts {
        node: fleet_model::ids::NodeId(node),
        facts: fleet_model::cluster::node::Facts {
            version: "1".to_owned(),
            boot: "b".to_owned(),
            cpu_millicores,
            memory_bytes: 64 << 30,
            capabilities: Vec::new(),
        },
    }
}

#[test]
fn an_unchanged_count_is_explained() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.advance(100);
    let (key, _) = cluster.active();
    let explain = |cluster: &Cluster| {
        let state = &cluster.checked.state;
        explain(
            state,
            &cluster.observations,
            &key,
            &service("web"),
            cluster.now,
        )
        .unwrap()
    };
    let steady = explain(&cluster);
    assert_eq!(steady.next, "no change (2 frontends)");
    assert_eq!((steady.desired, steady.ready), (2, 2));
    // Memory is not measured, because the service has no memory request or limit. The values are
    // means per frontend, in thousandths.
    let measured: Vec<(&str, u64)> = steady
        .measures
        .iter()
        .map(|m| (m.signal.as_str(), m.slow))
        .collect();
    assert_eq!(
        measured,
        [("cpu", 10_000), ("requests", 9_000), ("in flight", 1_000)]
    );
    let last = steady.history.last().unwrap();
    // `frontends` is in thousandths.
    assert_eq!((last.frontends, last.cpu_millicores), (2_000, 200));
    assert!(steady.p95_usec.is_some());
    cluster.demand = 2_000;
    cluster.run_until(200, |cluster| cluster.count() == 4);
    cluster.elect_leader();
    cluster.advance(20);
    let after_election = explain(&cluster);
    assert!(
        after_election
            .next
            .starts_with("no change (4 frontends): collecting samples for another"),
        "{}",
        after_election.next
    );
}
