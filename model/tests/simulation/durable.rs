//! Single histories of a durable database, without random faults.

use fleet_model::{
    Command, State, Time,
    app::rollout::Phase,
    command::{Code, NodeChange, ResourceCommand, TokenChange},
    data::{resource::Resource, volume::Kind},
    ids::NodeId,
    process::replication::Mode,
    rules::permission::OPERATOR,
    rules::restores::{self, Selection},
    state::resource_status::Status,
    status::{
        durability,
        goal::{Goal, Progress},
    },
    team::{Token, TokenKind},
    time::Millis,
};

use super::{
    app::{BAD_POSTGRES, GOOD_BUILD, Part},
    clocks::DAY,
    script::{Setup, Topic},
    users::POSTGRES,
    world::{Health, Stats, World},
};
use crate::common::{change, digest, drain, prod};

impl World {
    /// Returns a cluster in which the primary is placed, and the standby is not.
    pub fn durable(machines: usize) -> Self {
        let setup = Setup {
            seed: 0,
            topic: Topic::Database,
            machines,
            parts: vec![Part::Durable],
            has_faults: true,
            has_late_plans: false,
        };
        let mut world = Self::new(setup, None);
        world.begin_first_deploy();
        world.until(|_, main| main.primary.process.is_some());
        assert_eq!(world.main().replication.standby.node, None);
        world
    }

    fn protected(machines: usize) -> (Self, [NodeId; 2]) {
        let mut world = Self::durable(machines);
        world.until(|state, main| {
            main.replication.mode == Mode::InSync && state.rollouts[&prod()].phase.has_ended()
        });
        let roles = world.roles();
        (world, roles)
    }

    pub fn main(&self) -> &Resource {
        self.state().resources.values().next().unwrap()
    }

    fn roles(&self) -> [NodeId; 2] {
        let main = self.main();
        [&main.primary, &main.replication.standby].map(|it| it.node.unwrap())
    }

    fn set(&mut self, node: NodeId, health: Health) {
        self.set_health(self.machine_of(node).unwrap(), health, Time(u64::MAX));
    }

    fn pass(&mut self, seconds: u64) {
        self.run_for(Millis::seconds(seconds));
    }

    #[track_caller]
    pub fn until(&mut self, holds: impl Fn(&State, &Resource) -> bool) {
        let holds = self.run_until(Millis::seconds(1_000), |it| holds(it.state(), it.main()));
        assert!(holds, "it never holds: {:#?}", self.main());
    }

    pub fn until_protected(&mut self) {
        self.until(|state, main| durability::exposure(state, main).is_none());
    }

    pub fn command(&mut self, command: ResourceCommand) -> Result<(), Code> {
        let command = Command::Resource(self.main().key.clone(), command);
        let result = self.checked.commit(self.clocks.cluster, command);
        result.map(drop).map_err(|it| it.code)
    }
}

/// Runs a history with the commands that few seeds reach, and returns what has happened.
pub fn run_rare_commands() -> Stats {
    let (mut world, [_, standby]) = World::protected(3);
    let created = world.clocks.cluster.minus(Millis::seconds(100 * DAY));
    let token = Token {
        expires: world.dice().in_days(1),
        ..Token::new(TokenKind::Api, OPERATOR.into(), digest(9), created)
    };
    world.submit(TokenChange::Issue(token).into()).unwrap();
    world.pass(10);
    world.recover_on(world.machine_of(standby).unwrap());
    world.until(|_, main| main.replication.mode == Mode::Comparing);
    world.until(|_, main| main.replication.mode == Mode::InSync);
    world.stats
}

#[test]
fn a_dead_primary_is_replaced_before_its_node_is_lost_and_a_new_standby_follows() {
    let (mut world, [primary, standby]) = World::protected(3);
    let start = world.now;
    world.set(primary, Health::Off);
    world.until(|state, main| main.primary.node == Some(standby) && main.is_ready(state));
    assert!(
        world.now.since(start) < Millis::seconds(9),
        "{}",
        world.now.since(start)
    );
    world.until(|_, main| main.replication.mode == Mode::InSync);
    assert!(!world.roles().contains(&primary));
    let exposure = durability::exposure(world.state(), world.main()).unwrap();
    assert!(exposure.contains("3 control nodes"), "{exposure}");
}

#[test]
fn a_restart_of_the_agent_causes_no_fail_over() {
    let (mut world, roles) = World::protected(3);
    world.set(roles[0], Health::WithoutLeader);
    let before = world.stats.writes;
    world.pass(13);
    assert_eq!(world.roles(), roles);
    assert!(world.stats.writes >= before + 13 * 4);
}

