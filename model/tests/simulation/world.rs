//! The simulated cluster, its main loop, and the only path by which commands reach `apply`.

use std::collections::BTreeSet;

use fleet_model::{
    Command, Detail, Outcome, State, Time,
    ids::{NodeId, VolumeId},
    time::Millis,
};
use fleet_wire::Wire as _;

use super::{
    checks::TimerRuns,
    clocks::Clocks,
    commands::{self, Actor, Kind},
    flaws::Flaw,
    ingress::Ingress,
    leader::Leader,
    ledger::Ledger,
    memory::Memory,
    network::Network,
    scramble::Scrambler,
    script::Setup,
    worker::Worker,
};
use crate::common::{CheckedState, Random};

/// The step of the time while anything is in progress. An idle cluster takes steps of one second.
const TICK: Millis = Millis(250);

pub struct World {
    pub setup: Setup,
    /// True time, which only the simulation and its checks see.
    pub now: Time,
    pub clocks: Clocks,
    pub random: Random,
    /// Whether processes crash, and messages are lost, late and repeated.
    pub has_faults: bool,
    /// The machine whose disk hangs under its databases.
    pub stalled_machine: Option<usize>,
    /// The mirror whose node cannot store a round.
    pub broken_mirror: Option<VolumeId>,
    pub flaw: Option<Flaw>,
    pub scrambler: Option<Scrambler>,
    /// The replicated state, with its log and the checks of its invariants.
    pub checked: CheckedState,
    /// True time of the last accepted command.
    pub changed_at: Time,
    pub backup: Option<CheckedState>,
    pub leader: Leader,
    pub machines: Vec<Machine>,
    pub network: Network,
    pub ledger: Ledger,
    pub timer_runs: TimerRuns,
    pub has_users: bool,
    /// Whether clients send requests. Without them, services with the minimum 0 fall asleep.
    pub has_visitors: bool,
    /// The CPU use of each frontend in millicores, if agents report it.
    pub load: Option<u64>,
    /// `None` if the machines have more than any process needs.
    pub memory: Option<Memory>,
    pub stats: Stats,
    /// The actions and the commands of users, if the run is repeated for a report.
    pub journal: Option<Journal>,
}

pub struct Machine {
    /// `None` until it has joined.
    pub node: Option<NodeId>,
    pub health: Health,
    /// When its health becomes good again.
    pub recovers_at: Time,
    /// When the leader has last received a report of its ingress.
    pub last_seen: Time,
    /// When `fleetd stop` began, while that runs.
    pub stopping_since: Option<Time>,
    /// It is off after a shutdown that the cluster has recorded.
    pub has_shut_down: bool,
    pub worker: Worker,
    pub ingress: Ingress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Good,
    Off,
    Paused,
    Isolated,
    /// It reaches the other workers, but not the leader.
    WithoutLeader,
    /// It reaches only the leader.
    WithoutPeers,
}

impl Machine {
    pub fn runs(&self) -> bool {
        !matches!(self.health, Health::Off | Health::Paused)
    }

    pub fn reaches_peers(&self) -> bool {
        matches!(self.health, Health::Good | Health::WithoutLeader)
    }
}

/// What has happened, to detect runs that exercise nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub accepted: BTreeSet<Kind>,
    pub commands: u64,
    pub requests: u64,
    pub writes: u64,
    pub failovers: u64,
    pub moves: u64,
    pub mirror_failovers: u64,
    pub handovers: u64,
    /// The losses of a node after fleet has promised to survive any.
    pub survivals: u64,
    pub displacements: u64,
    pub oom_kills: u64,
}

impl std::ops::AddAssign for Stats {
    fn add_assign(&mut self, other: Self) {
        self.accepted.extend(other.accepted);
        self.commands += other.commands;
        self.requests += other.requests;
        self.writes += other.writes;
        self.failovers += other.failovers;
        self.moves += other.moves;
        self.mirror_failovers += other.mirror_failovers;
        self.handovers += other.handovers;
        self.survivals += other.survivals;
        self.displacements += other.displacements;
        self.oom_kills += other.oom_kills;
    }
}

pub struct Journal {
    pub lines: Vec<String>,
    /// Also records the commands of the leader and the nodes.
    pub is_complete: bool,
}

impl World {
    /// Returns machines that have not formed a cluster yet.
    pub fn new(setup: Setup, flaw: Option<Flaw>) -> Self {
        let now = Time(0);
        let clocks = Clocks::new(now);
        let machine = |_| Machine {
            node: None,
            health: Health::Good,
            recovers_at: now,
            last_seen: now,
            stopping_since: None,
            has_shut_down: false,
            worker: Worker::default(),
            ingress: Ingress::default(),
        };
        Self {
            now,
            random: Random::new(setup.seed),
            has_faults: false,
            stalled_machine: None,
            broken_mirror: None,
            flaw,
            scrambler: None,
            checked: CheckedState::new(),
            changed_at: now,
            backup: None,
            leader: Leader::new(now, clocks.cluster),
            clocks,
            machines: (0..setup.machines).map(machine).collect(),
            network: Network::default(),
            ledger: Ledger::default(),
            timer_runs: TimerRuns::default(),
            has_users: false,
            has_visitors: true,
            load: None,
            memory: None,
            stats: Stats::default(),
            journal: None,
            setup,
        }
    }

