//! The volumes on the disk of a worker, and what the worker reports about them and its builds.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    Command, State, Time,
    build::Build,
    command::{BuildReport, BuildStepResult, KeptCommand, VolumeCommand},
    data::{
        found::{Finding, Label},
        kept::Released,
        volume::{
            Directory, Volume,
            size::{Obstacle, Report},
        },
    },
    ids::{NodeId, VolumeId},
    process::frontend::Frontend,
    rules::{copies, found},
    written::Layer,
};

use super::Process;
use crate::{
    common::digest,
    simulation::{app, flaws::Flaw, network::Message, postgres::Files, world::World},
};

#[derive(Default)]
pub struct Disk {
    /// By the id of the cluster and of the volume.
    pub files: BTreeMap<(String, VolumeId), Files>,
    labels: BTreeMap<(String, VolumeId), Label>,
    /// The enforced sizes, and the last request that could not be fulfilled.
    pub sizes: BTreeMap<VolumeId, (u64, Option<(u64, Obstacle)>)>,
    /// For each mirror, when its last round began: in the time of the cluster, and in true time.
    pub rounds: BTreeMap<(String, VolumeId), (Time, Time)>,
    /// The log index of the orders for which nothing is left to do.
    pub tidy_at: u64,
}

pub fn directory(state: &State, id: VolumeId) -> (String, VolumeId) {
    (state.cluster.id.clone(), id)
}

impl Disk {
    pub fn findings(&self) -> Vec<Finding> {
        let finding = |key: &(String, VolumeId)| Finding {
            directory: Directory {
                cluster: key.0.clone(),
                id: key.1,
            },
            label: self.labels.get(key).cloned(),
            is_label_damaged: false,
        };
        self.files.keys().map(finding).collect()
    }
}

impl World {
    /// Returns the files of a volume, which are created when it is first mounted.
    pub fn files(&mut self, machine: usize, id: VolumeId) -> &mut Files {
        let key = directory(self.state(), id);
        let files = &mut self.machines[machine].worker.disk.files;
        files.entry(key).or_insert_with(|| Files::with(Vec::new()))
    }

    /// Lets a process write once in a while to each volume that it reaches.
    pub(super) fn write(&mut self, machine: usize, process: &Process) {
        let is_up = process.is_running() && process.phase > super::Phase::Starting;
        if !is_up || !process.program.admits_clients || !self.random.one_in(2) {
            return;
        }
        for (volume, node) in &process.program.volumes {
            let is_reached = |host: &usize| {
                *host == machine
                    || [*host, machine]
                        .iter()
                        .all(|it| self.machines[*it].reaches_peers())
            };
            if let Some(host) = self.machine_of(*node).filter(is_reached) {
                let write = self.ledger.next_write();
                self.files(host, *volume).wal.push(write);
                self.acknowledge(*volume, write);
            }
        }
    }

    /// Renames the directories that were found, and labels each with what the cluster knows of it.
    pub(super) fn store_labels(&mut self, machine: usize) {
        let node = self.machines[machine].node.unwrap();
        let worker = &mut self.machines[machine].worker;
        let (state, disk) = (&worker.orders, &mut worker.disk);
        for label in found::labels(state, node) {
            let own = directory(state, label.volume.id);
            if let Some(attachment) = &label.volume.attachment {
                let from = (attachment.from.cluster.clone(), attachment.from.id);
                if let Some(files) = disk.files.remove(&from) {
                    disk.files.insert(own.clone(), files);
                }
            }
            disk.labels.insert(own, label);
        }
    }

    /// In some histories, each frontend leaves files outside its volumes.
    pub(super) fn report_layers(&mut self, machine: usize, before: &State) {
        let (node, state) = (
            self.machines[machine].node.unwrap(),
            &self.machines[machine].worker.orders,
        );
        if self.setup.seed % 16 != 13 {
            return;
        }
        let layer = |it: &Frontend| {
            let environment = before.environments.get(&it.loaded.environment)?;
            (it.node == node && !state.frontends.contains_key(&it.id)).then(|| Layer {
                id: it.id.0,
                environment: environment.stored_key(),
                environment_created: environment.created,
                service: it.service.clone(),
                release: it.loaded.release.to_string(),
                is_of_job: false,
                paths: [("/uploads".into(), "/uploads/1".into())].into(),
                changed_bytes: it.id.0 % 7,
            })
        };
        let (running, ended) = (
            Vec::new(),
            Vec::from_iter(before.frontends.values().filter_map(layer)),
        );
        if !ended.is_empty() {
            self.propose(
                machine,
                Command::Kept(KeptCommand::RecordLayers {
                    node,
                    running,
                    ended,
                }),
            );
        }
    }

