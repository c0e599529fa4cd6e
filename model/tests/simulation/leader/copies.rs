//! The leader's tasks that copy data: the passes of moves, and the parts of snapshots and restores.
//!
//! A task reads when it begins and writes when it ends. It compares nothing, so only the model
//! prevents a lost write.

use fleet_model::{
    Command, State, Time,
    command::{MoveCommand, MoveStep, SnapshotCommand, TransferStep},
    data::{
        moves::{Move, Phase},
        snapshot::TransferId,
    },
    ids::{FrontendId, MoveId, NodeId, VolumeId},
    plan::transfers::{self, Direction, Endpoint, MAX_CONCURRENT},
    time::Millis,
};

use crate::{
    common::digest,
    simulation::{
        app, commands::Actor, flaws::Flaw, postgres::Files, worker::directory, world::World,
    },
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Move(MoveId),
    Transfer(TransferId),
}

pub(super) struct Task {
    work: Work,
    revision: u64,
    ends: Time,
    /// `None` if the source cannot be reached.
    result: Option<Output>,
}

struct Output {
    /// The volumes to fill, each with its node, its content and the writes that it then owes.
    volumes: Vec<(NodeId, VolumeId, Files, Vec<u64>)>,
    command: Command,
}

/// Returns the work that needs a task, with its revision.
fn pending(state: &State) -> Vec<(Work, u64)> {
    let has_pass = |it: &&Move| {
        matches!(
            (it.phase, it.mirror),
            (Phase::Copying { .. }, _) | (Phase::Finishing, None)
        )
    };
    let moves = state.running_moves().filter(has_pass);
    let moves = moves.map(|it| (Work::Move(it.id), it.revision));
    let transfers = state.transfers();
    let transfers = transfers.map(|(work, _, it)| (Work::Transfer(work), it.revision));
    moves.chain(transfers).collect()
}

fn transfer_step(work: TransferId, expected_revision: u64, step: TransferStep) -> Command {
    Command::from(SnapshotCommand::Transfer {
        work,
        expected_revision,
        step,
    })
}

pub(super) fn move_step(id: MoveId, expected_revision: u64, step: MoveStep) -> Command {
    Command::MoveData(MoveCommand::Step {
        id,
        expected_revision,
        step,
    })
}

/// Returns the node and the volume of the server of a resource.
fn volume_of(state: &State, process: FrontendId) -> Option<(NodeId, VolumeId)> {
    if let Some(frontend) = state.frontends.get(&process) {
        return Some((frontend.node, state.sealing(frontend)?.volume));
    }
    let (resource, it) = state.resource_process(process)?;
    Some((it.node, resource.primary.volume?))
}

impl World {
    pub(super) fn copy_data(&mut self) {
        let (wanted, now) = (pending(self.state()), self.now);
        let tasks = &mut self.leader.tasks;
        tasks.retain(|it| wanted.contains(&(it.work, it.revision)));
        for task in Vec::from_iter(tasks.extract_if(.., |it| it.ends <= now)) {
            self.finish_task(task);
        }
        for (work, revision) in pending(self.state()) {
            if self.leader.tasks.iter().any(|it| it.work == work) {
                continue;
            }
            let begun = match work {
                Work::Move(id) => Some((revision, self.begin_pass(id))),
                Work::Transfer(work) => self.begin_transfer(work, revision),
            };
            if let Some((revision, result)) = begun {
                let longest = if self.fails(4) { 30_000 } else { 3_000 };
                let ends = self.after(100, longest);
                self.leader.tasks.push(Task {
                    work,
                    revision,
                    ends,
                    result,
                });
            }
        }
    }

    /// Returns the machine of a node, if the leader can reach it.
    pub(super) fn reach(&self, node: NodeId) -> Option<usize> {
        self.machine_of(node).filter(|it| self.reaches_leader(*it))
    }

    /// Returns the files of a volume, if its node responds and has it.
    pub(super) fn read(&self, node: NodeId, volume: VolumeId) -> Option<Files> {
        let (state, machine) = (self.state(), &self.machines[self.reach(node)?]);
        let stored = machine.worker.disk.files.get(&directory(state, volume));
        let is_empty = state.volumes.get(&volume)?.is_empty_if_absent();
        let empty = || is_empty.then(|| Files::with(Vec::new()));
        stored.cloned().or_else(empty)
    }

    fn begin_pass(&mut self, id: MoveId) -> Option<Output> {
        let it = self.state().moves[&id].clone();
        self.reach(it.from.node)?;
        let mut volumes = Vec::new();
        for item in it.items.iter().filter(|_| it.mirror.is_none()) {
            let files = self.read(it.from.node, item.source)?;
            volumes.push((it.to.node, item.copy, files, Vec::new()));
        }
        let took = Millis(self.random.between(0, 4_000));
        let is_final = it.phase == Phase::Finishing;
        if is_final && self.flaw == Some(Flaw::MoveLacksFinalPass) {
            volumes.clear();
        }
        let step = if is_final {
            MoveStep::Switch
        } else {
            MoveStep::Copied { took }
        };
        let command = move_step(id, it.revision, step);
        Some(Output { volumes, command })
    }

