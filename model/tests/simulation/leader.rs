//! The simulated leader: its sessions, its observations and its planning loop.

mod chores;
mod copies;
mod mirrors;
mod problems;

use std::{collections::BTreeMap, rc::Rc};

use fleet_model::{
    Command, State, Time,
    data::found::Finding,
    ids::NodeId,
    plan::{IngressObservation, Observations, plan, resources},
    rules::{found, report::Waiting},
    scaling::{FrontendUsage, Signals},
    time::Millis,
};

use super::{
    commands::Actor,
    ingress::{self, Table},
    network::Message,
    world::World,
};

/// The maximum number of consecutive plans that may have commands.
const MAX_PLAN_ROUNDS: usize = 20;

pub struct Leader {
    pub observations: Observations,
    pub signals: Signals,
    pub memory: fleet_model::plan::memory::Reports,
    /// There is no leader before this true time.
    pub leads_from: Time,
    /// True time of the last heartbeat of each worker.
    pub heartbeats: BTreeMap<NodeId, Time>,
    /// What the last plan is waiting for.
    pub waiting: Vec<Waiting>,
    /// Planned commands that will be committed late or again, by their true time.
    pub late: Vec<(Time, Command)>,
    /// The log index at which the plan was last empty.
    pub planned_index: u64,
    needs_plan: bool,
    next_wake: Option<Time>,
    next_chores: Time,
    tasks: Vec<copies::Task>,
    orders: Rc<State>,
    table: Rc<Table>,
    /// The log index or route version that was last sent, by the id of the session.
    sent: BTreeMap<u64, u64>,
    /// The CPU time of each frontend, in microseconds.
    cpu_usec: u64,
    watch: problems::Watch,
    rounds: mirrors::All,
}

impl Leader {
    /// Creates a leader that is elected at true time `leads_from` and cluster time `since`.
    pub fn new(leads_from: Time, since: Time) -> Self {
        Self {
            observations: Observations {
                since,
                ..Observations::default()
            },
            signals: Signals::new(since),
            memory: Default::default(),
            leads_from,
            heartbeats: BTreeMap::new(),
            waiting: Vec::new(),
            late: Vec::new(),
            planned_index: 0,
            needs_plan: true,
            next_wake: None,
            next_chores: leads_from,
            tasks: Vec::new(),
            orders: Rc::default(),
            table: Rc::default(),
            sent: BTreeMap::new(),
            cpu_usec: 0,
            watch: problems::Watch::default(),
            rounds: BTreeMap::new(),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }
}

impl World {
    pub fn leads(&self) -> bool {
        self.leader.leads_from.max(self.clocks.suspended_until) <= self.now
    }

    /// Plans after a new log entry or a relevant report, or at the wake time of the last plan.
    pub fn lead(&mut self) {
        if !self.leads() {
            return;
        }
        self.leader.needs_plan |= self.adjust_clock();
        let now = self.now;
        for (_, command) in Vec::from_iter(self.leader.late.extract_if(.., |it| it.0 <= now)) {
            // A frontend that was healthy when this was planned may have failed since.
            self.commit_plan(command, false);
        }
        if self.leader.next_chores <= now {
            self.leader.next_chores = now.plus(Millis::seconds(4));
            self.record_load();
            self.measure_memory();
            self.do_chores();
            self.watch_problems();
        }
        self.copy_data();
        self.copy_mirrors();
        let is_due = self
            .leader
            .next_wake
            .is_some_and(|it| it <= self.clocks.cluster);
        if is_due || self.leader.needs_plan || self.leader.planned_index != self.state().index {
            self.settle();
        }
        self.send_changes();
    }

