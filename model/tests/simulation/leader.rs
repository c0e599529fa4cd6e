//! The simulated leader: its observations, its planning loop, and checks of its decisions.
//!
//! True time is the simulation's clock (`World::now`). Cluster time is the leader's, which can be
//! wrong.

use std::collections::BTreeMap;

use fleet_model::{
    Command, Time,
    app::rollout::{Phase, SILENT_INGRESS_HOLD},
    cluster::node::{LOST_AFTER, Lease},
    command::{Action, Advance},
    ids::{FrontendId, NodeId},
    plan::{IngressObservation, Observations, plan},
    process::frontend,
    route,
    time::Millis,
};

use super::{
    network::{Assignment, Message, Peer, Session, Table},
    run::World,
};

#[derive(Debug)]
pub struct Leader {
    pub observations: Observations,
    /// There is no leader before this time.
    pub leads_from: Time,
    /// True time of the last heartbeat of each worker.
    heartbeats: BTreeMap<NodeId, Time>,
    /// The log index at which the plan was last empty.
    planned_index: u64,
    needs_plan: bool,
    next_wake: Option<Time>,
    /// For each worker: the session id, and the last assignments sent in that session.
    sent_assignments: BTreeMap<NodeId, (u64, BTreeMap<FrontendId, Assignment>)>,
    /// For each ingress: the session id, and the last route version sent in that session.
    sent_table: BTreeMap<NodeId, (u64, u64)>,
}

impl Leader {
    /// Creates a leader that is elected at true time `leads_from` and cluster time `since`.
    pub fn new(leads_from: Time, since: Time) -> Self {
        Self {
            observations: Observations {
                since,
                ..Observations::default()
            },
            leads_from,
            heartbeats: BTreeMap::new(),
            planned_index: 0,
            needs_plan: true,
            next_wake: None,
            sent_assignments: BTreeMap::new(),
            sent_table: BTreeMap::new(),
        }
    }

    pub fn leads(&self, now: Time) -> bool {
        self.leads_from <= now
    }

    pub fn on_worker_message(&mut self, node: NodeId, now: Time) {
        self.needs_plan |= self.observations.record_worker_message(node, now);
    }

    pub fn on_ingress_status(&mut self, node: NodeId, report: IngressObservation, now: Time) {
        let report = IngressObservation {
            last_seen: now,
            ..report
        };
        let processes = self.observations.ingresses.entry(node).or_default();
        // A simulated ingress has only one process, with the id 1.
        let before = processes.insert(1, report.clone());
        self.needs_plan |= before.is_none_or(|before| {
            before.applied_route_version != report.applied_route_version
                || !before.busy_frontends.is_subset(&report.busy_frontends)
                || before.oldest_in_flight_versions != report.oldest_in_flight_versions
                || now.since(before.last_seen) >= Millis::seconds(3)
        });
    }
}

impl World {
    /// Plans after a new log entry or a relevant report, or at the wake time of the last plan.
    pub fn lead(&mut self) {
        if !self.leader.leads(self.now) || self.suspended() {
            return;
        }
        self.leader.needs_plan |= self.adjust_clock();
        let now = self.clocks.cluster;
        let due = self.leader.next_wake.is_some_and(|wake| wake <= now);
        if due || self.leader.needs_plan || self.leader.planned_index != self.checked.state.index {
            self.leader.needs_plan = false;
            self.settle();
        }
        self.send_assignments();
        self.send_tables();
    }

    /// Plans and commits until the plan is empty.
    fn settle(&mut self) {
        let now = self.clocks.cluster;
        for _ in 0..12 {
            let planned = plan(&self.checked.state, &self.leader.observations, now);
            if planned.commands.is_empty() {
                self.leader.next_wake = planned.next_wake;
                self.leader.planned_index = self.checked.state.index;
                self.waiting = planned.waiting;
                if self.random.one_in(200) {
                    self.check_idle_wakes(planned.next_wake);
                }
                return;
            }
            for command in planned.commands {
                self.check_stops(&command);
                self.check_lease_expiry(&command);
                self.stats.count(&command);
                self.checked.commit_planned(now, command.clone());
                self.check_switch_confirmed(&command);
            }
        }
        let planned = plan(&self.checked.state, &self.leader.observations, now);
        panic!("the plan does not become empty: {:#?}", planned.commands);
    }