    fn begin_transfer(&mut self, work: TransferId, revision: u64) -> Option<(u64, Option<Output>)> {
        let (.., transfer) = self.state().transfers().find(|it| it.0 == work)?;
        if transfer.running {
            // Another leader has begun it.
            return Some((revision, None));
        }
        let running = self.state().transfers().filter(|it| it.2.running).count();
        let task = transfers::task(self.state(), work).filter(|_| running < MAX_CONCURRENT)?;
        let begin = transfer_step(work, revision, TransferStep::Begin);
        let revision = self.commit(Actor::Leader, begin)?.index;
        Some((revision, self.transfer(work, revision, task)))
    }

    fn transfer(
        &mut self,
        work: TransferId,
        revision: u64,
        task: transfers::Task,
    ) -> Option<Output> {
        let (node, volume) = match task.endpoint {
            Endpoint::Instance { process, .. } => volume_of(self.state(), process)?,
            Endpoint::Volume { node, volume } => (node, volume),
        };
        let step = match &task.direction {
            Direction::Replay { replay, .. } if replay.is_latest => {
                TransferStep::Replayed(replay.time)
            }
            _ => TransferStep::Loaded,
        };
        let (content, owed) = match task.direction {
            Direction::Save => {
                // The revision is repeated after a restore of the cluster, and a write id is not.
                let digest = digest(2_000_000 + self.ledger.next_write());
                self.save(node, volume, digest.to_string())?;
                let node = app::control_node(self.state())?;
                let step = TransferStep::Stored {
                    digest,
                    size: 1 << 20,
                    node,
                };
                let command = transfer_step(work, revision, step);
                return Some(Output {
                    volumes: Vec::new(),
                    command,
                });
            }
            Direction::Load { blob, .. } | Direction::Download { blob } => {
                self.ledger.copies[blob.as_str()].clone()
            }
            Direction::Replay { replay, .. } => self.ledger.copies[&replay.directory].clone(),
            Direction::Upgrade { from } | Direction::Convert { from } => {
                let (node, source) = volume_of(self.state(), from)?;
                (
                    self.files(self.reach(node)?, source).wal.clone(),
                    Vec::new(),
                )
            }
        };
        let is_skipped = self.flaw == Some(Flaw::RestoreLoadsNothing);
        let files = Files::with(if is_skipped { Vec::new() } else { content });
        Some(Output {
            volumes: vec![(node, volume, files, owed)],
            command: transfer_step(work, revision, step),
        })
    }

    /// Stores a copy of a volume under a name. It owes every write that the volume owes now.
    pub(super) fn save(&mut self, node: NodeId, volume: VolumeId, name: String) -> Option<()> {
        let content = self.read(node, volume)?.wal;
        let owed = self.ledger.owed.get(&directory(self.state(), volume));
        let owed = owed.cloned().unwrap_or_default();
        self.ledger.copies.insert(name, (content, owed));
        Some(())
    }

    fn finish_task(&mut self, task: Task) {
        let is_reached = |it: &Output| it.volumes.iter().all(|it| self.reach(it.0).is_some());
        let (result, reason) = (task.result.filter(is_reached), "a fault".to_owned());
        let (has_failed, is_interrupted) = (self.fails(20), self.fails(10));
        let command = match (task.work, result) {
            (Work::Move(id), _) if has_failed => {
                move_step(id, task.revision, MoveStep::Failed { reason })
            }
            (Work::Transfer(work), _) if has_failed => {
                transfer_step(work, task.revision, TransferStep::Failed { reason })
            }
            (_, Some(output)) if !is_interrupted => {
                for (node, volume, files, owed) in output.volumes {
                    *self.files(self.machine_of(node).unwrap(), volume) = files;
                    if !owed.is_empty() {
                        self.ledger
                            .owed
                            .insert(directory(self.state(), volume), owed);
                    }
                }
                output.command
            }
            (Work::Move(id), _) => move_step(id, task.revision, MoveStep::Interrupted { reason }),
            (Work::Transfer(work), _) => {
                transfer_step(work, task.revision, TransferStep::Interrupted { reason })
            }
        };
        if self.fails(4) {
            let at = self.after(0, 20_000);
            self.leader.late.push((at, command.clone()));
        }
        self.commit(Actor::Leader, command);
    }

    pub fn stall_copies(&mut self, span: Millis) {
        self.leader
            .tasks
            .iter_mut()
            .for_each(|it| it.ends = it.ends.plus(span));
    }

    /// Claims that the users of a move have stopped. `apply` must not rely on the planner for this.
    pub fn hasten_move(&mut self) {
        let stopping = self
            .state()
            .running_moves()
            .find(|it| it.phase == Phase::Stopping);
        if let Some(command) = stopping.map(|it| move_step(it.id, it.revision, MoveStep::Stopped)) {
            self.commit(Actor::Leader, command);
        }
    }
}
