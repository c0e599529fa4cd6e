//! A simulated worker, which runs frontends, jobs and the servers of resources. Its record of
//! processes survives reboots, like the state file of a real one.

mod databases;
mod disk;
mod orders;

use std::{collections::BTreeMap, rc::Rc};

use fleet_model::{
    Command, State, Time,
    cluster::node::{SINGLETONS_KILLED_AFTER, SINGLETONS_STOP_AFTER},
    command::Report,
    ids::{FrontendId, NodeId},
    process::frontend::{Exit, Phase},
    time::Millis,
};

pub use self::{
    disk::{Disk, directory},
    orders::{Program, Role},
};
use super::{
    flaws::Flaw,
    network::{Message, Session},
    postgres::Postgres,
    world::World,
};

#[derive(Default)]
pub struct Worker {
    pub session: Option<Session>,
    /// The state of its last assignments.
    pub orders: Rc<State>,
    pub processes: BTreeMap<FrontendId, Process>,
    pub disk: Disk,
    /// When it sent the last heartbeat that the leader has confirmed.
    pub lease_from: Option<Time>,
    last_heartbeat: Time,
}

pub struct Process {
    pub program: Program,
    pub phase: Phase,
    /// The phase in the last report of this session.
    pub reported: Option<Phase>,
    /// When it finishes starting, stopping, or its job.
    transition_at: Time,
    exit_code: Option<i32>,
    /// Only for the running server of a durable database.
    pub server: Option<Postgres>,
}

impl Process {
    pub fn responds(&self) -> bool {
        matches!(self.phase, Phase::Healthy | Phase::Unhealthy)
    }

    pub fn is_running(&self) -> bool {
        self.phase > Phase::Assigned && !self.phase.has_ended()
    }

    pub fn end(&mut self, phase: Phase, exit_code: Option<i32>) {
        (self.phase, self.exit_code, self.server) = (phase, exit_code, None);
    }

    fn stop(&mut self, at: Time) {
        match self.phase {
            Phase::Assigned => self.end(Phase::Stopped, None),
            Phase::Stopping | Phase::Stopped | Phase::Failed => {}
            _ => {
                // No client has the address of a process that was never ready.
                self.program.admits_clients &= self.phase != Phase::Starting;
                (self.phase, self.transition_at) = (Phase::Stopping, at);
            }
        }
    }

    fn report(&self, frontend: FrontendId, node: NodeId) -> Report {
        let exit = self.exit_code.map(|code| Exit {
            code: Some(code),
            signal: None,
            out_of_memory: false,
            output: vec!["last output".to_owned()],
        });
        let port = match self.program.role {
            Role::Resource => 29_000,
            _ => 20_000 + frontend.0 % 9_000,
        };
        Report {
            frontend,
            // A job waits in this phase for the permission to start.
            phase: self.phase.max(Phase::Starting),
            address: Some(format!("10.0.0.{}:{port}", node.0 % 250)),
            ports: [].into(),
            listens: None,
            home_status: None,
            pid: None,
            reason: exit.as_ref().map(Exit::cause).unwrap_or_default(),
            exit,
        }
    }
}

impl Worker {
    pub fn is_idle(&self) -> bool {
        let is_steady = |it: &Process| it.phase == Phase::Healthy || it.phase.has_ended();
        self.session.is_none() || self.processes.values().all(is_steady)
    }

    /// After a power failure, frontends and resources start again in place, or fail.
    pub fn lose_power(&mut self, mut fails: impl FnMut() -> bool) {
        self.lease_from = None;
        for it in self.processes.values_mut().filter(|it| it.is_running()) {
            if it.phase == Phase::Stopping {
                it.end(Phase::Stopped, None);
            } else if it.program.role == Role::Job || it.program.needs_lease() || fails() {
                it.end(Phase::Failed, Some(1));
            } else {
                (it.phase, it.server) = (Phase::Starting, None);
            }
        }
    }
}

impl World {
    pub fn receive_orders(&mut self, machine: usize, state: Rc<State>) {
        let node = self.machines[machine].node.unwrap();
        let longest = if self.fails(4) { 10_000 } else { 2_000 };
        let stop_at = self.after(10, longest);
        let worker = &mut self.machines[machine].worker;
        let assigned = orders::assigned(&state, node);
        // A frontend that is stopping gets its grace period, even if the cluster has forgotten it.
        let is_ending =
            |it: &Process| it.program.role == Role::Frontend && it.phase == Phase::Stopping;
        for (id, it) in worker
            .processes
            .extract_if(.., |id, it| !assigned.contains_key(id) && !is_ending(it))
        {
            let is_killed = it.program.role == Role::Frontend && it.responds();
            assert!(!is_killed || self.setup.has_faults, "{id} was forgotten");
        }
        for (id, must_stop) in assigned {
            let process = worker.processes.entry(id).or_insert_with(|| Process {
                program: orders::program(&state, node, id),
                phase: Phase::Assigned,
                reported: None,
                transition_at: stop_at,
                exit_code: None,
                server: None,
            });
            // A withdrawn frontend runs until it is stopped, but does not start.
            let is_withdrawn = state.leaving().any(|it| it.id == id);
            if must_stop || is_withdrawn && process.phase == Phase::Assigned {
                process.stop(stop_at);
            }
        }
        for it in worker.processes.values_mut() {
            let mut volumes = it.program.volumes.iter();
            it.program.is_fenced = volumes.any(|it| state.mirror_of(it.0).is_some())
                && self.flaw != Some(Flaw::MirrorLacksFence);
        }
        let before = std::mem::replace(&mut worker.orders, state);
        self.report_layers(machine, &before);
        self.store_labels(machine);
    }