    /// Plans and commits until the plan is empty, or one of its commands is delayed.
    fn settle(&mut self) {
        let now = self.clocks.cluster;
        self.leader.signals.forget(&self.checked.state);
        self.leader.observations.signals = self.leader.signals.snapshot(now);
        for _ in 0..MAX_PLAN_ROUNDS {
            self.plant_in_observations();
            let mut planned = plan(self.state(), &self.leader.observations, now);
            if self.state().index.is_multiple_of(4) {
                let state = crate::common::without_cache(self.state());
                assert_eq!(planned, plan(&state, &self.leader.observations, now));
            }
            let seed = u128::from(self.state().index).to_be_bytes();
            planned
                .commands
                .extend(resources::passwords(self.state(), || seed));
            self.leader.needs_plan = !planned.commands.is_empty();
            if planned.commands.is_empty() {
                self.check_plan(&planned);
                self.leader.planned_index = self.state().index;
                (self.leader.next_wake, self.leader.waiting) = (planned.next_wake, planned.waiting);
                return;
            }
            planned
                .commands
                .iter()
                .for_each(|it| self.check_use_of_memory(it));
            let mut is_delayed = false;
            for command in planned.commands {
                self.check_decision(&command);

                is_delayed |= !self.propose_plan(command);
            }
            if is_delayed {
                return;
            }
        }
        let planned = plan(self.state(), &self.leader.observations, now);
        panic!("the plan does not become empty: {:?}", planned.commands);
    }

    /// With faults, a command is also committed late or again. Returns whether it is committed now.
    fn propose_plan(&mut self, command: Command) -> bool {
        let odds = if matches!(command, Command::Resource(..)) {
            3
        } else {
            30
        };
        while self.setup.has_late_plans && self.fails(odds) {
            let at = self.after(0, 60_000);
            self.leader.late.push((at, command.clone()));
        }
        // The margin of a singleton lease does not cover a delay of this command.
        let is_urgent = matches!(command, Command::MarkNode { .. });
        let is_delayed = self.setup.has_late_plans && !is_urgent && self.fails(2 * odds);
        if !is_delayed {
            // The pause of a move stops all users of its data, after a while also during a deploy.
            let keeps_counts = !matches!(command, Command::MoveData(_) | Command::Protection(_));
            self.commit_plan(command, keeps_counts);
        }
        !is_delayed
    }

    fn commit_plan(&mut self, mut command: Command, keeps_counts: bool) {
        self.plant_in_command(&mut command);
        self.commit_with(Actor::Leader, command, keeps_counts);
    }

    fn send_changes(&mut self) {
        let (state, leader) = (&self.checked.state, &mut self.leader);
        if leader.orders.index != state.index {
            leader.orders = Rc::new(state.clone());
        }
        if leader.table.route_version != state.route_version {
            leader.table = Rc::new(Table::of(state));
        }
        for (machine, it) in self.machines.iter().enumerate() {
            // A worker gets orders only after the leader has examined its disk.
            let is_known = it
                .node
                .is_some_and(|it| leader.heartbeats.contains_key(&it));
            let orders = (
                it.worker.session.filter(|_| is_known),
                state.index,
                Message::Orders(leader.orders.clone()),
            );
            let table = (
                it.ingress.session,
                state.route_version,
                Message::Table(leader.table.clone()),
            );
            for (session, version, message) in [orders, table] {
                if session.is_some_and(|it| leader.sent.insert(it.id, version) != Some(version)) {
                    self.network.send(self.now, machine, session, message);
                }
            }
        }
    }

    pub fn deliver(&mut self) {
        while let Some((machine, session, message)) = self.network.next(self.now) {
            let (it, now) = (&mut self.machines[machine], self.clocks.cluster);
            let mut sessions = [it.worker.session, it.ingress.session]
                .into_iter()
                .flatten();
            let Some(node) = it.node.filter(|_| sessions.any(|it| it.id == session)) else {
                continue;
            };
            let leader = &mut self.leader;
            match message {
                Message::Hello(findings) => self.welcome(node, findings),
                Message::Heartbeat(sent, is_shutting_down) => {
                    if let Some(node) = self.checked.state.nodes.get(&node) {
                        leader.needs_plan |=
                            leader.observations.record_shutdown(node, is_shutting_down);
                    }
                    leader.heartbeats.insert(node, self.now);
                    leader.needs_plan |= leader.observations.record_worker_message(node, now);
                    self.send(machine, Message::Lease(sent));
                }
                Message::Propose(command) => self.accept(node, *command),
                Message::Databases(reports) => {
                    leader.needs_plan |= leader.observations.record_databases(node, reports, now);
                }
                Message::Sizes(reports) => {
                    leader.needs_plan |= !reports.is_empty();
                    leader
                        .observations
                        .volume_sizes
                        .insert(node, reports.into());
                }
                Message::Status(report) => {
                    it.last_seen = self.now;
                    self.record_status(node, report);
                }
                Message::Lease(sent) => it.worker.lease_from = it.worker.lease_from.max(Some(sent)),
                Message::Orders(state) => self.receive_orders(machine, state),
                Message::Table(table) => it.ingress.table = table,
            }
        }
    }