    pub fn state(&self) -> &State {
        &self.checked.state
    }

    pub fn machine_of(&self, node: NodeId) -> Option<usize> {
        self.machines.iter().position(|it| it.node == Some(node))
    }

    /// Whether something goes wrong that does so once in `n` times.
    pub fn fails(&mut self, n: u64) -> bool {
        self.has_faults && self.random.one_in(n)
    }

    /// Returns the end of a random span of `low..high` milliseconds.
    pub fn after(&mut self, low: u64, high: u64) -> Time {
        self.now.plus(Millis(self.random.between(low, high)))
    }

    pub fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(journal) = &mut self.journal {
            let seconds = self.now.0 as f64 / 1000.0;
            journal.lines.push(format!("{seconds:9.2} {}", line()));
        }
    }

    /// Sends a command of a user.
    pub fn submit(&mut self, command: Command) -> Option<Outcome> {
        self.commit(Actor::User, command)
    }

    /// Applies a command with all checks. Returns `None` if it is rejected.
    pub fn commit(&mut self, actor: Actor, command: Command) -> Option<Outcome> {
        self.commit_with(actor, command, false)
    }

    /// `keeps_counts` adds the checks of the planner's guarantees about healthy frontends.
    pub fn commit_with(
        &mut self,
        actor: Actor,
        mut command: Command,
        keeps_counts: bool,
    ) -> Option<Outcome> {
        if let Some(scrambler) = self.scrambler {
            scrambler.command(&mut command);
        }
        let (before, now) = (self.state().clone(), self.clocks.cluster);
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        let is_noted = |it: &Journal| actor == Actor::User || it.is_complete;
        let is_noted = self.journal.as_ref().is_some_and(is_noted);
        if is_noted {
            self.note(|| format!("  {}: {:.300}", before.index + 1, format!("{command:?}")));
        }
        let outcome = match actor {
            _ if keeps_counts => self.checked.commit_planned(now, command.clone()),
            Actor::User => self.request(&command, is_noted),
            _ => self.checked.commit(now, command.clone()).ok(),
        }?;
        self.stats.commands += 1;
        self.changed_at = self.now;
        if !matches!(outcome.detail, Detail::Batch { applied: 0, .. }) {
            let kinds = commands::kinds(&command).into_iter();
            self.stats.accepted.extend(kinds.filter(|it| it.0 == actor));
        }
        self.plant_in_state(&before, &command);
        self.check_command(&before, &command, &outcome);
        self.follow_data(&before, &command);
        if let Some(scrambler) = self.scrambler {
            scrambler.state(&before, &mut self.checked.state);
        }
        Some(outcome)
    }

    /// Commits a command with a request id, and sometimes repeats it as a client that retries does.
    fn request(&mut self, command: &Command, is_noted: bool) -> Option<Outcome> {
        let (id, now) = (format!("user-{}", self.state().index), self.clocks.cluster);
        let result = self.checked.request(now, Some(&id), command.clone());
        if self.fails(20) {
            drop(self.checked.request(now, Some(&id), command.clone()));
        }
        if let (Err(rejection), true) = (&result, is_noted) {
            self.note(|| format!("    rejected: {}", rejection.message));
        }
        result.ok()
    }

    pub fn run_for(&mut self, span: Millis) {
        self.run_until(span, |_| false);
    }

    /// Returns whether `holds` has become true within `limit`.
    pub fn run_until(&mut self, limit: Millis, holds: impl Fn(&Self) -> bool) -> bool {
        let end = self.now.plus(limit);
        while !holds(self) && self.now < end {
            self.tick();
        }
        holds(self)
    }

    fn tick(&mut self) {
        let is_calm = self.is_idle() && self.machines.iter().all(|it| it.health == Health::Good);
        self.advance_clocks(if is_calm { Millis(1_000) } else { TICK });
        self.run_machines();
        self.run_shutdowns();
        self.deliver();
        self.lead();
        for machine in 0..self.machines.len() {
            if self.machines[machine].runs() && self.machines[machine].node.is_some() {
                self.kill_for_memory(machine);
                self.work(machine);
                self.serve(machine);
            }
        }
        self.replicate();
        self.check_data();
    }

    /// Whether nothing but heartbeats, requests and writes will happen before a time limit expires.
    pub fn is_idle(&self) -> bool {
        let is_settled = |machine: usize| {
            let it = &self.machines[machine];
            let is_connected = it.worker.session.is_some() && it.ingress.session.is_some();
            it.stopping_since.is_none()
                && (is_connected || !self.reaches_leader(machine))
                && (!it.runs() || it.worker.is_idle() && it.ingress.held.is_empty())
        };
        self.now.since(self.changed_at) >= Millis::seconds(3)
            && self.leads()
            && self.leader.is_idle()
            && (0..self.machines.len()).all(is_settled)
    }

    /// Jumps over a time in which only heartbeats arrive. Nothing happens if the cluster stays busy.
    pub fn skip(&mut self, span: Millis) {
        if self.run_until(Millis::seconds(30), Self::is_idle) {
            for machine in self
                .machines
                .iter_mut()
                .filter(|it| it.health != Health::Good)
            {
                machine.recovers_at = machine.recovers_at.plus(span);
            }
            self.advance_clocks(span);
            self.renew_sessions();
            self.tick();
        }
    }
}
