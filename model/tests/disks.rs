//! Build retention, and planning around full disks.
//!
//! The files of a build are copied to other nodes.

use std::collections::BTreeSet;

use fleet_model::{
    Command, Time,
    build::{Blob, Build},
    cluster::node::Lease,
    command::NewBuild,
    ids::{BuildId, NodeId},
    plan::plan,
    rules::{copies, retention::Retention},
};

use crate::{
    builds::build_with_step,
    common::{Fleet, count, digest, manifest, prod, web},
};

/// Returns a cluster in which the build `aaaa111` is active.
fn cluster(nodes: u64) -> Fleet {
    Fleet::new(nodes, &[("web", count(1, |_| ()))])
}

/// Creates the build `bNUMBER`, which has nothing for a worker to build.
fn build(fleet: &mut Fleet, number: u64, with_release: bool) {
    let Command::CreateBuild(new) = build_with_step(&format!("b{number}"), 100 + number) else {
        unreachable!()
    };
    fleet.commit(Command::CreateBuild(NewBuild {
        manifest: manifest(&[("web", web())]),
        environment: with_release.then(|| prod().name),
        ..new
    }));
}

fn build_named<'a>(fleet: &'a mut Fleet, name: &str) -> &'a mut Build {
    let builds = &mut fleet.checked.state.builds;
    let id = builds.values().find(|b| b.name == name).unwrap().id.clone();
    builds.get_mut(&id).unwrap()
}

fn add_layer(build: &mut Build) {
    let replicas = imbl::OrdSet::unit(NodeId(1));
    build.layers.push(Blob {
        digest: digest(999),
        size: 1,
        replicas,
    });
}

fn expired(retention: &mut Retention, fleet: &Fleet) -> Vec<String> {
    let builds = retention.expired(&fleet.checked.state);
    builds.iter().map(|build| build.name.clone()).collect()
}

#[test]
fn the_log_index_can_be_recovered_from_a_build_id() {
    for index in [0, 1, 26, 123_456_789, 26_u64.pow(10) - 1] {
        assert_eq!(BuildId::from_index(index).index(), index);
    }
}

#[test]
fn an_old_build_expires_with_its_last_release() {
    let (mut fleet, mut retention) = (cluster(1), Retention::default());
    for number in 0..=20 {
        build(&mut fleet, number, number > 0);
        assert!(expired(&mut retention, &fleet).is_empty());
        fleet.advance(1);
    }
    build(&mut fleet, 21, true);
    // Twenty releases are kept, so b1 has lost its release. The active build and b0, which never
    // had a release, are older than b1 but are kept.
    assert_eq!(expired(&mut retention, &fleet), ["b1"]);
}

#[test]
fn a_recent_build_outlives_its_releases() {
    let (mut fleet, mut retention) = (cluster(1), Retention::default());
    assert!(expired(&mut retention, &fleet).is_empty());
    fleet.checked.state.releases.clear();
    assert!(expired(&mut retention, &fleet).is_empty());
}

#[test]
fn the_last_twenty_unreleased_builds_are_kept_whatever_their_timestamps() {
    let mut fleet = cluster(1);
    (1..=22).for_each(|number| build(&mut fleet, number, false));
    build_named(&mut fleet, "b1").created = Time(u64::MAX);
    assert_eq!(expired(&mut Retention::default(), &fleet), ["b2", "b1"]);
}

#[test]
fn running_builds_are_kept() {
    // With two nodes, each build stays in the running state until it has a second copy.
    let mut fleet = cluster(2);
    (1..=22).for_each(|number| build(&mut fleet, number, false));
    assert!(expired(&mut Retention::default(), &fleet).is_empty());
}

#[test]
fn builds_with_layers_are_kept_while_a_step_of_any_app_runs() {
    let mut fleet = cluster(1);
    (1..=22).for_each(|number| build(&mut fleet, number, false));
    add_layer(build_named(&mut fleet, "b1"));
    assert_eq!(expired(&mut Retention::default(), &fleet), ["b2", "b1"]);
    fleet.commit(build_with_step("step", 50));
    build_named(&mut fleet, "step").app = crate::common::app("other");
    assert_eq!(expired(&mut Retention::default(), &fleet), ["b2"]);
}

#[test]
fn a_layer_is_available_from_the_local_disk_or_a_reachable_node() {
    let mut fleet = cluster(2);
    add_layer(build_named(&mut fleet, "aaaa111"));
    let available = |fleet: &Fleet, node, on_disk| {
        !copies::available_layers(&fleet.checked.state, fleet.node(node), |_| on_disk).is_empty()
    };
    assert!(available(&fleet, 1, true) && !available(&fleet, 1, false));
    assert!(available(&fleet, 2, false));
    fleet.commit(
        fleet
            .checked
            .lease_change(NodeId(1), Lease::Ready, Lease::Suspect),
    );
    assert!(!available(&fleet, 2, false));
}

#[test]
fn frontends_and_steps_avoid_a_full_disk() {
    let mut fleet = cluster(3);
    fleet.observations.full_disks.insert(fleet.node(1));
    fleet.promote("bbbb222", &[("web", count(4, |_| ()))]);
    fleet.advance(600);
    assert_eq!(fleet.frontends_per_node("web"), [0, 2, 2]);
    assert_eq!(fleet.events_with("moves from"), 0);
    fleet.commit(build_with_step("step", 50));
    fleet.plan();
    let worker = build_named(&mut fleet, "step").step.unwrap().node;
    assert_eq!(worker, Some(fleet.node(2)));
}

#[test]
fn another_node_fetches_a_copy_at_once_if_the_preferred_disk_is_full() {
    let mut fleet = cluster(3);
    build(&mut fleet, 1, false);
    let state = &fleet.checked.state;
    let mut nodes = [fleet.node(2), fleet.node(3)];
    nodes.sort_by_key(|node| copies::to_fetch(state, *node).is_empty());
    let [preferred, other] = nodes;
    let due = |full: BTreeSet<_>| {
        copies::MissingCopies::default().blobs_to_fetch(state, other, &full, fleet.now)
    };
    assert!(due([].into()).is_empty());
    assert_eq!(due([preferred].into()), [digest(101)].into());
}

#[test]
fn a_waiting_deploy_names_the_full_disk() {
    let mut fleet = cluster(1);
    fleet.observations.full_disks.insert(fleet.node(1));
    let reported = |fleet: &Fleet| {
        let waiting = plan(&fleet.checked.state, &fleet.observations, fleet.now).waiting;
        waiting.iter().any(|waiting| {
            waiting.environment == Some(prod())
                && waiting.reason.to_string().contains("disk is full on")
        })
    };
    assert!(!reported(&fleet));
    fleet.promote("bbbb222", &[("web", web())]);
    fleet.plan();
    assert!(reported(&fleet));
}
