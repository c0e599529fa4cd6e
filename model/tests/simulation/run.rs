//! One simulation run, from the creation of the cluster until it has converged.

use std::collections::BTreeMap;

use fleet_model::{
    Command, Time,
    command::{Action, Advance},
    ids::{FrontendId, NodeId},
    process::frontend::Phase,
    rules::report::Waiting,
    time::Millis,
};

use super::{
    clocks::Clocks,
    faults::Machine,
    ingress::Ingress,
    leader::Leader,
    network::{Message, Network, Peer},
    worker::Worker,
};
use crate::common::{CheckedState, Random, registration};

/// The time step of the simulation.
const TICK: Millis = Millis(50);
/// The duration of the phase with user commands and faults.
pub const ACTIVE_PHASE: Millis = Millis::seconds(240);
/// The time limit for convergence: the longest wait for an ingress that does not respond (15 min),
/// then the deadline for starting a release (10 min), plus one minute.
const CONVERGE_WITHIN: Millis = Millis::seconds(26 * 60);
/// How long a converged cluster is observed.
pub const UNCHANGED_FOR: Millis = Millis::seconds(40);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Faults {
    /// Only the build `bad`, which never starts, causes failures.
    Off,
    On,
}

#[derive(Debug)]
pub struct World {
    pub now: Time,
    pub clocks: Clocks,
    pub random: Random,
    pub faults: Faults,
    /// The replicated state, with its log and the checks of its invariants.
    pub checked: CheckedState,
    pub leader: Leader,
    pub workers: BTreeMap<NodeId, Worker>,
    pub ingresses: BTreeMap<NodeId, Ingress>,
    pub machines: BTreeMap<NodeId, Machine>,
    pub network: Network,
    /// The number of connections to the leader so far.
    pub sessions: u64,
    /// The number of user commands so far, from which their request ids are made.
    pub requests_made: u64,
    /// The conditions that the leader's last plan is waiting for.
    pub waiting: Vec<Waiting>,
    pub stats: Stats,
}

/// Counts of what happened, to detect runs that exercise nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stats {
    pub commands: u64,
    /// HTTP requests through the ingresses.
    pub requests: u64,
    /// Commands to stop a frontend.
    pub stops: u64,
    /// Activations that switched traffic after waiting for healthy frontends.
    pub switches: u64,
    /// Activations that switched immediately, because all frontends were already healthy.
    pub warm_switches: u64,
    /// Deploys that completed without a rollback.
    pub promotions: u64,
    pub rollbacks: u64,
    pub clock_steps: u64,
}

impl Stats {
    pub fn count(&mut self, command: &Command) {
        self.commands += 1;
        match command {
            Command::Step(steps) => {
                let stop =
                    |step: &&fleet_model::command::Step| matches!(step.action, Action::Stop { .. });
                self.stops += steps.iter().filter(stop).count() as u64;
            }
            Command::AdvanceRollout {
                step: Advance::Switch,
                ..
            } => self.switches += 1,
            Command::AdvanceRollout {
                step: Advance::GuardPeriodEnded,
                ..
            } => self.promotions += 1,
            Command::AdvanceRollout {
                step: Advance::Reverted,
                ..
            } => self.rollbacks += 1,
            _ => {}
        }
    }
}

impl std::ops::AddAssign for Stats {
    fn add_assign(&mut self, other: Self) {
        self.commands += other.commands;
        self.requests += other.requests;
        self.stops += other.stops;
        self.switches += other.switches;
        self.warm_switches += other.warm_switches;
        self.promotions += other.promotions;
        self.rollbacks += other.rollbacks;
        self.clock_steps += other.clock_steps;
    }
}

