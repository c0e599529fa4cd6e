//! The servers of durable databases under the real [`Driver`], and the replication between them.

use fleet_model::{
    ids::{FrontendId, VolumeId},
    process::replication::{
        Condition, Member, Mode, Report,
        driver::{Action, Driver, Replica},
    },
    route::link,
    time::Millis,
};

use super::{Process, directory};
use crate::simulation::{
    flaws::Flaw,
    network::Message,
    postgres::{Files, Postgres},
    world::World,
};

impl World {
    /// Returns whether the server is ready. A standby first needs a copy of the primary.
    pub(super) fn start_server(
        &mut self,
        machine: usize,
        id: FrontendId,
        process: &mut Process,
    ) -> bool {
        let orders = self.machines[machine].worker.orders.clone();
        let duty = orders
            .resource_process(id)
            .and_then(|(it, process)| it.duty(process));
        let (Some(duty), Some(&(volume, _))) = (duty, process.program.volumes.first()) else {
            return true;
        };
        let follows = duty.member == Member::Standby && duty.mode != Mode::Comparing;
        let files = self.machines[machine]
            .worker
            .disk
            .files
            .get(&directory(&orders, volume));
        // It may copy nothing during a comparison, and must not create an empty database.
        if duty.member == Member::Standby && !follows && files.is_none() {
            return false;
        }
        let is_mariadb = orders
            .resource_process(id)
            .is_some_and(|it| it.0.definition.is_mariadb());
        if follows && is_mariadb && files.is_some() {
            self.files(machine, volume).is_writable = false;
        } else if follows && files.is_none_or(|it| it.is_writable) {
            // pg_basebackup or pg_rewind.
            let Some((primary, _, source)) = self.upstream(machine, id) else {
                return false;
            };
            *self.files(machine, volume) = Files {
                is_writable: false,
                ..self.files(primary, source).clone()
            };
        }
        let now = self.now;
        let mut server = Postgres::start(volume, duty, self.files(machine, volume), now);
        server.settings.admits |= self.flaw == Some(Flaw::AdmitsAtStart) && duty.leads();
        server.replica = is_mariadb.then(|| Replica {
            is_applying: true,
            ..Replica::default()
        });
        process.server = Some(server);
        true
    }

    /// Lets the driver and the clients of a server take one step.
    pub(super) fn run_server(
        &mut self,
        machine: usize,
        id: FrontendId,
        process: &mut Process,
    ) -> Option<Report> {
        let server = process.server.as_mut()?;
        let orders = &self.machines[machine].worker.orders;
        let duty = orders
            .resource_process(id)
            .and_then(|(it, process)| it.duty(process));
        server.is_stalled = match server.is_stalled {
            true => {
                self.stalled_machine == Some(machine) || self.has_faults && !self.random.one_in(100)
            }
            false => self.stalled_machine == Some(machine) || self.fails(2_000),
        };
        if server.is_stalled {
            return duty.map(|duty| Report {
                process: id,
                condition: Condition::stalled(duty.epoch),
                lag_bytes: None,
            });
        }
        let mut report = None;
        if let Some(duty) = duty {
            // The driver forgets its progress when the agent restarts.
            if std::mem::replace(&mut server.duty, duty) != duty || self.fails(200) {
                (server.driver, server.driver_since) = (Driver::new(duty), self.now);
            }
            report = self.drive(machine, id, server);
        }
        server
            .obstacle
            .take_if(|_| !self.has_faults || self.random.one_in(40));
        if !self.has_faults || self.random.one_in(20) {
            server.run_checkpointer();
        }
        let write = self.ledger.next_write();
        let files = self.files(machine, server.volume);
        if files.is_writable && server.settings.admits {
            server.waiting.push(files.wal.len());
            files.wal.push(write);
        }
        for write in server.acknowledge(files) {
            self.acknowledge(server.volume, write);
        }
        report
    }

