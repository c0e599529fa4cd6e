//! The workers of the simulation, and the replication between their servers.

use fleet_model::{
    Command,
    command::Report as PhaseReport,
    data::resource::Process,
    ids::{FrontendId, NodeId, VolumeId},
    process::{
        frontend::Phase,
        replication::{
            Member, Mode, Report,
            driver::{Action, Driver},
        },
    },
    route::link,
    time::Millis,
};

use super::{Flaw, Health, Machine, Message, World};
use crate::resources::durable::postgres::{Files, Postgres};

impl World {
    pub(super) fn run_machine(&mut self, id: NodeId, machine: &mut Machine) {
        let now = self.shop.fleet.now;
        match machine.health {
            Health::Off => return drop(machine.server.take()),
            Health::Paused => return,
            Health::Isolated | Health::WithoutLeader => {}
            Health::Good | Health::WithoutPeers => {
                machine.heard = now;
                self.shop.fleet.observations.workers.insert(id, now);
                if !self.fails(2) {
                    machine.ledger = self.shop.main().clone();
                }
            }
        }
        let ledger = machine.ledger.clone();
        let process = ledger.processes().find(|it| it.node == id);
        // A server takes a while to stop.
        let is_ended = |server: &Postgres| {
            process.is_none_or(|it| it.id != server.process || it.stop_reason.is_some())
        };
        if machine.server.as_ref().is_some_and(is_ended) && !self.fails(2) {
            machine.server = None;
        }
        if let Some(process) = process {
            let phase = self.run_process(machine, process);
            if machine.heard == now {
                self.report_phase(process, phase);
            }
        }
        let Some(server) = &mut machine.server else {
            return;
        };
        if !self.has_faults || self.random.one_in(20) {
            server.run_checkpointer();
        }
        let files = self.volumes.get_mut(&server.volume).unwrap();
        if files.is_writable && server.settings.admits {
            self.last_transaction += 1;
            server.waiting.push(files.wal.len());
            files.wal.push(self.last_transaction);
        }
        self.promised.extend(server.acknowledge(files));
    }

    fn run_process(&mut self, machine: &mut Machine, process: &Process) -> Phase {
        let (ledger, now) = (&machine.ledger, self.shop.fleet.now);
        let Some(duty) = ledger.duty(process) else {
            return if machine.server.is_some() {
                Phase::Stopping
            } else {
                Phase::Stopped
            };
        };
        let volume = ledger.instance(duty.member).volume.unwrap();
        let Some(server) = &mut machine.server else {
            if self.bad_image == ledger.definition.image {
                return Phase::Failed;
            }
            let follows = duty.member == Member::Standby && duty.mode != Mode::Comparing;
            if follows && self.volumes.get(&volume).is_none_or(|it| it.is_writable) {
                // pg_basebackup or pg_rewind.
                let Some((_, source)) = self.upstream(machine, process.id) else {
                    return Phase::Starting;
                };
                self.volumes.insert(
                    volume,
                    Files {
                        is_writable: false,
                        ..self.volumes[&source].clone()
                    },
                );
            }
            let mut server = Postgres::start(process.id, volume, duty, &self.volumes[&volume]);
            server.settings.admits |= self.flaw == Some(Flaw::AdmitsAtStart) && duty.leads();
            machine.server = Some(server);
            return Phase::Starting;
        };
        if server.process != process.id {
            return Phase::Starting;
        }
        if std::mem::replace(&mut server.duty, duty) != duty || self.fails(200) {
            server.driver = Driver::new(duty);
        }
        let report = self.drive(server, now.since(machine.heard) < Millis::seconds(5));
        if let Some(report) = report.filter(|_| machine.heard == now) {
            self.send(Message::Report(process.node, report));
        }
        Phase::Healthy
    }

    /// Performs one action, or returns a report.
    fn drive(&mut self, server: &mut Postgres, has_lease: bool) -> Option<Report> {
        let files = self.volumes.get_mut(&server.volume).unwrap();
        let seen = server.observe(files);
        if self.flaw == Some(Flaw::WorkerReleasesPrimary) && server.senders.is_empty() {
            server.waits = false;
        }
        let Some(action) = server.driver.next(&seen, has_lease) else {
            return Some(Report {
                process: server.process,
                condition: server.driver.condition(&seen),
                lag_bytes: seen.lag_bytes,
            });
        };
        self.last_transaction += 1;
        let position = match (self.flaw, &action) {
            (Some(Flaw::NoMarker), Action::Mark)
            | (Some(Flaw::NoCheckpoint), Action::Checkpoint) => 0,
            _ => server.perform(files, &action, self.last_transaction),
        };
        server.driver.done(&action, Some(position));
        None
    }

    fn report_phase(&mut self, process: &Process, phase: Phase) {
        let address = Some(format!("10.0.0.{}:29000", process.node));
        let report = PhaseReport {
            frontend: process.id,
            phase,
            address,
            ports: [].into(),
            pid: Some(7),
            reason: String::new(),
            exit: None,
        };
        if report.changes_state(self.state(), process.node) {
            self.shop.fleet.commit(Command::Observe {
                node: process.node,
                reports: vec![report],
            });
        }
    }

    /// Returns the writable server that the link of a process leads to, if it can be reached.
    fn upstream(&self, machine: &Machine, process: FrontendId) -> Option<(NodeId, VolumeId)> {
        let target = link::upstream(&machine.ledger, machine.ledger.member_of(process))
            .targets
            .pop()?;
        let source = self.machines.get(&target.node)?;
        let server = source
            .server
            .as_ref()
            .filter(|it| it.process == target.frontend)?;
        let is_connected = [machine, source]
            .iter()
            .all(|it| matches!(it.health, Health::Good | Health::WithoutLeader));
        (is_connected && self.volumes[&server.volume].is_writable)
            .then_some((target.node, server.volume))
    }

    pub(super) fn replicate(&mut self) {
        for server in self
            .machines
            .values_mut()
            .filter_map(|it| it.server.as_mut())
        {
            (server.senders, server.receives) = (Vec::new(), false);
        }
        let streams = Vec::from_iter(self.machines.iter().filter_map(|(id, machine)| {
            let server = machine
                .server
                .as_ref()
                .filter(|it| !self.volumes[&it.volume].is_writable)?;
            Some((*id, server.volume, self.upstream(machine, server.process)?))
        }));
        for (standby, volume, (primary, source)) in streams {
            let (source, is_slow) = (
                self.volumes[&source].clone(),
                self.has_faults && !self.random.one_in(6),
            );
            let files = self.volumes.get_mut(&volume).unwrap();
            assert!(
                self.flaw.is_some() || source.wal.starts_with(&files.wal),
                "the standby has diverged"
            );
            if !is_slow || !source.wal.starts_with(&files.wal) {
                (files.wal, files.timeline) = (source.wal, source.timeline);
            }
            self.machines
                .get_mut(&standby)
                .unwrap()
                .server
                .as_mut()
                .unwrap()
                .receives = true;
            let sender = self
                .machines
                .get_mut(&primary)
                .unwrap()
                .server
                .as_mut()
                .unwrap();
            let name = match self.flaw {
                Some(Flaw::AwaitsAnyStandby) => sender.duty.standby_name(),
                _ => format!("fleet_standby_{volume}"),
            };
            sender.senders.push((name, files.wal.len()));
        }
    }
}
