//! Autoscaling during rollouts. `cluster.target(N)` sets a CPU target of N percent, `demand` is in
//! millicores (a frontend can use 1,000), and `count()` is the desired number of frontends of the
//! active release. Times are in seconds.

use fleet_model::{
    Command,
    app::autoscaling::{Cause, Hold},
    app::{environment::LoadedStatus, rollout::Phase},
    command::{AutoscalingChange, Scale, Setting, TargetsChange},
    manifest::Service,
    time::Millis,
};

use super::cluster::{Cluster, prod};
use crate::common::{service, web};

/// Starts a promotion while the load exceeds the capacity of two frontends.
fn growing() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.start_up = Millis::seconds(5);
    cluster.build("bbbb222", 2, web());
    cluster.advance(30);
    cluster.demand = 4_000;
    cluster.promote("bbbb222");
    cluster
}

#[test]
fn a_promotion_in_the_middle_of_growth_ends_with_what_the_load_needs() {
    let mut cluster = growing();
    let mut max = 0;
    cluster.run_until(120, |cluster| cluster.active().1.name == "bbbb222");
    while cluster.checked.state.is_rolling(&prod()) {
        cluster.tick();
        max = max.max(cluster.count());
        assert!(cluster.count() <= 20 && cluster.healthy() >= 2);
    }
    assert!(
        max > 2,
        "the count must grow during the rollout: {:#?}",
        cluster.decision_lines()
    );
    let phase = &cluster.checked.state.rollouts[&prod()].phase;
    assert!(matches!(phase, Phase::Complete { .. }), "{phase:?}");
    cluster.run_until(120, |cluster| cluster.healthy() == 8);
    cluster.advance(60);
    assert_eq!(cluster.count(), 8, "{:#?}", cluster.decision_lines());
}

#[test]
fn after_a_cancelled_promotion_the_old_release_keeps_the_raised_count() {
    let mut cluster = growing();
    let targets = |cluster: &Cluster| {
        let roll = cluster.checked.state.rollouts[&prod()]
            .rolling_update()
            .cloned()
            .unwrap();
        (
            roll.targets[&service("web")],
            roll.outgoing[&service("web")],
        )
    };
    cluster.run_until(60, |cluster| targets(cluster).0 > 2);
    let (target, rollback_target) = targets(&cluster);
    assert_eq!(target, rollback_target);
    cluster.commit(Command::CancelRollout {
        environment: prod(),
    });
    cluster.run_until(120, |cluster| !cluster.checked.state.is_rolling(&prod()));
    assert_eq!(cluster.active().1.name, "aaaa111");
    assert!(cluster.count() >= rollback_target);
    cluster.run_until(120, |cluster| cluster.healthy() == 8);
}

/// The cluster is full, so new frontends fit only after old ones have stopped, and the autoscaler
/// stops at what fits.
#[test]
fn a_full_cluster_does_not_block_a_promotion() {
    let cluster = promoted_with_capacity(3, web());
    assert_eq!(cluster.count(), 3, "{:#?}", cluster.decision_lines());
    assert_eq!(cluster.healthy(), 3, "the capacity is used");
}

/// The cluster is full, and `deployment.maximum` requires old frontends to stop before new ones
/// start.
#[test]
fn autoscaling_does_not_block_a_promotion_without_surge() {
    let mut spec = web();
    spec.deployment.maximum = 100;
    let cluster = promoted_with_capacity(2, spec);
    assert_eq!(cluster.healthy(), 2, "the capacity is used");
}

fn promoted_with_capacity(frontends: u64, mut spec: Service) -> Cluster {
    spec.requests.cpu_millicores = Some(1000);
    let mut cluster = Cluster::with_service(spec.clone());
    for node in 1..=3 {
        cluster.commit(Command::RecordFacts {
            node: fleet_model::ids::NodeId(node),
            facts: fleet_model::cluster::node::Facts {
                version: "1".to_owned(),
                boot: "b".to_owned(),
                cpu_millicores: if node <= frontends { 1_000 } else { 500 },
                memory_bytes: 64 << 30,
                capabilities: Vec::new(),
            },
        });
    }
    cluster.target(50);
    cluster.build("bbbb222", 2, spec);
    cluster.advance(30);
    cluster.promote("bbbb222");
    cluster.demand = 6_000;
    let elapsed = cluster.run_until(300, |cluster| {
        let phase = &cluster.checked.state.rollouts[&prod()].phase;
        matches!(phase, Phase::Complete { .. })
    });
    assert!(elapsed < 120, "{elapsed} s");
    cluster
}