impl World {
    pub fn new(seed: u64, faults: Faults) -> Self {
        let now = Time(1_000_000);
        let clocks = Clocks::new(now);
        let mut world = Self {
            now,
            random: Random::new(seed),
            faults,
            checked: CheckedState::new(),
            leader: Leader::new(now, clocks.cluster),
            clocks,
            workers: BTreeMap::new(),
            ingresses: BTreeMap::new(),
            machines: BTreeMap::new(),
            network: Network::default(),
            sessions: 0,
            requests_made: 0,
            waiting: Vec::new(),
            stats: Stats::default(),
        };
        let init = Command::InitCluster {
            id: "c1".to_owned(),
            name: "world".to_owned(),
            domain: "localhost".to_owned(),
        };
        world.checked.commit(now, init).unwrap();
        for number in 1..=4 {
            let requested = registration(number, (number == 1).then_some(1));
            world
                .checked
                .commit(now, Command::RegisterNode(requested))
                .unwrap();
        }
        for node in world.checked.state.nodes.keys().copied() {
            world.workers.insert(node, Worker::new(node));
            world.ingresses.insert(node, Ingress::new(node));
            let machine = Machine {
                last_seen: now,
                ..Machine::default()
            };
            world.machines.insert(node, machine);
        }
        world.create_app();
        world
    }

    pub fn run_with_users(&mut self, span: Millis) {
        let until = self.now.plus(span);
        while self.now < until {
            self.simulate_users();
            self.tick();
        }
    }

    /// Stops commands and faults, and checks that the cluster converges and then stays unchanged.
    pub fn converge(&mut self) {
        self.faults = Faults::Off;
        self.end_faults();
        self.correct_clocks();
        self.undrain_all();
        let until = self.now.plus(CONVERGE_WITHIN);
        loop {
            self.run_idle(Millis::seconds(1));
            match self.not_converged() {
                None => break,
                Some(why) => assert!(
                    self.now < until,
                    "not converged after {CONVERGE_WITHIN}: {why}"
                ),
            }
        }
        let converged = self.checked.state.clone();
        self.run_idle(UNCHANGED_FOR);
        assert_eq!(
            self.checked.state, converged,
            "the state changed after convergence"
        );
        self.checked.replay();
    }

    fn run_idle(&mut self, span: Millis) {
        let until = self.now.plus(span);
        while self.now < until {
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.advance_clocks(TICK);
        self.inject_faults();
        self.deliver();
        self.lead();
        self.work();
        self.serve();
    }

    fn work(&mut self) {
        let (now, faults) = (self.now, self.faults);
        let nodes: Vec<NodeId> = self.workers.keys().copied().collect();
        for node in nodes
            .into_iter()
            .filter(|n| self.powered(*n))
            .collect::<Vec<_>>()
        {
            let Some(worker) = self.workers.get_mut(&node) else {
                continue;
            };
            worker.tick(now, faults, &mut self.random);
            let Some(session) = worker.session else {
                continue;
            };
            let changes = worker.changes();
            let peer = Peer::Worker(node);
            if !changes.is_empty() {
                self.network
                    .send(now, peer, session, Message::Reports(changes));
            } else if now.0.is_multiple_of(1_000) {
                self.network.send(now, peer, session, Message::Heartbeat);
            }
        }
    }

    fn serve(&mut self) {
        let now = self.now;
        let running: std::collections::BTreeSet<FrontendId> = self
            .workers
            .values()
            .filter(|worker| self.machines[&worker.node].off_until <= now)
            .flat_map(|worker| worker.processes())
            .filter(|(_, phase)| matches!(phase, Phase::Healthy | Phase::Unhealthy))
            .map(|(id, _)| id)
            .collect();
        let has_faults = self.has_faults();
        for ingress in self.ingresses.values_mut() {
            if self.machines[&ingress.node].off_until > now {
                continue;
            }
            match ingress.tick(now, &|id| running.contains(&id), &mut self.random) {
                Ok(begun) => self.stats.requests += begun,
                Err(key) => assert!(
                    has_faults,
                    "a request to {key} found no frontend: {:#?}",
                    ingress.routes(&key)
                ),
            }
            let Some(session) = ingress.session else {
                continue;
            };
            if let Some(report) = ingress.status(now) {
                let peer = Peer::Ingress(ingress.node);
                self.network
                    .send(now, peer, session, Message::Status(report));
            }
        }
    }

    /// Whether faults are enabled or have changed the leader, so that requests may fail.
    pub fn has_faults(&self) -> bool {
        self.faults == Faults::On || self.leader.leads_from > Time(1_000_000)
    }

    /// Whether a frontend is running and would respond.
    pub fn responds(&self, id: FrontendId) -> bool {
        self.workers
            .values()
            .any(|worker| self.powered(worker.node) && worker.responds(id))
    }
}