    pub fn work(&mut self, machine: usize) {
        let node = self.machines[machine].node.unwrap();
        let (mut reports, mut databases) = (Vec::new(), Vec::new());
        for id in Vec::from_iter(self.machines[machine].worker.processes.keys().copied()) {
            let mut process = self.machines[machine].worker.processes.remove(&id).unwrap();
            self.enforce_lease(machine, &mut process);
            self.advance(machine, id, &mut process);
            databases.extend(self.run_server(machine, id, &mut process));
            self.write(machine, &process);
            if process.reported.replace(process.phase) != Some(process.phase) {
                reports.push(process.report(id, node));
            }
            self.machines[machine].worker.processes.insert(id, process);
        }
        if !reports.is_empty() {
            self.propose(machine, Command::Observe { node, reports });
        }
        self.report_databases(machine, databases);
        let worker = &mut self.machines[machine].worker;
        if worker.session.is_some() && self.now.since(worker.last_heartbeat) >= Millis(1_000) {
            worker.last_heartbeat = self.now;
            self.send(
                machine,
                Message::Heartbeat(self.now, self.machines[machine].stopping_since.is_some()),
            );
            self.keep_house(machine);
        }
    }

    pub fn send(&mut self, machine: usize, message: Message) {
        let session = self.machines[machine].worker.session;
        self.network.send(self.now, machine, session, message);
    }

    pub fn propose(&mut self, machine: usize, command: Command) {
        self.send(machine, Message::Propose(Box::new(command)));
    }

    fn has_lease(&self, machine: usize, span: Millis) -> bool {
        let from = self.machines[machine].worker.lease_from;
        from.is_some_and(|it| self.now < it.plus(span))
    }

    /// The supervisor of a machine that continues after a pause first kills what is overdue.
    pub fn enforce_leases(&mut self, machine: usize) {
        let mut processes = std::mem::take(&mut self.machines[machine].worker.processes);
        for process in processes.values_mut().filter(|it| it.program.needs_lease()) {
            self.enforce_lease(machine, process);
            if process.phase == Phase::Stopping && process.transition_at <= self.now {
                process.end(Phase::Stopped, None);
            }
        }
        self.machines[machine].worker.processes = processes;
    }

    fn enforce_lease(&mut self, machine: usize, process: &mut Process) {
        let is_enforced = process.program.needs_lease() && self.flaw != Some(Flaw::LeaseNeverEnds);
        if is_enforced && process.is_running() && !self.has_lease(machine, SINGLETONS_STOP_AFTER) {
            let from = self.machines[machine].worker.lease_from.unwrap_or_default();
            process.stop(from.plus(SINGLETONS_KILLED_AFTER));
        }
    }

    fn advance(&mut self, machine: usize, id: FrontendId, process: &mut Process) {
        let is_due = process.transition_at <= self.now;
        let is_spoiled = process.phase == Phase::Starting
            && process.program.role == Role::Frontend
            && self
                .memory
                .as_ref()
                .is_some_and(|it| it.spoiled == Some(machine));
        let exit_code = is_spoiled.then_some(1).or(process.program.exit_code);
        match process.phase {
            Phase::Assigned => self.start(machine, id, process),
            Phase::Starting
                if is_due && exit_code.is_some() && process.program.role != Role::Job =>
            {
                process.end(Phase::Failed, exit_code);
            }
            Phase::Starting if is_due => {
                if process.program.role == Role::Resource
                    && !self.start_server(machine, id, process)
                {
                    return;
                }
                let longest = if self.fails(4) { 200_000 } else { 5_000 };
                (process.phase, process.transition_at) = (Phase::Healthy, self.after(1, longest));
            }
            // Workers report every exit that they did not cause as a failure, even with status 0.
            Phase::Healthy if is_due && exit_code.is_some() => {
                process.end(Phase::Failed, exit_code)
            }
            Phase::Stopping if is_due => process.end(Phase::Stopped, None),
            Phase::Starting if self.fails(400) => process.end(Phase::Failed, Some(1)),
            // The status 0 is a planned exit for a queue worker.
            Phase::Healthy if self.fails(2_000) => {
                let is_planned = process.program.role == Role::Frontend && id.0.is_multiple_of(2);
                process.end(Phase::Failed, Some((!is_planned).into()));
            }
            Phase::Healthy if exit_code.is_none() && self.fails(1_000) => {
                process.phase = Phase::Unhealthy;
            }
            Phase::Unhealthy
                if !self.has_faults
                    || self
                        .random
                        .one_in(if id.0.is_multiple_of(4) { 400 } else { 20 }) =>
            {
                process.phase = Phase::Healthy;
            }
            _ => {}
        }
    }

    fn start(&mut self, machine: usize, id: FrontendId, process: &mut Process) {
        let worker = &self.machines[machine].worker;
        let program = &process.program;
        let awaits_permission = worker
            .orders
            .jobs
            .get(id)
            .is_some_and(|it| it.started.is_none());
        let awaits_lease = program.needs_lease() && !self.has_lease(machine, SINGLETONS_STOP_AFTER);
        // The supervisor refuses a second exclusive claim of a volume.
        let has_claim = |it: &Process| it.is_running() && it.program.volumes == program.volumes;
        let awaits_volume = program.role == Role::Resource
            && !program.volumes.is_empty()
            && worker.processes.values().any(has_claim);
        if !awaits_permission && !awaits_lease && !awaits_volume {
            self.check_start(id, &process.program);
            (process.phase, process.transition_at) = (Phase::Starting, self.after(100, 3_000));
        }
    }
}
