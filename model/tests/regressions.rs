//! Minimal regression tests for bugs that other tests found.
//!
//! `settle` runs the planner and applies its commands until none is left.

use fleet_model::{
    Command, Time,
    app::{environment::LoadedStatus, rollout},
    cluster::node::Lease,
    command::{Advance, EnvironmentOptions, Report},
    ids::{FrontendId, NodeId},
    plan::{IngressObservation, Observations, plan},
    process::frontend::Phase,
};

use crate::common::{
    CheckedState, Fleet, app, build_of, count, digest, environment, prod, registration, removal,
};

/// One node, `shop/prod`, and a release whose two frontends are placed.
fn loaded() -> (CheckedState, Observations) {
    let mut checked = CheckedState::new();
    let observations = Observations {
        workers: [(NodeId(1), Time(10))].into(),
        ..Observations::default()
    };
    for command in [
        Command::RegisterNode(registration(1, Some(1))),
        Command::CreateApp {
            name: "shop".to_owned(),
        },
        build_of("aaaa111", 1),
        Command::Load {
            environment: environment("shop/prod"),
            reference: "aaaa111".to_owned(),
        },
    ] {
        checked.commit(Time(10), command).unwrap();
    }
    checked.settle(&observations, Time(10));
    (checked, observations)
}

fn report(frontend: u64, phase: Phase, address: Option<&str>) -> Command {
    Command::Observe {
        node: NodeId(1),
        reports: vec![Report {
            frontend: FrontendId(frontend),
            phase,
            address: address.map(str::to_owned),
            ports: [].into(),
            listens: None,
            home_status: None,
            pid: None,
            reason: Default::default(),
            exit: None,
        }],
    }
}

fn lease_change(checked: &CheckedState, from: Lease, to: Lease) -> Command {
    checked.lease_change(NodeId(1), from, to)
}

/// Like [`loaded`], but the frontends are healthy and the activation of the release has begun.
fn active() -> (CheckedState, Observations) {
    let (mut checked, observations) = loaded();
    for frontend in 1..=2 {
        let healthy = report(frontend, Phase::Healthy, Some("10.0.0.1:20001"));
        checked.commit(Time(20), healthy).unwrap();
    }
    checked.settle(&observations, Time(20));
    let activate = Command::Activate {
        environment: environment("shop/prod"),
        reference: "aaaa111".to_owned(),
        now: false,
    };
    checked.commit(Time(30), activate).unwrap();
    (checked, observations)
}

#[test]
fn a_repeated_report_changes_nothing() {
    let (mut checked, _) = loaded();
    let healthy = report(1, Phase::Healthy, Some("10.0.0.1:20001"));
    checked.commit(Time(20), healthy.clone()).unwrap();
    let before = checked.state.frontends.clone();
    checked.commit(Time(21), healthy).unwrap();
    checked
        .commit(Time(22), report(1, Phase::Healthy, None))
        .unwrap();
    assert_eq!(checked.state.frontends, before);
}

#[test]
fn a_healthy_frontend_stays_routed_when_its_node_is_lost_twice() {
    let (mut checked, _) = active();
    for (from, to) in [
        (Lease::Ready, Lease::Lost),
        (Lease::Lost, Lease::Ready),
        (Lease::Ready, Lease::Lost),
    ] {
        let mark = lease_change(&checked, from, to);
        checked.commit(Time(40), mark).unwrap();
    }
    assert!(
        checked
            .state
            .frontends
            .values()
            .all(|frontend| frontend.routable())
    );
}

#[test]
fn a_node_with_frontends_can_be_removed_when_lost_but_not_when_suspect() {
    let (mut checked, _) = active();
    let suspect = lease_change(&checked, Lease::Ready, Lease::Suspect);
    checked.commit(Time(40), suspect).unwrap();
    let remove = removal(NodeId(1));
    let rejection = checked.commit(Time(41), remove.clone()).unwrap_err();
    assert_eq!(rejection.code.as_str(), "IN_USE");
    let lost = lease_change(&checked, Lease::Suspect, Lease::Lost);
    checked.commit(Time(42), lost).unwrap();
    checked.commit(Time(43), remove).unwrap();
}