    /// Checks that an idle planner does not wake continuously.
    fn check_idle_wakes(&self, first: Option<Time>) {
        let mut next = first;
        let mut idle = 0;
        while let Some(wake) =
            next.filter(|wake| wake.since(self.clocks.cluster) < Millis::seconds(60))
        {
            let planned = plan(&self.checked.state, &self.leader.observations, wake);
            if !planned.commands.is_empty() {
                return;
            }
            idle += 1;
            assert!(
                idle < 60,
                "{idle} idle wakes until {wake:?} from {:?}",
                self.now
            );
            next = planned.next_wake;
        }
    }

    /// Checks that a worker is marked as lost only after the whole heartbeat timeout has passed in
    /// true time. Otherwise a singleton could be replaced while it still runs.
    fn check_lease_expiry(&self, command: &Command) {
        if let Command::MarkNode { node, to, .. } = command
            && *to == Lease::Lost
        {
            let last = self.leader.heartbeats.get(node).copied();
            let silence = self.now.since(last.unwrap_or(self.leader.leads_from));
            assert!(silence >= LOST_AFTER, "n{node} is lost after {silence}");
        }
    }

    /// A frontend is stopped only when no ingress routes to it, and its requests have ended or
    /// exceeded the drain time. Ingresses that have not reached the leader for
    /// [`SILENT_INGRESS_HOLD`] or are powered off are exempt, as are frontends that no longer
    /// respond.
    fn check_stops(&self, command: &Command) {
        let Command::Step(steps) = command else {
            return;
        };
        let stops = steps
            .iter()
            .filter(|step| matches!(step.action, Action::Stop { .. }));
        for step in stops {
            let state = &self.checked.state;
            let Some(frontend) = state.frontends.get(&step.frontend) else {
                continue;
            };
            let environment = state.environments.get(&frontend.loaded.environment);
            let drain = environment.map_or(Millis(0), |e| e.settings.drain);
            let drained = self.withdrawn_at(frontend).plus(drain) <= self.now;
            for ingress in self.ingresses.values() {
                if self.silence(ingress.node) >= SILENT_INGRESS_HOLD
                    || !self.powered(ingress.node)
                    || !self.responds(frontend.id)
                {
                    continue;
                }
                assert!(
                    !ingress.table.routes_to(frontend.id),
                    "{} is stopped while n{} routes to it: {frontend:#?}",
                    frontend.name(),
                    ingress.node
                );
                let in_flight = ingress.requests.iter().any(|r| r.frontend == frontend.id);
                assert!(
                    !in_flight || drained,
                    "{} is stopped while n{} has requests there: {frontend:#?}",
                    frontend.name(),
                    ingress.node
                );
            }
        }
    }

    /// When a rollout reports that traffic has switched, every live ingress has the new route
    /// table.
    fn check_switch_confirmed(&self, command: &Command) {
        let Command::AdvanceRollout {
            environment,
            step: Advance::Replaced | Advance::GuardPeriodEnded | Advance::Confirmed,
            ..
        } = command
        else {
            return;
        };
        let rollout = self.checked.state.rollouts.get(environment);
        let Some(Phase::Complete { route_version } | Phase::Draining { route_version }) =
            rollout.map(|rollout| &rollout.phase)
        else {
            return;
        };
        let observations = &self.leader.observations;
        for ingress in self.ingresses.values() {
            let report = observations
                .ingresses
                .get(&ingress.node)
                .and_then(|i| i.get(&1));
            let last_seen = report.map_or(observations.since, |report| {
                report.last_seen.max(observations.since)
            });
            assert!(
                ingress.table.route_version >= *route_version
                    || self.clocks.cluster.since(last_seen) >= LOST_AFTER
                    || !self.powered(ingress.node),
                "n{} serves table {} when {route_version} is reported as confirmed",
                ingress.node,
                ingress.table.route_version
            );
        }
    }

