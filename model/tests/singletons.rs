//! Singletons: when a replacement may be placed, and that a worker kills its singletons before it
//! is marked as lost.
//!
//! `settle` runs the planner until it has nothing more to do.

use fleet_model::{
    Command, Time,
    cluster::node::{LOST_AFTER, Lease, SINGLETONS_KILLED_AFTER},
    command::{NewBuild, Report},
    ids::{FrontendId, NodeId},
    manifest::Service,
    plan::{IngressObservation, Observations},
    process::frontend::{Desired, Frontend, Phase},
    time::Millis,
};

use crate::common::{CheckedState, app, digest, drain, environment, manifest, registration, web};

/// Returns a cluster of two nodes, their last reports, and a singleton that is healthy on one of
/// them.
fn healthy() -> (CheckedState, Observations, Frontend) {
    let mut checked = CheckedState::new();
    let singleton = Service {
        singleton: true,
        ..web()
    };
    let build = NewBuild {
        app: app("shop"),
        name: "aaaa111".to_owned(),
        message: "a change".to_owned(),
        digest: digest(1),
        size: 10,
        manifest: manifest(&[("clock", singleton)]),
        stored_on: NodeId(1),
        environment: None,
        description: None,
        images: Vec::new(),
        layers: Vec::new(),
        commit: None,
    };
    for command in [
        Command::RegisterNode(registration(1, Some(1))),
        Command::RegisterNode(registration(2, None)),
        Command::CreateApp {
            name: "shop".to_owned(),
        },
        Command::CreateBuild(build),
        Command::RecordCopy {
            digest: digest(1),
            node: NodeId(2),
        },
        Command::SetLimits {
            environment: environment("shop/prod"),
            limits: fleet_model::app::autoscaling::Limits { min: 1, max: 1 },
        },
        Command::Load {
            environment: environment("shop/prod"),
            reference: "aaaa111".to_owned(),
        },
    ] {
        checked.commit(Time(10), command).unwrap();
    }
    let observations = reports_of(&[1, 2], Time(10));
    checked.settle(&observations, Time(10));
    let placed = only_frontend(&checked);
    let report = observed(&placed, Phase::Healthy);
    checked.commit(Time(20), report).unwrap();
    checked.settle(&observations, Time(20));
    let placed = only_frontend(&checked);
    (checked, observations, placed)
}

/// Returns observations in which the worker and the ingress of each of `nodes` last reported at
/// `at`.
fn reports_of(nodes: &[u64], at: Time) -> Observations {
    let ingress = IngressObservation {
        last_seen: at,
        applied_route_version: u64::MAX,
        ..IngressObservation::default()
    };
    Observations {
        since: Time(0),
        workers: nodes.iter().map(|node| (NodeId(*node), at)).collect(),
        ingresses: nodes
            .iter()
            .map(|node| (NodeId(*node), [(1, ingress.clone())].into()))
            .collect(),
        ..Observations::default()
    }
}

fn only_frontend(checked: &CheckedState) -> Frontend {
    let all: Vec<_> = checked.state.frontends.values().collect();
    let [one] = all.as_slice() else {
        panic!("one frontend expected: {all:#?}")
    };
    (*one).clone()
}

fn observed(frontend: &Frontend, phase: Phase) -> Command {
    Command::Observe {
        node: frontend.node,
        reports: vec![Report {
            frontend: frontend.id,
            phase,
            address: Some("10.0.0.1:20001".to_owned()),
            ports: [].into(),
            listens: None,
            home_status: None,
            pid: None,
            reason: Default::default(),
            exit: None,
        }],
    }
}

fn other_frontends(checked: &CheckedState, except: FrontendId) -> Vec<&Frontend> {
    let all = checked.state.frontends.values();
    all.filter(|frontend| frontend.id != except).collect()
}

#[test]
fn a_singleton_is_stopped_and_replaced_only_once_its_worker_is_lost() {
    let (mut checked, mut observations, first) = healthy();
    let elsewhere = NodeId(if first.node == NodeId(1) { 2 } else { 1 });
    let silent_at = Time(20);
    for second in 1..15 {
        let now = Time(20 + second * 1_000);
        observations.workers.insert(elsewhere, now);
        checked.settle(&observations, now);
        assert!(
            other_frontends(&checked, first.id).is_empty(),
            "after {second} s"
        );
    }
    let lost_at = silent_at.plus(LOST_AFTER);
    observations.workers.insert(elsewhere, lost_at);
    checked.settle(&observations, lost_at);
    let lost_frontend = &checked.state.frontends[&first.id];
    assert_eq!(
        (lost_frontend.observed.phase, lost_frontend.desired),
        (Phase::Lost, Desired::Stop)
    );
    let [second] = other_frontends(&checked, first.id)[..] else {
        panic!("one replacement expected: {:#?}", checked.state.frontends)
    };
    assert_eq!(second.node, elsewhere);

    // The worker returns and reports the stop. Only the replacement remains.
    let second = second.id;
    observations.workers.insert(first.node, lost_at);
    checked.settle(&observations, lost_at);
    let report = observed(&first, Phase::Stopped);
    checked.commit(lost_at, report).unwrap();
    checked.settle(&observations, lost_at);
    assert_eq!(only_frontend(&checked).id, second);
}