    fn welcome(&mut self, node: NodeId, findings: Vec<Finding>) {
        let findings = found::undecided(self.state(), node, findings);
        if !findings.is_empty() {
            self.commit(Actor::Node, Command::Found { node, findings });
        }
        if self
            .state()
            .nodes
            .get(&node)
            .is_some_and(|it| it.facts.is_none())
        {
            let facts = super::nodes::facts();
            self.commit(Actor::Node, Command::RecordFacts { node, facts });
        }
    }

    fn accept(&mut self, node: NodeId, mut command: Command) {
        if let Command::Observe { reports, .. } = &mut command {
            self.plant_in_reports(reports);
            if !reports
                .iter()
                .any(|it| it.changes_state(self.state(), node))
            {
                return;
            }
        }
        self.commit(Actor::Node, command);
    }

    fn record_status(&mut self, node: NodeId, mut report: IngressObservation) {
        let (state, now) = (&self.checked.state, self.clocks.cluster);
        let observations = &mut self.leader.observations;
        for frontend in report
            .busy_frontends
            .iter()
            .filter_map(|it| state.frontends.get(it))
        {
            observations.note_request(state, frontend, now);
        }
        report.last_seen = now;
        // A simulated ingress has only one process, with the id 1.
        let before = observations
            .ingresses
            .entry(node)
            .or_default()
            .insert(1, report.clone());
        self.leader.needs_plan |= before.is_none_or(|before| {
            let mut drained = before.busy_frontends.difference(&report.busy_frontends);
            ingress::is_news(&before, &report)
                || drained.any(|id| state.leaving().any(|it| it.id == *id))
                || now.since(before.last_seen) >= Millis::seconds(3)
        });
    }

    /// Records the CPU use of all frontends on connected machines, for autoscaling.
    fn record_load(&mut self) {
        let Some(millicores) = self.load else { return };
        let (state, leader, now) = (&self.checked.state, &mut self.leader, self.clocks.cluster);
        leader.cpu_usec += millicores * 4_000;
        for machine in self
            .machines
            .iter()
            .filter(|it| it.worker.session.is_some())
        {
            let running = machine.worker.processes.iter().filter(|it| it.1.responds());
            let usage = Vec::from_iter(running.map(|(id, _)| FrontendUsage {
                frontend: *id,
                sampled: now,
                cpu_usec: leader.cpu_usec,
                memory_bytes: 64 << 20,
                processes: 1,
                listen_queue: 0,
            }));
            let node = machine.node.unwrap();
            leader.signals.record_usage(state, node, now, &usage);
            leader.signals.record_traffic(state, node, 1, now, &[]);
        }
        leader.needs_plan = true;
    }

    /// Stands in for the heartbeats of a time that was skipped.
    pub fn renew_sessions(&mut self) {
        let (leader, now) = (&mut self.leader, self.clocks.cluster);
        for machine in self
            .machines
            .iter_mut()
            .filter(|it| it.worker.session.is_some())
        {
            let node = machine.node.unwrap();
            (machine.worker.lease_from, machine.last_seen) = (Some(self.now), self.now);
            leader.heartbeats.insert(node, self.now);
            leader.observations.workers.insert(node, now);
            let reports = leader.observations.ingresses.get_mut(&node).into_iter();
            reports
                .flat_map(BTreeMap::values_mut)
                .for_each(|it| it.last_seen = now);
        }
    }
}
