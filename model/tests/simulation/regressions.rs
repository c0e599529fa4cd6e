//! Single histories in which the simulation has found a fault, as explicit steps.

use fleet_model::{
    Command,
    cluster::node::{LOST_AFTER, Lease},
    command::{MirrorStep, NodeChange, ProtectionChange, ResourceCommand},
    data::{
        mirror::{MAX_AGE, Phase},
        volume::Volume,
    },
    ids::NodeId,
    process::replication::Mode,
    status::ProblemKind,
    time::Millis,
};

use super::{
    app::Part,
    commands::Actor,
    convergence::advises_switchover,
    script::{Setup, Topic},
    world::World,
};
use crate::common::{change, drain, prod};

impl World {
    /// Returns three machines without mirrors, on which the service `files` has written to its volume.
    fn with_volume() -> Self {
        let setup = Setup {
            seed: 0,
            topic: Topic::Volumes,
            machines: 3,
            parts: vec![Part::Volume],
            has_faults: true,
            has_late_plans: false,
        };
        let mut world = Self::new(setup, None);
        world.set_up();
        world.expect(100, |world| !world.state().is_rolling(&prod()));
        world
    }

    fn uploads(&self) -> &Volume {
        self.state().named_volume(&prod(), "uploads").unwrap()
    }

    /// Returns the node on which the service `files` is healthy.
    fn node_of_files(&self) -> Option<NodeId> {
        let mut frontends = self.state().frontends.values();
        let found =
            frontends.find(|frontend| frontend.service.as_str() == "files" && frontend.healthy());
        found.map(|frontend| frontend.node)
    }

    /// Removes a node by force, and lets its machine join with its disk. No time passes.
    fn join_again(&mut self, node: NodeId) -> NodeId {
        let machine = self.machine_of(node).unwrap();
        self.reset(machine);
        let suspect = self
            .checked
            .lease_change(node, Lease::Ready, Lease::Suspect);
        self.commit(Actor::Leader, suspect).unwrap();
        self.join(machine);
        self.machines[machine].recovers_at = self.now;
        self.machines[machine].node.unwrap()
    }

    fn report_disk(&mut self, node: NodeId) {
        let machine = self.machine_of(node).unwrap();
        let findings = self.machines[machine].worker.disk.findings();
        self.commit(Actor::Node, Command::Found { node, findings })
            .unwrap();
    }

    fn advance_mirror(&mut self, step: MirrorStep) {
        let mirror = self.state().mirror_of(self.uploads().id).unwrap();
        let change = ProtectionChange::Mirror {
            id: mirror.id,
            expected_revision: mirror.revision,
            step,
        };
        self.commit(Actor::Leader, change.into()).unwrap();
    }

    /// Returns a database whose standby is placed and has no data yet, with the nodes of both servers.
    fn with_empty_standby() -> (Self, [NodeId; 2]) {
        let mut world = Self::durable(3);
        world.until(|_, main| main.replication.standby.volume.is_some());
        let (primary, standby) = (&world.main().primary, &world.main().replication.standby);
        assert_eq!(standby.address, None);
        let nodes = [primary.node.unwrap(), standby.node.unwrap()];
        (world, nodes)
    }
}

/// A snapshot or a move can reach the node before the order to take the directory over.
#[test]
fn a_found_volume_is_never_saved_as_empty() {
    let mut world = World::with_volume();
    assert!(world.uploads().is_empty_if_absent());
    let node = world.join_again(world.uploads().node.unwrap());
    world.report_disk(node);
    assert_eq!(world.uploads().node, Some(node));
    assert!(!world.uploads().is_empty_if_absent());
}

#[test]
fn a_mirror_does_not_take_over_from_a_volume_that_was_found_again() {
    for is_found in [false, true] {
        let mut world = World::with_volume();
        world
            .submit(ProtectionChange::Set { on: true }.into())
            .unwrap();
        world.expect(60, |world| {
            let mut mirrors = world.state().mirrors.values();
            mirrors.any(|mirror| mirror.phase == Phase::Current)
        });
        let (until, copy) = (
            world.clocks.cluster,
            world.mirror().node(world.state()).unwrap().id,
        );
        let returned = world.join_again(world.uploads().node.unwrap());
        world.advance_clocks(LOST_AFTER);
        world.advance_mirror(MirrorStep::Close);
        if is_found {
            world.report_disk(returned);
        }
        world.advance_mirror(MirrorStep::Closed { until: Some(until) });
        let expected = if is_found { returned } else { copy };
        assert_eq!(world.uploads().node, Some(expected));
    }
}

#[test]
fn data_that_returns_to_a_drained_node_gets_its_users() {
    let mut world = World::with_volume();
    let node = world.join_again(world.uploads().node.unwrap());
    world.submit(drain(node, true)).unwrap();
    world.report_disk(node);
    world.expect(30, |world| world.node_of_files() == Some(node));
    assert!(world.state().nodes[&node].draining);
}

#[test]
fn a_service_that_a_drain_keeps_down_is_reported() {
    let mut world = World::with_volume();
    let is_reported = |world: &World| {
        let mut incidents = world.state().team.incidents.keys();
        incidents.any(|key| key.kind() == ProblemKind::Down)
    };
    let (node, deadline) = (world.uploads().node.unwrap(), Some(Millis::seconds(200)));
    world
        .submit(change(node, NodeChange::Drain { deadline }))
        .unwrap();
    world.run_for(Millis::seconds(190));
    assert_eq!(
        (world.node_of_files(), is_reported(&world)),
        (Some(node), false)
    );
    world.expect(180, is_reported);
    assert_eq!(world.node_of_files(), None);
}

#[test]
fn a_found_primary_does_not_wait_for_a_standby_without_data() {
    let (mut world, [primary, _]) = World::with_empty_standby();
    let node = world.join_again(primary);
    world.report_disk(node);
    assert_eq!(world.main().replication.mode, Mode::Alone);
    world.until_protected();
    assert_eq!(world.main().primary.node, Some(node));
}

/// The recovered state cannot know that the standby has not become the primary since.
#[test]
fn a_forced_switchover_ends_the_wait_for_a_new_standby_after_a_recovery() {
    let ways: [fn(&mut World); 2] = [
        |world| {
            world
                .command(ResourceCommand::SwitchOver { force: true })
                .unwrap()
        },
        World::converge,
    ];
    for end_wait in ways {
        let (mut world, [_, standby]) = World::with_empty_standby();
        let data = world.main().primary.volume;
        world.recover_on(world.machine_of(standby).unwrap());
        world.run_for(Millis::seconds(120));
        let (state, main) = (world.state(), world.main());
        assert_eq!(main.replication.mode, Mode::Comparing);
        assert!(
            main.instances()
                .all(|server| state.volume_outage(server.data(state).unwrap()).is_none())
        );
        assert!(advises_switchover(&world.leader.waiting, &main.key));

        end_wait(&mut world);
        world.until(|state, main| main.is_ready(state));
        assert_eq!(world.main().primary.volume, data);
    }
}

#[test]
fn a_mirror_falls_behind_although_the_clock_was_set_back() {
    let mut world = World::replicated();
    let before = world.clocks.cluster;
    world.broken_mirror = Some(world.mirror().id);
    world.clocks.wall = world.clocks.wall.minus(Millis::seconds(3_000));
    world.expect(MAX_AGE.0 / 1_000 + 2, |world| {
        world.mirror().phase == Phase::Behind
    });
    assert!(world.clocks.cluster < before);
}