#[test]
fn a_drained_singleton_ends_before_its_replacement_is_placed() {
    let (mut checked, _, first) = healthy();
    // By this time, every ingress has reported to the leader.
    let observations = reports_of(&[1, 2], Time(16_000));
    let drained = drain(first.node, true);
    checked.commit(Time(16_000), drained).unwrap();
    for now in [16_000, 17_000] {
        checked.settle(&observations, Time(now));
        assert!(other_frontends(&checked, first.id).is_empty(), "at {now}");
    }
    assert_eq!(
        only_frontend(&checked).desired,
        Desired::Stop,
        "its desired state must be Stop"
    );
    for phase in [Phase::Stopping, Phase::Stopped] {
        assert!(
            other_frontends(&checked, first.id).is_empty(),
            "before {phase}"
        );
        checked
            .commit(Time(17_100), observed(&first, phase))
            .unwrap();
        checked.settle(&observations, Time(17_100));
    }
    let second = only_frontend(&checked);
    assert_ne!((second.id, second.node), (first.id, first.node));
}

#[test]
fn a_delayed_lease_expiry_is_stale_if_the_worker_was_ready_since() {
    let (mut checked, _, first) = healthy();
    let node = first.node;
    let suspect = checked.lease_change(node, Lease::Ready, Lease::Suspect);
    checked.commit(Time(4_000), suspect).unwrap();
    let late = checked.lease_change(node, Lease::Suspect, Lease::Lost);
    // The worker becomes ready, which may allow it to keep its singletons running, and then suspect
    // again.
    for (from, to) in [
        (Lease::Suspect, Lease::Ready),
        (Lease::Ready, Lease::Suspect),
    ] {
        let mark = checked.lease_change(node, from, to);
        checked.commit(Time(16_000), mark).unwrap();
    }
    assert_eq!(
        checked
            .commit(Time(16_000), late)
            .unwrap_err()
            .code
            .as_str(),
        "STALE"
    );
    assert_eq!(only_frontend(&checked).observed.phase, Phase::Healthy);
}

/// The worker counts from when it sent the last confirmed heartbeat, and the leader from when it
/// received the last heartbeat. Both clock rates may be wrong by 5 %, a hundred times what NTP
/// allows.
#[test]
fn a_singleton_is_killed_before_its_worker_is_marked_as_lost() {
    let silence = lost_after();
    // Clock milliseconds per real second.
    let rates = [950, 1_000, 1_050];
    let mut smallest_margin = i64::MAX;
    for (worker_rate, leader_rate) in rates.iter().flat_map(|w| rates.map(|l| (*w, l))) {
        // The worker sends a heartbeat every second until the partition. The last confirmations may
        // be lost.
        for (delay, unconfirmed, partition_at) in partition_scenarios() {
            let period = 1_000 * 1_000 / worker_rate;
            let heartbeats: Vec<u64> = (0..)
                .map(|n| n * period)
                .take_while(|at| *at <= partition_at)
                .collect();
            let received = heartbeats[heartbeats.len() - 1] + delay;
            let sent = heartbeats[heartbeats.len().saturating_sub(1 + unconfirmed)];
            let killed_at = sent + SINGLETONS_KILLED_AFTER.0 * 1_000 / worker_rate;
            let lost = received + silence.0 * 1_000 / leader_rate;
            let margin = lost.cast_signed() - killed_at.cast_signed();
            assert!(
                margin > 0,
                "{worker_rate} {leader_rate} {delay} {partition_at}: {margin}"
            );
            smallest_margin = smallest_margin.min(margin);
        }
    }
    assert!(
        smallest_margin >= 500,
        "the smallest margin was {smallest_margin} ms"
    );
}

/// Returns combinations of the network delay in ms, the number of unconfirmed heartbeats, and the
/// start of the partition in ms.
fn partition_scenarios() -> impl Iterator<Item = (u64, usize, u64)> {
    let delays = [0, 1, 200, 2_900, 9_000];
    let unconfirmed = [0, 1, 3];
    let moments = (5_000..6_100).step_by(37);
    delays.into_iter().flat_map(move |delay| {
        let moments = moments.clone();
        unconfirmed.into_iter().flat_map(move |lost| {
            let moments = moments.clone();
            moments.map(move |partition_at| (delay, lost, partition_at))
        })
    })
}

/// Measures the time without heartbeats after which the planner marks a worker as lost.
fn lost_after() -> Millis {
    let (mut checked, observations, first) = healthy();
    let (node, began) = (first.node, observations.workers[&first.node]);
    for silence in (0..20_000).step_by(250) {
        let now = began.plus(Millis(silence));
        checked.settle(&observations, now);
        if checked.state.nodes[&node].lease == Lease::Lost {
            return Millis(silence);
        }
    }
    panic!("never lost")
}