#[test]
fn nothing_scales_down_during_a_rollout() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.demand = 2_000;
    cluster.run_until(200, |cluster| cluster.count() == 4);
    cluster.build("bbbb222", 2, web());
    cluster.demand = 100;
    cluster.advance(200);
    // The new release never becomes healthy, so the promotion lasts until its deadline.
    cluster.start_up = Millis::seconds(10_000);
    cluster.promote("bbbb222");
    while cluster.checked.state.is_rolling(&prod()) {
        assert!(cluster.healthy() >= 4, "{:#?}", cluster.decision_lines());
        cluster.tick();
    }
    let histories = cluster
        .checked
        .state
        .loaded
        .values()
        .flat_map(|loaded| loaded.scaling.values());
    let recorded = histories
        .flat_map(|history| history.decisions.iter())
        .any(|decision| decision.cause == Cause::Held(Hold::Rollout));
    assert!(
        recorded,
        "the history records that the rollout prevents scaling down"
    );
}

#[test]
fn a_replaced_release_keeps_its_count_for_a_while_and_then_scales_down() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.demand = 2_000;
    cluster.run_until(200, |cluster| cluster.count() == 4);
    cluster.build("bbbb222", 2, web());
    cluster.commit(Command::Load {
        environment: prod(),
        reference: "bbbb222".to_owned(),
    });
    let status_of = |cluster: &Cluster, name: &str| {
        let loaded = cluster.checked.state.loaded.values();
        let loaded = loaded
            .filter(|l| l.name == name)
            .map(|l| (l.status.clone(), l.desired[&service("web")]));
        loaded.max_by_key(|(_, count)| *count)
    };
    cluster.run_until(60, |cluster| {
        status_of(cluster, "bbbb222").unwrap().0 == LoadedStatus::Running
    });
    cluster.commit(Command::Activate {
        environment: prod(),
        reference: "bbbb222".to_owned(),
        now: false,
    });
    cluster.run_until(60, |cluster| cluster.active().1.name == "bbbb222");
    assert_eq!(
        cluster.count(),
        4,
        "the new release has the count of the old one"
    );
    cluster.run_until(60, |cluster| !cluster.checked.state.is_rolling(&prod()));
    let elapsed = cluster.run_until(2_000, |cluster| {
        status_of(cluster, "aaaa111").unwrap().1 < 4
    });
    assert!(
        elapsed >= 890,
        "the rollback window is fifteen minutes: {elapsed} s"
    );
    cluster.run_until(120, |cluster| {
        status_of(cluster, "aaaa111") == Some((LoadedStatus::Running, 2))
    });
}

#[test]
fn a_release_that_awaits_activation_scales_up_with_the_active_one() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.build("bbbb222", 2, web());
    cluster.commit(Command::Load {
        environment: prod(),
        reference: "bbbb222".to_owned(),
    });
    cluster.advance(30);
    // Raise the count, so that the activation must wait for more frontends to start.
    cluster.commit(Command::Scale(Scale {
        environment: prod(),
        service: "web".to_owned(),
        count: Some(4),
        min: None,
        max: None,
        cpu_millicores: None,
        memory_bytes: None,
    }));
    cluster.advance(10);
    cluster.start_up = Millis::seconds(20);
    cluster.commit(Command::Activate {
        environment: prod(),
        reference: "bbbb222".to_owned(),
        now: false,
    });
    cluster.demand = 4_000;
    cluster.run_until(120, |cluster| cluster.active().1.name == "bbbb222");
    assert!(cluster.count() >= 8, "{}", cluster.count());
}

/// A release has no traffic until it takes over. That must not scale it down afterwards.
#[test]
fn a_release_that_takes_over_keeps_the_count_that_the_load_needs() {
    for (by_requests, by_activation) in [(false, false), (false, true), (true, false), (true, true)]
    {
        let mut cluster = Cluster::new();
        cluster.target(50);
        cluster.set(AutoscalingChange::Cooldown(Millis::seconds(10)));
        cluster.commit(Command::Set(Setting::Guard(prod(), Millis::seconds(3))));
        if by_requests {
            cluster.set(AutoscalingChange::Targets(TargetsChange {
                cpu_percent: Some(None),
                rps: Some(Some(48)),
                ..TargetsChange::default()
            }));
        }
        cluster.build("bbbb222", 2, web());
        cluster.commit(Command::Load {
            environment: prod(),
            reference: "bbbb222".to_owned(),
        });
        cluster.demand = 4_000;
        cluster.run_until(300, |cluster| cluster.count() >= 8);
        cluster.advance(1_000);
        assert_eq!(cluster.count(), 8, "{:#?}", cluster.decision_lines());
        if by_activation {
            cluster.commit(Command::Activate {
                environment: prod(),
                reference: "bbbb222".to_owned(),
                now: false,
            });
        } else {
            cluster.promote("bbbb222");
        }
        cluster.run_until(200, |cluster| cluster.active().1.name == "bbbb222");
        for second in 0..100 {
            assert!(
                cluster.count() >= 8,
                "by requests {by_requests}, by activation {by_activation}, {second} s: {:#?}",
                cluster.decision_lines()
            );
            cluster.tick();
        }
    }
}