// A build is complete once enough control nodes store a copy. Fewer nodes need fewer copies.
#[test]
fn removing_a_node_completes_a_build_that_waited_for_a_second_copy() {
    let (mut checked, _) = loaded();
    let second = checked
        .commit(Time(11), Command::RegisterNode(registration(2, None)))
        .unwrap();
    checked.commit(Time(12), build_of("bbbb222", 2)).unwrap();
    let available = |checked: &CheckedState| {
        let build = checked
            .state
            .builds
            .values()
            .find(|b| b.digest == digest(2));
        build.unwrap().status == fleet_model::build::BuildStatus::Complete
    };
    assert!(!available(&checked));
    let fleet_model::Detail::Node(node) = second.detail else {
        panic!("{second:?}")
    };
    checked.commit(Time(13), removal(node)).unwrap();
    assert!(available(&checked));
}

// The drain is the phase of a rollout that waits for the requests that began with older routes.
#[test]
fn a_new_leader_ends_a_drain_only_after_the_ingresses_have_reported() {
    let (mut checked, mut observations) = active();
    let status = |busy: bool, route_version, now| IngressObservation {
        last_seen: now,
        applied_route_version: route_version,
        oldest_in_flight_versions: busy
            .then(|| (environment("shop/prod"), route_version - 1))
            .into_iter()
            .collect(),
        ..IngressObservation::default()
    };
    let route_version = checked.state.route_version;
    let busy = status(true, route_version, Time(40));
    observations.ingresses.insert(NodeId(1), [(1, busy)].into());
    checked.settle(&observations, Time(40));
    let phase = |checked: &CheckedState| {
        checked.state.rollouts[&environment("shop/prod")]
            .phase
            .clone()
    };
    assert_eq!(phase(&checked), rollout::Phase::Draining { route_version });

    let mut new_leader = Observations {
        since: Time(50),
        ..Observations::default()
    };
    let planned = plan(&checked.state, &new_leader, Time(51));
    let advances = |command: &Command| matches!(command, Command::AdvanceRollout { .. });
    assert!(!planned.commands.iter().any(advances), "{planned:#?}");
    assert_eq!(
        planned.waiting.first().map(|wait| wait.reason.to_string()),
        Some("the new leader is waiting for a report from n1".to_owned())
    );

    let idle = status(false, route_version, Time(52));
    new_leader.ingresses.insert(NodeId(1), [(1, idle)].into());
    checked.settle(&new_leader, Time(52));
    assert_eq!(phase(&checked), rollout::Phase::Complete { route_version });
}

#[test]
fn a_load_result_is_rejected_unless_the_release_is_loading() {
    let (mut checked, _) = active();
    let (loaded, expected_revision) = {
        let (key, loaded) = checked.state.loaded.iter().next().unwrap();
        assert_eq!(loaded.status, LoadedStatus::Active);
        (key.clone(), loaded.revision)
    };
    for verdict in [
        fleet_model::command::LoadResult::Running,
        fleet_model::command::LoadResult::Failed {
            reason: "late".to_owned(),
        },
    ] {
        let settle = Command::SettleLoaded {
            loaded: loaded.clone(),
            expected_revision,
            verdict,
        };
        assert!(checked.commit(Time(60), settle).is_err());
    }
}

#[test]
fn setting_the_cluster_domain_updates_the_routes() {
    let mut checked = CheckedState::new();
    for command in [
        Command::CreateApp {
            name: "shop".to_owned(),
        },
        Command::InitCluster {
            id: "c1".to_owned(),
            name: "demo".to_owned(),
            domain: "example.org".to_owned(),
        },
    ] {
        checked.commit(Time(1), command).unwrap();
    }
    let key = environment("shop/prod");
    assert_eq!(
        checked.state.route_changes[&key],
        checked.state.route_version
    );
    assert_eq!(checked.state.route_version, 2);
}

