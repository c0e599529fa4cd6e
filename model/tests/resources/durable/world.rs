//! The faults, the network and the leader of the simulation.

mod machines;

use std::collections::BTreeMap;

use fleet_model::{
    Command, State, Time,
    command::ResourceCommand,
    data::resource::Resource,
    ids::{NodeId, VolumeId},
    manifest::ResourceSpec,
    plan::plan,
    process::replication::{Member, Mode, Report},
    status::durability,
    time::Millis,
};

use super::postgres::{Files, Postgres};
use crate::{
    common::Random,
    resources::{Shop, main_key, postgres},
};

const TICK: Millis = Millis(250);

/// A step of the protocol that is left out, by changing what its real code receives or returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    ReportsLackEpoch,
    CommandsLackRevision,
    NoMarker,
    NoCheckpoint,
    WorkerReleasesPrimary,
    FailsOverInAnyMode,
    AdmitsAtStart,
    AwaitsAnyStandby,
}

impl Flaw {
    pub(super) const ALL: [Self; 8] = [
        Self::NoMarker,
        Self::NoCheckpoint,
        Self::WorkerReleasesPrimary,
        Self::FailsOverInAnyMode,
        Self::AdmitsAtStart,
        Self::ReportsLackEpoch,
        Self::AwaitsAnyStandby,
        Self::CommandsLackRevision,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Good,
    Off,
    Paused,
    Isolated,
    /// It reaches the other workers, but not the leader.
    WithoutLeader,
    /// It reaches only the leader.
    WithoutPeers,
}

pub(super) struct Machine {
    pub(super) health: Health,
    /// The resource in the last order that it has stored.
    ledger: Resource,
    server: Option<Postgres>,
    heard: Time,
}

#[derive(Clone)]
enum Message {
    Report(NodeId, Report),
    Command(Box<Command>),
}

pub(super) struct World {
    pub(super) shop: Shop,
    pub(super) machines: BTreeMap<NodeId, Machine>,
    pub(super) flaw: Option<Flaw>,
    pub(super) has_faults: bool,
    /// Servers with this image fail to start.
    pub(super) bad_image: Option<String>,
    /// The transactions that were acknowledged or read.
    pub(super) promised: Vec<u64>,
    volumes: BTreeMap<VolumeId, Files>,
    messages: Vec<(Time, Message)>,
    random: Random,
    last_transaction: u64,
}

pub(super) fn durable(spec: ResourceSpec) -> ResourceSpec {
    ResourceSpec {
        durable: "true".to_owned(),
        ..spec
    }
}

impl World {
    pub(super) fn new(nodes: u64, seed: u64) -> Self {
        let mut shop = Shop::new(nodes);
        shop.make_private();
        shop.deploy("first", Some(durable(postgres())));
        let machine = |id| {
            (
                id,
                Machine {
                    health: Health::Good,
                    ledger: shop.main().clone(),
                    server: None,
                    heard: shop.fleet.now,
                },
            )
        };
        let files = Files {
            wal: Vec::new(),
            timeline: 1,
            is_writable: true,
        };
        Self {
            machines: shop.fleet.nodes().into_iter().map(machine).collect(),
            volumes: [(shop.main().primary.volume.unwrap(), files)].into(),
            shop,
            flaw: None,
            has_faults: false,
            bad_image: None,
            promised: Vec::new(),
            messages: Vec::new(),
            random: Random::new(seed),
            last_transaction: 0,
        }
    }

    pub(super) fn state(&self) -> &State {
        &self.shop.fleet.checked.state
    }

    pub(super) fn heal(&mut self) {
        self.has_faults = false;
        self.machines
            .values_mut()
            .for_each(|it| it.health = Health::Good);
    }

    #[track_caller]
    pub(super) fn until(&mut self, holds: impl Fn(&State, &Resource) -> bool) {
        for _ in 0..4_000 {
            self.tick().unwrap();
            if holds(self.state(), self.shop.main()) {
                return;
            }
        }
        panic!("it never holds: {:#?}", self.shop.main());
    }

    #[track_caller]
    pub(super) fn until_protected(&mut self) {
        self.until(|state, main| durability::exposure(state, main).is_none());
    }

    pub(super) fn tick(&mut self) -> Result<(), String> {
        self.shop.fleet.now = self.shop.fleet.now.plus(TICK);
        self.inject_faults();
        for id in Vec::from_iter(self.machines.keys().copied()) {
            let mut machine = self.machines.remove(&id).unwrap();
            self.run_machine(id, &mut machine);
            self.machines.insert(id, machine);
        }
        self.replicate();
        self.run_leader();
        self.check()
    }