    /// Performs one action, or returns a report.
    fn drive(
        &mut self,
        machine: usize,
        process: FrontendId,
        server: &mut Postgres,
    ) -> Option<Report> {
        let seen = server.observe(self.files(machine, server.volume));
        if self.flaw == Some(Flaw::WorkerReleasesPrimary) && server.senders.is_empty() {
            server.waits = false;
        }
        let has_lease = self.has_lease(machine, Millis::seconds(5));
        let age = self.now.since(server.driver_since);
        let Some(action) = server.driver.next(&seen, has_lease, age) else {
            return Some(Report {
                process,
                condition: server.driver.condition(&seen),
                lag_bytes: seen.lag_bytes,
            });
        };
        let write = self.ledger.next_write();
        let position = match (self.flaw, &action) {
            (Some(Flaw::NoMarker), Action::Mark)
            | (Some(Flaw::NoCheckpoint), Action::Checkpoint) => 0,
            _ => server.perform(self.files(machine, server.volume), &action, write),
        };
        server.driver.done(&action, Some(position));
        None
    }

    /// With faults, a report can also be lost, or arrive again after later ones.
    pub(super) fn report_databases(&mut self, machine: usize, reports: Vec<Report>) {
        if reports.is_empty() {
            return;
        }
        let message = Message::Databases(reports);
        if self.fails(30) {
            let (at, session) = (self.after(0, 60_000), self.machines[machine].worker.session);
            self.network.send(at, machine, session, message.clone());
        }
        if !self.fails(5) {
            self.send(machine, message);
        }
    }

    /// Returns the writable server that the link of a process leads to, if it can be reached.
    fn upstream(&self, machine: usize, id: FrontendId) -> Option<(usize, FrontendId, VolumeId)> {
        let orders = &self.machines[machine].worker.orders;
        let (resource, _) = orders.resource_process(id)?;
        let target = link::upstream(resource, resource.member_of(id))
            .targets
            .pop()?;
        let primary = self.machine_of(target.node)?;
        let worker = &self.machines[primary].worker;
        let volume = worker
            .processes
            .get(&target.frontend)?
            .server
            .as_ref()?
            .volume;
        let is_connected = [machine, primary]
            .iter()
            .all(|it| self.machines[*it].reaches_peers());
        let is_writable = worker
            .disk
            .files
            .get(&directory(orders, volume))?
            .is_writable;
        (is_connected && is_writable).then_some((primary, target.frontend, volume))
    }

    fn server(&mut self, machine: usize, id: FrontendId) -> &mut Postgres {
        let process = self.machines[machine].worker.processes.get_mut(&id);
        process.and_then(|it| it.server.as_mut()).unwrap()
    }

    /// Streams the WAL to each standby that reaches its primary.
    pub fn replicate(&mut self) {
        let mut servers = Vec::new();
        for (machine, it) in self.machines.iter_mut().enumerate() {
            for (id, process) in &mut it.worker.processes {
                if let Some(server) = &mut process.server {
                    (server.senders, server.receives) = (Vec::new(), false);
                    servers.push((machine, *id, server.volume));
                }
            }
        }
        for (standby, id, volume) in servers {
            let follows = !self.files(standby, volume).is_writable;
            let Some((primary, sender, source)) =
                follows.then(|| self.upstream(standby, id)).flatten()
            else {
                continue;
            };
            let source = self.files(primary, source).clone();
            let (is_slow, flaw) = (self.has_faults && !self.random.one_in(6), self.flaw);
            let is_slow = is_slow || self.server(standby, id).is_stalled;
            let has_diverged = !source.wal.starts_with(&self.files(standby, volume).wal);
            if let Some(replica) = self
                .server(standby, id)
                .replica
                .as_mut()
                .filter(|_| has_diverged)
            {
                // The primary's log lacks the position of the standby.
                replica.receive_error = 1236;
                continue;
            }
            let files = self.files(standby, volume);
            assert!(!has_diverged || flaw.is_some(), "the standby has diverged");
            if !is_slow || has_diverged {
                (files.wal, files.timeline) = (source.wal, source.timeline);
            }
            let flushed = files.wal.len();
            self.server(standby, id).receives = true;
            let sender = self.server(primary, sender);
            let name = match flaw {
                Some(Flaw::AwaitsAnyStandby) => sender.duty.standby_name(),
                _ => format!("fleet_standby_{volume}"),
            };
            sender.senders.push((name, flushed));
        }
    }
}