    fn send_assignments(&mut self) {
        for worker in self.workers.values() {
            let Some(session) = worker.session else {
                continue;
            };
            let assignments = self.assignments_for(worker.node);
            let sent = Some(&(session.id, assignments.clone()));
            if self.leader.sent_assignments.get(&worker.node) != sent {
                self.leader
                    .sent_assignments
                    .insert(worker.node, (session.id, assignments.clone()));
                let to = Peer::Worker(worker.node);
                self.network
                    .send(self.now, to, session, Message::Assignments(assignments));
            }
        }
    }

    fn assignments_for(&self, node: NodeId) -> BTreeMap<FrontendId, Assignment> {
        let state = &self.checked.state;
        let fails = |frontend: &fleet_model::process::frontend::Frontend| {
            let loaded = state.loaded.get(&frontend.loaded);
            loaded.is_some_and(|loaded| loaded.name.starts_with("bad"))
        };
        state
            .frontends_on(node)
            .map(|frontend| {
                let assignment = Assignment {
                    desired: frontend.desired,
                    fails: fails(frontend),
                };
                (frontend.id, assignment)
            })
            .collect()
    }

    fn send_tables(&mut self) {
        let state = &self.checked.state;
        let table = || Table {
            route_version: state.route_version,
            environments: state
                .environments
                .keys()
                .filter_map(|key| {
                    let version = state.route_changes.get(key).copied().unwrap_or_default();
                    Some((key.clone(), (version, route::environment(state, key)?)))
                })
                .collect(),
        };
        for ingress in self.ingresses.values() {
            let Some(session) = ingress.session else {
                continue;
            };
            let newest = (session.id, state.route_version);
            if self.leader.sent_table.get(&ingress.node) != Some(&newest) {
                self.leader.sent_table.insert(ingress.node, newest);
                let to = Peer::Ingress(ingress.node);
                self.network
                    .send(self.now, to, session, Message::Table(table()));
            }
        }
    }

    pub fn deliver(&mut self) {
        while let Some((peer, session, message)) = self.network.next(self.now) {
            let current = |session: Option<Session>| session.map(|session| session.id);
            let now = self.clocks.cluster;
            match peer {
                Peer::Worker(node) => {
                    if current(self.workers[&node].session) != Some(session) {
                        continue;
                    }
                    match message {
                        Message::Reports(reports) => {
                            self.leader.on_worker_message(node, now);
                            if !reports.is_empty() {
                                let observe = Command::Observe { node, reports };
                                drop(self.checked.commit(now, observe));
                            }
                        }
                        Message::Heartbeat => {
                            self.leader.heartbeats.insert(node, self.now);
                            self.leader.on_worker_message(node, now);
                        }
                        Message::Assignments(assignments) => {
                            self.check_assignments(node, &assignments);
                            if let Some(worker) = self.workers.get_mut(&node) {
                                worker.apply(&assignments, self.now, &mut self.random);
                            }
                        }
                        Message::Status(_) | Message::Table(_) => {}
                    }
                }
                Peer::Ingress(node) => {
                    let Some(ingress) = self.ingresses.get_mut(&node) else {
                        continue;
                    };
                    if current(ingress.session) != Some(session) {
                        continue;
                    }
                    match message {
                        Message::Status(report) => self.leader.on_ingress_status(node, report, now),
                        Message::Table(table) => ingress.table = table,
                        Message::Reports(_) | Message::Heartbeat | Message::Assignments(_) => {}
                    }
                }
            }
        }
    }

    /// Without faults, a running frontend is never removed from a worker's assignments before it is
    /// told to stop.
    fn check_assignments(&self, node: NodeId, assignments: &BTreeMap<FrontendId, Assignment>) {
        for (id, phase) in self.workers[&node].processes() {
            let unassigned = !assignments.contains_key(&id) && !phase.has_ended();
            assert!(
                !unassigned || phase == frontend::Phase::Stopping || self.has_faults(),
                "{id} was forgotten"
            );
        }
    }
}