#[test]
fn an_environment_that_is_being_destroyed_cannot_become_the_default() {
    let (mut checked, _) = loaded();
    let staging = environment("shop/staging");
    let create = Command::CreateEnvironment {
        app: app("shop"),
        name: "staging".to_owned(),
        options: EnvironmentOptions::default(),
    };
    checked.commit(Time(11), create).unwrap();
    let command = Command::Load {
        environment: staging.clone(),
        reference: "aaaa111".to_owned(),
    };
    checked.commit(Time(12), command).unwrap();
    let destroy = Command::DestroyEnvironment {
        environment: staging.clone(),
    };
    checked.commit(Time(13), destroy).unwrap();
    let default = Command::SetDefaultEnvironment {
        environment: staging,
    };
    let rejection = checked.commit(Time(14), default).unwrap_err();
    assert_eq!(rejection.code.as_str(), "DESTROYING");
}

#[test]
fn a_reactivated_release_is_not_its_own_predecessor() {
    let (mut checked, mut observations) = active();
    let ingress = IngressObservation {
        last_seen: Time(40),
        applied_route_version: u64::MAX,
        ..IngressObservation::default()
    };
    observations
        .ingresses
        .insert(NodeId(1), [(1, ingress)].into());
    let key = environment("shop/prod");
    checked.settle(&observations, Time(40));
    let deactivate = Command::Deactivate {
        environment: key.clone(),
    };
    checked.commit(Time(41), deactivate).unwrap();
    checked.settle(&observations, Time(41));
    let again = Command::Activate {
        environment: key.clone(),
        reference: "previous".to_owned(),
        now: false,
    };
    checked.commit(Time(42), again).unwrap();
    let previous = &checked.state.environments[&key].previous;
    assert_eq!(*previous, fleet_model::app::environment::Previous::None);
}

#[test]
fn a_step_of_another_rollout_is_rejected() {
    let (mut checked, _) = active();
    let current = checked.state.rollouts.values().next().unwrap().clone();
    let advance = Command::AdvanceRollout {
        environment: current.environment,
        rollout: fleet_model::ids::RolloutId(current.id.0 - 1),
        expected_revision: current.revision,
        step: Advance::Drained,
    };
    assert!(checked.commit(Time(50), advance).is_err());
}

#[test]
fn only_the_steps_of_a_first_start_are_left_out_of_the_log() {
    use Phase::{Failed, Fetching, Healthy, Starting};
    let (mut checked, _) = loaded();
    let ids = Vec::from_iter(checked.state.frontends.keys().map(|id| id.0));
    checked
        .commit(Time(10), report(ids[1], Healthy, Some("10.0.0.1:1")))
        .unwrap();
    let kept = |id, phases: &[Phase]| {
        let reports = phases.iter().flat_map(|it| match report(id, *it, None) {
            Command::Observe { reports, .. } => reports,
            _ => unreachable!(),
        });
        Vec::from_iter(
            Report::without_passed_steps(&checked.state, reports)
                .iter()
                .map(|it| it.phase),
        )
    };
    assert_eq!(
        kept(ids[0], &[Fetching, Starting, Healthy, Starting]),
        [Healthy, Starting]
    );
    assert_eq!(kept(ids[0], &[Starting, Failed]), [Starting, Failed]);
    assert_eq!(kept(ids[1], &[Starting, Healthy]), [Starting, Healthy]);
    assert_eq!(
        checked.state.frontends_per_phase(),
        [(Phase::Assigned, 1), (Healthy, 1)].into()
    );
}

#[test]
fn a_release_that_is_promoted_while_it_is_unloaded_keeps_its_count() {
    let mut fleet = Fleet::new(2, &[("web", count(2, |_| {}))]);
    let (environment, name) = (prod(), "aaaa111".to_owned());
    fleet.commit(Command::Unload {
        environment: environment.clone(),
        reference: name.clone(),
    });
    fleet.commit(Command::Promote {
        environment,
        reference: Some(name),
        force: false,
    });
    fleet.advance(120);
    assert_eq!((fleet.active(), fleet.healthy("web").len()), ("aaaa111", 2));
}
