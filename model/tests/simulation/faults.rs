//! Faults of machines, disks and the leader, and the restore and recovery of the cluster.

use fleet_model::{
    Command, Time,
    app::{environment::LoadedStatus, rollout::DEADLINE},
    command::{ClusterRecovery, ClusterRestore, SnapshotCommand},
    data::snapshot::Filter,
    plan::transfers::MAX_CONCURRENT,
    rules::copies,
    time::Millis,
};

use super::{
    leader::Leader,
    worker::Disk,
    world::{Health, World},
};
use crate::common::drain;

impl World {
    pub fn set_health(&mut self, machine: usize, health: Health, until: Time) {
        let it = &mut self.machines[machine];
        (it.health, it.recovers_at) = (health, until);
        if health == Health::Off {
            it.stopping_since = None;
            it.ingress.requests.clear();
            it.ingress.held.clear();
            let (random, has_faults) = (&mut self.random, self.has_faults);
            it.worker.lose_power(|| has_faults && random.one_in(4));
        }
        if !self.reaches_leader(machine) {
            self.disconnect(machine);
        }
    }

    /// Chooses a machine, and prefers those with the server of a resource.
    pub fn victim(&mut self) -> usize {
        let servers = Vec::from_iter(self.state().resource_processes().map(|it| it.1.node));
        let node = self
            .random
            .pick(&servers)
            .filter(|_| !self.random.one_in(3));
        let any = self.random.between(0, self.machines.len() as u64) as usize;
        node.and_then(|it| self.machine_of(*it)).unwrap_or(any)
    }

    pub fn fail_machine(&mut self) {
        use Health::{Isolated, Off, Paused, WithoutLeader, WithoutPeers};
        let all = [Off, Paused, Isolated, WithoutLeader, WithoutPeers];
        let (machine, health) = (self.victim(), *self.random.pick(&all).unwrap());
        let longest = match health {
            _ if self.random.one_in(30) => 1_000_000,
            WithoutLeader => 80_000,
            _ => 30_000,
        };
        let until = self.after(500, longest);
        self.note(|| {
            format!(
                "  machine {machine} is {health:?} until {}",
                until.0 / 1_000
            )
        });
        self.set_health(machine, health, until);
    }

    /// Replaces a machine with one that has an empty disk, or lets it join again with its own.
    pub fn replace_machine(&mut self) {
        let machine = self.victim();
        if self.machines.iter().all(|it| it.node.is_some()) {
            self.reset(machine);
            let loses_disk = self.random.one_in(2);
            self.note(|| format!("  machine {machine}; loses its disk: {loses_disk}"));
            if loses_disk {
                self.machines[machine].worker.disk = Disk::default();
            }
        }
    }

    /// Lets a standby keep streaming without the leader, for long enough that it is replaced.
    pub fn cut_off_standby(&mut self) {
        let node = self
            .state()
            .resources
            .values()
            .find_map(|it| it.replication.standby.node);
        if let Some(machine) = node.and_then(|it| self.machine_of(it)) {
            let until = self.after(90_000, 150_000);
            self.set_health(machine, Health::WithoutLeader, until);
            self.run_for(Millis::seconds(85));
        }
    }

    /// Lets the node of a mirror, or more often that of its sources, fail for about as long as a
    /// fail-over takes.
    pub fn cut_off_mirror(&mut self) {
        use Health::{Isolated, Off, Paused, WithoutLeader};
        let (state, random) = (&self.checked.state, &mut self.random);
        let mirror = random
            .pick(&Vec::from_iter(state.mirrors.values()))
            .copied();
        let node = mirror.and_then(|it| {
            if random.one_in(4) {
                it.node(state)
            } else {
                it.source_node(state)
            }
        });
        if let Some(machine) = node.and_then(|it| self.machine_of(it.id)) {
            let health = *self
                .random
                .pick(&[Off, Paused, Isolated, WithoutLeader])
                .unwrap();
            let until = self.after(20_000, 90_000);
            self.note(|| {
                format!(
                    "  machine {machine} is {health:?} until {}",
                    until.0 / 1_000
                )
            });
            self.set_health(machine, health, until);
            self.run_for(Millis::seconds(20));
        }
    }

    pub fn break_mirror(&mut self) {
        let all = Vec::from_iter(self.state().mirrors.keys().copied());
        self.broken_mirror = self.random.pick(&all).copied();
    }

    /// All machines lose power, and return at different times.
    pub fn cut_all_power(&mut self) {
        let outage = Millis(self.random.between(5_000, 90_000));
        for machine in 0..self.machines.len() {
            let longest = if self.random.one_in(3) {
                120_000
            } else {
                2_000
            };
            let until = self.after(0, longest).plus(outage);
            self.set_health(machine, Health::Off, until);
        }
        self.elect_after(outage);
        self.leader.observations.uptime = Some(Millis(0));
        self.run_for(outage);
    }

