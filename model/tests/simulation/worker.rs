//! A simulated worker. Its record of processes survives reboots, like the state file of a real one.

use std::collections::BTreeMap;

use fleet_model::{
    Time,
    command::Report,
    ids::{FrontendId, NodeId},
    process::frontend::{Desired, Exit, Phase},
    time::Millis,
};

use super::{
    network::{Assignment, Session},
    run::Faults,
};
use crate::common::Random;

#[derive(Debug)]
pub struct Worker {
    pub node: NodeId,
    /// The connection to the leader.
    pub session: Option<Session>,
    /// The assigned frontends and their state.
    assigned: BTreeMap<FrontendId, Process>,
    /// Frontends whose report has not been sent.
    changes: Vec<FrontendId>,
}

#[derive(Clone, Debug)]
struct Process {
    phase: Phase,
    /// When it finishes starting or stopping.
    transition_at: Time,
    /// It fails at the end of its start instead of becoming healthy.
    fails: bool,
}

impl Worker {
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            session: None,
            assigned: BTreeMap::new(),
            changes: Vec::new(),
        }
    }

    pub fn apply(
        &mut self,
        assignments: &BTreeMap<FrontendId, Assignment>,
        now: Time,
        random: &mut Random,
    ) {
        // Frontends that are no longer assigned are removed.
        self.assigned.retain(|id, _| assignments.contains_key(id));
        for (id, assignment) in assignments {
            let process = self.assigned.get_mut(id);
            match (assignment.desired, process) {
                (Desired::Run, None) => self.start(*id, assignment.fails, now, random),
                // A withdrawn frontend is out of the route table, but runs until it is stopped.
                (Desired::Run | Desired::Withdrawn { .. }, Some(_)) => {}
                (_, None) => {
                    let never_started = Process {
                        phase: Phase::Stopped,
                        transition_at: now,
                        fails: false,
                    };
                    self.assigned.insert(*id, never_started);
                    self.changes.push(*id);
                }
                (Desired::Stop, Some(process)) => {
                    if !process.phase.has_ended() && process.phase != Phase::Stopping {
                        process.phase = Phase::Stopping;
                        process.transition_at = now.plus(Millis(random.between(10, 2_000)));
                        self.changes.push(*id);
                    }
                }
            }
        }
    }

    fn start(&mut self, id: FrontendId, fails: bool, now: Time, random: &mut Random) {
        let process = Process {
            phase: Phase::Starting,
            transition_at: now.plus(Millis(random.between(100, 4_000))),
            fails,
        };
        self.assigned.insert(id, process);
        self.changes.push(id);
    }

    /// Advances the processes. With faults enabled, some of them fail.
    pub fn tick(&mut self, now: Time, faults: Faults, random: &mut Random) {
        for (id, process) in &mut self.assigned {
            let has_faults = faults == Faults::On;
            let next = match process.phase {
                Phase::Starting if process.transition_at <= now && process.fails => Phase::Failed,
                Phase::Starting if process.transition_at <= now => Phase::Healthy,
                Phase::Stopping if process.transition_at <= now => Phase::Stopped,
                Phase::Starting if has_faults && random.one_in(2_000) => Phase::Failed,
                Phase::Healthy if has_faults && random.one_in(4_000) => Phase::Unhealthy,
                Phase::Healthy if has_faults && random.one_in(8_000) => Phase::Failed,
                Phase::Unhealthy if !has_faults || random.one_in(100) => Phase::Healthy,
                _ => continue,
            };
            process.phase = next;
            self.changes.push(*id);
        }
    }

    /// Simulates a power failure until `power_on_at`. Afterwards, the recorded frontends start
    /// again or fail.
    pub fn restart(&mut self, power_on_at: Time, random: &mut Random) {
        for process in self.assigned.values_mut() {
            process.phase = match process.phase {
                Phase::Stopping => Phase::Stopped,
                phase if phase.has_ended() => phase,
                _ if random.one_in(4) => Phase::Failed,
                _ => Phase::Starting,
            };
            process.transition_at = power_on_at.plus(Millis(random.between(3_000, 6_000)));
        }
    }

    /// Returns the reports of all frontends, for a new connection to the leader.
    pub fn all(&mut self) -> Vec<Report> {
        self.changes = self.assigned.keys().copied().collect();
        self.changes()
    }

    /// Returns the reports of the frontends that changed since the last call.
    pub fn changes(&mut self) -> Vec<Report> {
        let changed = std::mem::take(&mut self.changes);
        let node = self.node;
        let report = |id: FrontendId| {
            let process = self.assigned.get(&id)?;
            let failed = process.phase == Phase::Failed;
            Some(Report {
                frontend: id,
                phase: process.phase,
                address: Some(format!("10.0.0.{node}:{}", 20_000 + id.0)),
                ports: [].into(),
                pid: None,
                reason: if failed { "it ended" } else { "" }.to_owned(),
                exit: failed.then(|| Exit {
                    code: Some(1),
                    signal: None,
                    out_of_memory: false,
                    output: vec!["last output".to_owned()],
                }),
            })
        };
        changed.into_iter().filter_map(report).collect()
    }

    /// Whether the frontend would respond to a request.
    pub fn responds(&self, id: FrontendId) -> bool {
        let phase = self.assigned.get(&id).map(|process| process.phase);
        matches!(phase, Some(Phase::Healthy | Phase::Unhealthy))
    }

    pub fn processes(&self) -> impl Iterator<Item = (FrontendId, Phase)> + '_ {
        self.assigned
            .iter()
            .map(|(id, process)| (*id, process.phase))
    }
}