#[test]
fn the_standby_prefers_another_zone() {
    for other in 0..3 {
        let mut world = World::durable(4);
        let mut nodes = Vec::from_iter(world.state().nodes.keys().copied());
        nodes.sort_by_key(|it| Some(*it) == world.main().primary.node);
        for (index, node) in nodes.iter().enumerate() {
            let set = [("zone".to_owned(), (index == other).to_string())].into();
            let labels = NodeChange::SetLabels {
                set,
                unset: [].into(),
            };
            world.submit(change(*node, labels)).unwrap();
        }
        world.until_protected();
        assert_eq!(world.roles()[1], nodes[other]);
    }
}

#[test]
fn with_two_nodes_a_drain_leaves_the_standby_there() {
    let (mut world, [primary, standby]) = World::protected(2);
    world.submit(drain(primary, true)).unwrap();
    world.pass(120);
    assert_eq!(world.roles(), [standby, primary]);
    let replication = &world.main().replication;
    assert_eq!(
        (replication.mode, replication.failovers.len()),
        (Mode::InSync, 1)
    );
}

#[test]
fn a_failing_patch_release_never_reaches_the_primary() {
    let (mut world, _) = World::protected(3);
    let primary = |world: &World| world.main().primary.process.as_ref().unwrap().id;
    let process = primary(&world);
    let (name, _) = world.build(&prod(), GOOD_BUILD, BAD_POSTGRES).unwrap();
    world.promote(prod(), name, None).unwrap();
    world.pass(60);
    let phase = &world.state().rollouts[&prod()].phase;
    assert!(
        matches!(phase, Phase::Failed { reason } if reason.contains("main failed")),
        "{phase:?}"
    );
    assert_eq!(world.main().definition.version.as_deref(), Some(POSTGRES));
    assert_eq!(
        (primary(&world), world.main().replication.mode),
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
        (world.main().status(world.state()), world.roles()),
        (Status::Lost, [primary, standby])
    );
    let mut waiting = world.leader.waiting.iter();
    assert!(waiting.any(|it| it.reason.to_string().contains("switchover main --force")));
    assert_eq!(
        world.command(ResourceCommand::SwitchOver { force: false }),
        Err(Code::NotReady)
    );
    let lost = Selection {
        lost: true,
        ..Selection::default()
    };
    let refusal = restores::replacing(world.state(), &prod(), &lost).unwrap_err();
    assert!(
        format!("{refusal:?}").contains("switchover main --force"),
        "{refusal:?}"
    );
    world
        .command(ResourceCommand::Destroy { force: true })
        .unwrap();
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
    let key = world.main().key.clone();
    let main = &mut world.checked.state.resources[&key];
    (main.replication.mode, main.primary.process) = (Mode::Comparing, None);
    world
        .command(ResourceCommand::SwitchOver { force: true })
        .unwrap();
    assert_eq!(world.main().primary.node, Some(standby));
    assert_eq!(world.state().kept_volumes.len(), 1);
}

#[test]
fn a_standby_is_placed_when_a_quarantine_ends_in_an_idle_cluster() {
    let mut world = World::durable(3);
    let start = world.clocks.cluster;
    for id in world.state().nodes.clone().keys() {
        let node = &mut world.checked.state.nodes[id];
        (node.flap_count, node.returned_at) = (6, Some(start));
    }
    world.until_protected();
    let waited = world.clocks.cluster.since(start);
    assert!((480..540).contains(&(waited.0 / 1_000)), "{waited}");
}

#[test]
fn a_hung_disk_on_either_side_ends_the_protection_and_stops_writes_only_briefly() {
    for side in 0..2 {
        let (mut world, roles) = World::protected(3);
        let start = world.now;
        world.stalled_machine = world.machine_of(roles[side]);
        world.pass(10);
        assert!(durability::exposure(world.state(), world.main()).is_some());
        world.until(|_, main| main.replication.mode == Mode::Alone);
        assert!(world.now.since(start) < Millis::seconds(30));
        assert_eq!(world.main().primary.node, Some(roles[1 - side]));
        let writes = world.stats.writes;
        world.until_protected();
        assert!(world.stats.writes > writes && !world.roles().contains(&roles[side]));
    }
}

#[test]
fn a_drain_and_a_switchover_are_complete_only_with_a_standby_in_sync() {
    for side in [Some(0), Some(1), None] {
        let (mut world, roles) = World::protected(3);
        let goal = match side {
            Some(side) => {
                world.submit(drain(roles[side], true)).unwrap();
                Goal::Drained(roles[side])
            }
            None => {
                world
                    .command(ResourceCommand::SwitchOver { force: false })
                    .unwrap();
                Goal::SwitchedOver(world.main().key.clone())
            }
        };
        world.until(|state, _| matches!(goal.progress(state, &[]), Progress::Reached(_)));
        assert_eq!(durability::exposure(world.state(), world.main()), None);
        assert_ne!(world.roles(), roles);
    }
}
