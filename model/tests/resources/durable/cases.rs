//! Single histories of a durable database, without random faults.

use fleet_model::{
    Command,
    command::{Code, NodeChange, ResourceCommand},
    data::volume::Kind,
    ids::NodeId,
    process::replication::Mode,
    state::resource_status::Status,
    status::durability,
    time::Millis,
};

use super::world::{Health, World, durable};
use crate::{
    common::{change, drain},
    resources::{main_key, spec},
};

impl World {
    fn protected(nodes: u64) -> (Self, [NodeId; 2]) {
        let mut world = Self::new(nodes, 0);
        world.until(|_, main| main.replication.mode == Mode::InSync);
        let roles = world.roles();
        (world, roles)
    }

    fn roles(&self) -> [NodeId; 2] {
        let main = self.shop.main();
        [&main.primary, &main.replication.standby].map(|it| it.node.unwrap())
    }

    fn set(&mut self, node: NodeId, health: Health) {
        self.machines.get_mut(&node).unwrap().health = health;
    }

    fn pass(&mut self, seconds: u32) {
        (0..seconds * 4).try_for_each(|_| self.tick()).unwrap();
    }
}

#[test]
fn a_dead_primary_is_replaced_before_its_node_is_lost_and_a_new_standby_follows() {
    let (mut world, [primary, standby]) = World::protected(3);
    let start = world.shop.fleet.now;
    world.set(primary, Health::Off);
    world.until(|state, main| main.primary.node == Some(standby) && main.is_ready(state));
    assert!(world.shop.fleet.now.since(start) < Millis::seconds(9));
    world.until(|_, main| main.replication.mode == Mode::InSync);
    assert!(!world.roles().contains(&primary));
    let exposure = durability::exposure(world.state(), world.shop.main()).unwrap();
    assert!(exposure.contains("3 control nodes"), "{exposure}");
}

#[test]
fn a_restart_of_the_agent_causes_no_fail_over() {
    let (mut world, roles) = World::protected(3);
    world.set(roles[0], Health::WithoutLeader);
    let before = world.promised.len();
    world.pass(13);
    assert_eq!(world.roles(), roles);
    assert!(world.promised.len() >= before + 13 * 4);
}

#[test]
fn the_standby_prefers_another_zone() {
    for other in 0..3 {
        let mut world = World::new(4, 0);
        let mut nodes = world.shop.fleet.nodes();
        nodes.sort_by_key(|it| Some(*it) == world.shop.main().primary.node);
        for (index, node) in nodes.iter().enumerate() {
            let set = [("zone".to_owned(), (index == other).to_string())]
                .into_iter()
                .collect();
            world.shop.fleet.commit(change(
                *node,
                NodeChange::SetLabels {
                    set,
                    unset: Default::default(),
                },
            ));
        }
        world.until_protected();
        assert_eq!(world.roles()[1], nodes[other]);
    }
}

#[test]
fn with_two_nodes_a_drain_leaves_the_standby_there() {
    let (mut world, [primary, standby]) = World::protected(2);
    world.shop.fleet.commit(drain(primary, true));
    world.pass(120);
    assert_eq!(world.roles(), [standby, primary]);
    let replication = &world.shop.main().replication;
    assert_eq!(
        (replication.mode, replication.failovers.len()),
        (Mode::InSync, 1)
    );
}

#[test]
fn a_failing_patch_release_never_reaches_the_primary() {
    let (mut world, _) = World::protected(3);
    let process = world.shop.process();
    world
        .shop
        .promote("second", Some(durable(spec("postgres", "14.3"))))
        .unwrap();
    world.bad_image = world.shop.main().definition.image.clone();
    world.pass(60);
    assert!(
        world.shop.failure().contains("main failed"),
        "{}",
        world.shop.failure()
    );
    assert_eq!(
        world.shop.main().definition.version.as_deref(),
        Some("14.2")
    );
    assert_eq!(
        (world.shop.process(), world.shop.main().replication.mode),
        (process, Mode::InSync)
    );
}

#[test]
fn an_outdated_standby_is_kept_and_never_takes_over_by_itself() {
    let (mut world, [primary, standby]) = World::protected(3);
    world.set(standby, Health::Off);
    world.pass(20);
    world.set(primary, Health::Off);
    world.set(standby, Health::Good);
    world.pass(1_000);
    assert_eq!(
        (world.shop.status(), world.roles()),
        (Status::Lost, [primary, standby])
    );
    assert!(
        world
            .shop
            .waiting()
            .concat()
            .contains("switchover main --force")
    );
    let mut send = |command| world.shop.commit(Command::Resource(main_key(), command));
    assert_eq!(
        send(ResourceCommand::SwitchOver { force: false })
            .unwrap_err()
            .code,
        Code::NotReady
    );
    send(ResourceCommand::Destroy { force: true }).unwrap();
    assert_eq!(world.state().kept_volumes.len(), 2);
    assert!(
        world
            .state()
            .volumes
            .values()
            .all(|it| it.kind != Kind::Standby)
    );
}

#[test]
fn a_forced_end_of_the_comparison_keeps_the_server_that_runs() {
    let (mut world, [_, standby]) = World::protected(3);
    // A crash during pg_rewind has left the former primary unusable.
    let main = world
        .shop
        .fleet
        .checked
        .state
        .resources
        .get_mut(&main_key())
        .unwrap();
    (main.replication.mode, main.primary.process) = (Mode::Comparing, None);
    world
        .shop
        .commit(Command::Resource(
            main_key(),
            ResourceCommand::SwitchOver { force: true },
        ))
        .unwrap();
    assert_eq!(world.shop.main().primary.node, Some(standby));
    assert_eq!(world.state().kept_volumes.len(), 1);
}

#[test]
fn a_standby_is_placed_when_a_quarantine_ends_in_an_idle_cluster() {
    let mut world = World::new(3, 0);
    let fleet = &mut world.shop.fleet;
    let start = fleet.now;
    for id in fleet.nodes() {
        let node = fleet.checked.state.nodes.get_mut(&id).unwrap();
        (node.flap_count, node.returned_at) = (6, Some(start));
    }
    world.until_protected();
    assert!(world.shop.fleet.now.since(start) >= Millis::seconds(480));
}
