//! Manual counts, limits and the settings of the autoscaling policies.
//!
//! `cluster.target(50)` sets a target of 50 % CPU. `cluster.demand` is the total load in
//! millicores, of which each frontend can use 1000. `advance` and `run_until` take seconds.

use fleet_model::{
    Command,
    app::autoscaling::{Limits, PolicyKind},
    command::{AutoscalingChange, Code, Scale, TargetsChange},
    time::Millis,
};

use super::cluster::{Cluster, prod};

#[test]
fn changing_a_setting_selects_its_policy() {
    let mut cluster = Cluster::new();
    let policy = |cluster: &Cluster| {
        let environment = &cluster.checked.state.environments[&prod()];
        environment.settings.autoscaling.policy
    };
    assert_eq!(policy(&cluster), PolicyKind::Target);
    cluster.set(AutoscalingChange::GracePeriod(Millis::seconds(60)));
    assert_eq!(policy(&cluster), PolicyKind::Step);
    let last = cluster.checked.state.events.values().next_back().unwrap();
    let expected = "autoscaling grace period 5 min -> 1 min, and the policy target -> step";
    assert_eq!(last.message, expected);
    cluster.set(AutoscalingChange::Cooldown(Millis::seconds(60)));
    assert_eq!(policy(&cluster), PolicyKind::Target);
}

#[test]
fn a_manual_count_stays_for_the_cooldown_and_then_follows_the_load() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.advance(400);
    cluster.commit(Command::SetDesired {
        environment: prod(),
        reference: None,
        count: 8,
    });
    let elapsed = cluster.run_until(900, |cluster| cluster.count() < 8);
    assert!((295..=310).contains(&elapsed), "{elapsed} s");
    assert_eq!(cluster.count(), 2);
}

#[test]
fn a_service_with_equal_bounds_gets_no_decisions() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.commit(Command::Scale(Scale {
        environment: prod(),
        service: "web".to_owned(),
        count: Some(3),
        min: Some(3),
        max: Some(3),
        cpu_millicores: None,
        memory_bytes: None,
    }));
    cluster.demand = 9_000;
    cluster.advance(300);
    assert_eq!(cluster.count(), 3);
    assert!(
        cluster.decisions().is_empty(),
        "{:#?}",
        cluster.decision_lines()
    );
}

#[test]
fn new_limits_apply_immediately_and_cap_the_count() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.demand = 4_000;
    cluster.run_until(300, |cluster| cluster.count() == 8);
    cluster.commit(Command::SetLimits {
        environment: prod(),
        limits: Limits { min: 2, max: 5 },
    });
    assert_eq!(cluster.count(), 5);
    cluster.advance(120);
    assert_eq!(cluster.count(), 5);
    let last_line = cluster.decision_lines().pop().unwrap();
    assert!(
        last_line.starts_with("held at 5: the load needs more than the maximum"),
        "{last_line}"
    );
}

#[test]
fn a_deploy_keeps_the_count() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.demand = 2_000;
    cluster.run_until(300, |cluster| cluster.count() == 4);
    cluster.build("bbbb222", 2, crate::common::web());
    cluster.promote("bbbb222");
    cluster.run_until(120, |cluster| cluster.active().1.name == "bbbb222");
    assert_eq!(cluster.count(), 4);
    cluster.advance(60);
    assert_eq!(cluster.count(), 4, "{:#?}", cluster.decision_lines());
}

#[test]
fn invalid_settings_are_rejected_and_valid_ones_applied() {
    let mut cluster = Cluster::new();
    let targets = |cpu, rps| {
        AutoscalingChange::Targets(TargetsChange {
            cpu_percent: cpu,
            rps,
            ..TargetsChange::default()
        })
    };
    let invalid_changes = [
        AutoscalingChange::Thresholds {
            down_percent: 80,
            up_percent: 80,
        },
        AutoscalingChange::Thresholds {
            down_percent: 20,
            up_percent: 2000,
        },
        AutoscalingChange::Rates {
            remove: 0,
            add_percent: 10,
        },
        AutoscalingChange::Rates {
            remove: 1,
            add_percent: 0,
        },
        AutoscalingChange::GracePeriod(Millis::seconds(59)),
        AutoscalingChange::Cooldown(Millis::seconds(7200)),
        targets(Some(Some(0)), None),
        // `Some(None)` removes a target, here the only one.
        targets(Some(None), None),
    ];
    for change in invalid_changes {
        let before = cluster.checked.state.environments[&prod()].settings.clone();
        let requested = Command::SetAutoscaling {
            environment: prod(),
            change,
        };
        let rejection = cluster.checked.commit(cluster.now, requested).unwrap_err();
        assert_eq!(rejection.code, Code::InvalidValue, "{change:?}");
        assert_eq!(cluster.checked.state.environments[&prod()].settings, before);
    }
    for valid_change in [
        AutoscalingChange::Thresholds {
            down_percent: 10,
            up_percent: 60,
        },
        AutoscalingChange::Rates {
            remove: 2,
            add_percent: 50,
        },
        AutoscalingChange::GracePeriod(Millis::seconds(60)),
        AutoscalingChange::Policy(PolicyKind::Target),
        // The only target can be removed if another is added.
        targets(Some(None), Some(Some(100))),
        AutoscalingChange::Cooldown(Millis(0)),
    ] {
        cluster.set(valid_change);
    }
    let last = cluster.checked.state.events.values().next_back().unwrap();
    assert_eq!(last.message, "autoscaling cooldown 5 min -> 0 ms");
    let set = cluster.checked.state.environments[&prod()]
        .settings
        .autoscaling;
    assert_eq!((set.target.cpu_percent, set.target.rps), (None, Some(100)));
}

fn set_bounds(cluster: &mut Cluster, min: u32, max: u32) {
    cluster.commit(Command::SetLimits {
        environment: prod(),
        limits: Limits { min, max },
    });
    cluster.signals.forget(&cluster.checked.state);
}

#[test]
fn autoscaling_resumes_after_a_fixed_count() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    set_bounds(&mut cluster, 2, 2);
    cluster.advance(15);
    set_bounds(&mut cluster, 2, 20);
    cluster.demand = 2000;
    cluster.advance(120);
    assert!(cluster.count() > 2);
}

#[test]
fn a_lower_count_that_the_load_undoes_at_once_stops_no_frontend() {
    let mut cluster = Cluster::new();
    cluster.target(50);
    cluster.demand = 3_000;
    cluster.advance(400);
    let before = cluster.checked.state.frontends.clone();
    assert_eq!(before.len(), 6);
    cluster.commit(Command::SetDesired {
        environment: prod(),
        reference: None,
        count: 4,
    });
    cluster.tick();
    assert!(cluster.count() >= 6, "{:#?}", cluster.decision_lines());
    let frontends = &cluster.checked.state.frontends;
    assert!(before.keys().all(|id| frontends[id].healthy()));
}