    /// Whether something goes wrong that does so once in `n` times.
    fn fails(&mut self, n: u64) -> bool {
        self.has_faults && self.random.one_in(n)
    }

    fn inject_faults(&mut self) {
        use Health::{Good, Isolated, Off, Paused, WithoutLeader, WithoutPeers};
        for machine in self.machines.values_mut().filter(|_| self.has_faults) {
            match machine.health {
                Good if self.random.one_in(200) => {
                    machine.health = *self
                        .random
                        .pick(&[Off, Paused, Isolated, WithoutLeader, WithoutPeers])
                        .unwrap()
                }
                WithoutLeader if self.random.one_in(200) => machine.health = Good,
                Off | Paused | Isolated | WithoutPeers if self.random.one_in(40) => {
                    machine.health = Good
                }
                _ => {}
            }
        }
        if self.fails(400) {
            // Another leader.
            let fleet = &mut self.shop.fleet;
            fleet.observations.restart(fleet.now);
            fleet.observations.databases.clear();
        }
        for command in [
            ResourceCommand::SwitchOver { force: false },
            ResourceCommand::Restart,
        ] {
            if self.fails(300) {
                let _ = self.shop.commit(Command::Resource(main_key(), command));
            }
        }
    }

    fn send(&mut self, message: Message) {
        let now = self.shop.fleet.now;
        if !self.fails(5) {
            self.messages.push((now, message.clone()));
        }
        let is_report = matches!(message, Message::Report(..));
        while self.fails(if is_report { 30 } else { 2 }) {
            self.messages.push((
                now.plus(Millis(self.random.between(0, 60_000))),
                message.clone(),
            ));
        }
    }

    fn run_leader(&mut self) {
        let now = self.shop.fleet.now;
        for (_, message) in Vec::from_iter(self.messages.extract_if(.., |(at, _)| *at <= now))
            .into_iter()
            .rev()
        {
            match message {
                Message::Report(node, mut report) => {
                    if self.flaw == Some(Flaw::ReportsLackEpoch) {
                        report.condition.epoch = self.shop.main().replication.epoch;
                    }
                    self.shop
                        .fleet
                        .observations
                        .record_databases(node, vec![report], now);
                }
                Message::Command(mut command) => {
                    if let Command::Resource(
                        _,
                        ResourceCommand::Replicate {
                            expected_revision, ..
                        },
                    ) = &mut *command
                        && self.flaw == Some(Flaw::CommandsLackRevision)
                    {
                        *expected_revision = self.shop.main().revision;
                    }
                    let _ = self.shop.commit(*command);
                }
            }
        }
        let main = self.shop.main();
        if self.flaw == Some(Flaw::FailsOverInAnyMode)
            && !main.is_ready(self.state())
            && main.replication.standby.address.is_some()
        {
            self.shop
                .fleet
                .checked
                .state
                .resources
                .get_mut(&main_key())
                .unwrap()
                .replication
                .mode = Mode::InSync;
        }
        for command in plan(self.state(), &self.shop.fleet.observations, now).commands {
            match command {
                Command::Resource(..) => self.send(Message::Command(Box::new(command))),
                Command::MarkNode { .. } | Command::AdvanceRollout { .. } => {
                    drop(self.shop.commit(command))
                }
                _ => {}
            }
        }
    }

    fn check(&self) -> Result<(), String> {
        let servers = self.machines.values().filter_map(|it| it.server.as_ref());
        if servers
            .filter(|it| it.can_acknowledge(&self.volumes[&it.volume]))
            .count()
            > 1
        {
            return Err("two primaries can acknowledge".to_owned());
        }
        let (main, mode) = (self.shop.main(), self.shop.main().replication.mode);
        let is_complete = |member| {
            let wal = &self.volumes[&main.instance(member).volume.unwrap()].wal;
            self.promised.iter().all(|it| wal.binary_search(it).is_ok())
        };
        if mode != Mode::Comparing && !is_complete(Member::Primary) {
            return Err("the primary lacks a commit".to_owned());
        }
        if matches!(mode, Mode::InSync | Mode::Switching) && !is_complete(Member::Standby) {
            return Err("a standby that would be promoted lacks a commit".to_owned());
        }
        Ok(())
    }
}