    /// Gives the servers of a machine a setting that prevents synchronous replication, for a while.
    pub fn make_server_unsafe(&mut self) {
        let machine = self.victim();
        let processes = self.machines[machine].worker.processes.values_mut();
        for server in processes.filter_map(|it| it.server.as_mut()) {
            server.obstacle = Some("fsync is off".to_owned());
        }
    }

    /// Lets a machine fail while more parts wait than the leader copies at once.
    pub fn take_many_snapshots(&mut self) {
        for environment in Vec::from_iter(self.state().environments.keys().cloned()) {
            for _ in 0..=MAX_CONCURRENT {
                let (environment, filter) = (environment.clone(), Filter::default());
                self.submit(
                    SnapshotCommand::Create {
                        environment,
                        name: None,
                        filter,
                    }
                    .into(),
                );
            }
        }
        self.run_for(Millis(250));
        self.stall_copies(Millis::seconds(10));
        self.fail_machine();
    }

    /// Activates a release that has too few frontends, while no node takes one until the deadline.
    pub fn activate_without_room(&mut self) {
        let mut loaded = self.state().loaded.iter();
        let Some((key, it)) = loaded.find(|it| it.1.status == LoadedStatus::Running) else {
            return;
        };
        let (environment, reference) = (key.environment.clone(), it.name.clone());
        let nodes = Vec::from_iter(self.state().nodes.keys().copied());
        nodes
            .iter()
            .for_each(|it| drop(self.submit(drain(*it, true))));
        self.submit(Command::SetDesired {
            environment: environment.clone(),
            reference: None,
            count: 4,
        });
        self.submit(Command::Activate {
            environment,
            reference,
            now: false,
        });
        self.skip(DEADLINE);
        nodes
            .iter()
            .for_each(|it| drop(self.submit(drain(*it, false))));
    }

    /// Fills the disk of a node, or frees it.
    pub fn fill_disk(&mut self) {
        let Some(node) = self.dice().node() else {
            return;
        };
        let observations = &mut self.leader.observations;
        if observations.full_disks.insert(node) {
            observations.volume_shortages.insert(node, 1 << 20);
        } else {
            observations.full_disks.remove(&node);
            observations.volume_shortages.remove(&node);
        }
    }

    /// Elects a new leader after a delay. Proposals of the old one may still be committed.
    pub fn elect(&mut self) {
        let delay = Millis(self.random.between(200, 4_000));
        self.elect_after(delay);
    }

    pub fn elect_after(&mut self, delay: Millis) {
        let late = std::mem::take(&mut self.leader.late);
        self.leader = Leader::new(self.now.plus(delay), self.clocks.cluster.plus(delay));
        self.leader.late = late;
        self.clocks.suspended_until = self.now;
        self.disconnect_all();
    }

    /// Takes a backup, or restores the last one on the first machine. The others join later.
    pub fn restore_cluster(&mut self) {
        let Some(backup) = self.backup.take() else {
            self.backup = Some(self.checked.clone());
            return;
        };
        let log_epoch = self.state().cluster.log_epoch + 1;
        (0..self.machines.len()).for_each(|machine| self.reset(machine));
        self.checked = backup;
        let from_bucket = self.random.one_in(2);
        let restore = ClusterRestore {
            id: format!("c{log_epoch}"),
            log_epoch,
            taken: self.state().now,
            first_node: self.registration(0),
            artefacts: copies::referenced(self.state()),
            from_bucket,
            with_archives: from_bucket,
        };
        self.begin_log(|world| world.become_first_node(0, Command::RestoreCluster(restore)));
    }

    /// Continues with one control node. The others join again.
    pub fn recover_cluster(&mut self) {
        self.recover_on(0);
    }

    pub fn recover_on(&mut self, machine: usize) {
        let log_epoch = self.state().cluster.log_epoch + 1;
        if let Some(survivor) = self.machines[machine].node {
            let recovery = ClusterRecovery {
                log_epoch,
                survivor,
            };
            self.begin_log(|world| drop(world.submit(Command::RecoverCluster(recovery))));
            self.reset_removed();
        }
    }

    /// No proposal of the old log reaches the new one.
    fn begin_log(&mut self, first_command: impl FnOnce(&mut Self)) {
        self.leader.late.clear();
        self.clocks.cluster = self.clocks.cluster.max(self.state().now);
        first_command(self);
        self.elect();
    }

    pub fn end_faults(&mut self) {
        self.has_faults = false;
        self.broken_mirror = None;
        self.correct_clocks();
        self.leader.observations.full_disks.clear();
        self.leader.observations.volume_shortages.clear();
        for machine in &mut self.machines {
            machine.recovers_at = machine.recovers_at.min(self.now);
        }
    }
}