    /// Does the work that follows from the orders, besides running processes.
    pub(super) fn keep_house(&mut self, machine: usize) {
        let node = self.machines[machine].node.unwrap();
        let worker = &self.machines[machine].worker;
        let state = worker.orders.clone();
        if worker.disk.tidy_at == state.index {
            return;
        }
        let running = worker.processes.values().filter(|it| it.is_running());
        let mounts = running.flat_map(|it| &it.program.volumes);
        let mounted = BTreeSet::from_iter(mounts.map(|it| it.0));
        let fetched = copies::to_fetch(&state, node).into_iter();
        let mut commands =
            Vec::from_iter(fetched.map(|digest| Command::RecordCopy { digest, node }));
        let steps = state.builds.values();
        commands.extend(steps.filter_map(|it| build_report(&state, it, node)));
        commands.extend(self.release_volumes(machine, &state, &mounted));
        let sizes = state.volumes_on(node);
        let sizes = Vec::from_iter(sizes.filter_map(|it| self.resize(machine, it, &mounted)));
        let is_waiting = state.volumes_on(node).any(Volume::is_growing)
            || state.volumes_to_delete(node).next().is_some()
            || state.kept_volumes_on(node).any(|it| it.released.is_none());
        if commands.is_empty() && !is_waiting {
            self.machines[machine].worker.disk.tidy_at = state.index;
        }
        self.send(machine, Message::Sizes(sizes));
        for command in commands {
            self.propose(machine, command);
        }
    }

    /// Deletes discarded volumes, and reports the kept ones, once their last user has stopped.
    fn release_volumes(
        &mut self,
        machine: usize,
        state: &State,
        mounted: &BTreeSet<VolumeId>,
    ) -> Vec<Command> {
        let node = self.machines[machine].node.unwrap();
        let files = &mut self.machines[machine].worker.disk.files;
        let mut commands = Vec::new();
        for kept in state.kept_volumes_on(node) {
            let volume = kept.volume.id;
            if self.flaw == Some(Flaw::KeptVolumeIsDeleted) {
                files.remove(&directory(state, volume));
            }
            if kept.released.is_none() && !mounted.contains(&volume) {
                commands.push(Command::Kept(KeptCommand::Release {
                    volume,
                    expected_revision: kept.revision,
                    released: Released {
                        last_write: self.clocks.cluster,
                        used_bytes: 1 << 20,
                    },
                }));
            }
        }
        let volumes = Vec::from_iter(
            state
                .volumes_to_delete(node)
                .filter(|it| !mounted.contains(it)),
        );
        for volume in &volumes {
            files.remove(&directory(state, *volume));
        }
        if !volumes.is_empty() {
            commands.push(Command::Volume(VolumeCommand::Deleted { node, volumes }));
        }
        commands
    }

    /// Tries to give a volume its size. Some kernels cannot grow a mounted file system.
    fn resize(
        &mut self,
        machine: usize,
        volume: &Volume,
        mounted: &BTreeSet<VolumeId>,
    ) -> Option<Report> {
        let (size, is_full) = (volume.size.as_ref()?, self.fails(4));
        let worker = &mut self.machines[machine].worker;
        let (bytes, obstacle) = worker
            .disk
            .sizes
            .entry(volume.id)
            .or_insert((size.bytes, None));
        assert!(*bytes <= size.bytes, "volume {} must shrink", volume.id);
        let owner = worker
            .orders
            .resource_with_volume(volume)
            .filter(|it| it.primary.volume == Some(volume.id));
        let is_running = owner
            .and_then(|it| it.primary.process.as_ref())
            .is_some_and(|it| it.stop_reason.is_none());
        assert!(
            !is_running || !volume.is_growing_offline(),
            "volume {} must grow under its server",
            volume.id
        );
        let has_failed =
            matches!(obstacle, Some((it, Obstacle::Failed { .. })) if *it == size.request);
        let is_ignored =
            self.flaw == Some(Flaw::OfflineGrowthNeverEnds) && volume.is_growing_offline();
        if *bytes < size.bytes && !has_failed && !is_ignored {
            let why = "no space left".to_owned();
            *obstacle = match mounted.contains(&volume.id) && size.request % 4 > 0 {
                _ if is_full => Some((size.request, Obstacle::Failed { why })),
                true => Some((size.request, Obstacle::Mounted)),
                false => None,
            };
            *bytes = if obstacle.is_none() {
                size.bytes
            } else {
                *bytes
            };
        }
        Some(Report {
            volume: volume.id,
            limit_bytes: Some(*bytes),
            why_no_limit: String::new(),
            obstacle: obstacle.clone(),
            usage: None,
        })
    }
}

/// Returns the result of a build step that is assigned to the node, unless the step never ends.
fn build_report(state: &State, build: &Build, node: NodeId) -> Option<Command> {
    let step = build.pending_step().filter(|it| it.node == Some(node))?;
    let number = 1_000_000 + build.id.index();
    let end = match build.name.split('-').next()? {
        app::ENDLESS_BUILD => return None,
        app::FAILING_BUILD => BuildStepResult::Failed {
            reason: "exited with status 1".to_owned(),
            output: Vec::new(),
        },
        _ => BuildStepResult::Artefact {
            digest: digest(number),
            size: 6,
        },
    };
    Some(Command::ReportBuild(BuildReport {
        build: build.id.clone(),
        node,
        attempt: step.attempt,
        stored_on: app::control_node(state)?,
        log: None,
        end,
        images: Vec::new(),
        layers: Vec::new(),
    }))
}
