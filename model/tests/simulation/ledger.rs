//! The writes that clients know to be committed, and the check that none of them is lost.
//!
//! A volume owes the writes that were acknowledged on it. When another volume takes its place, that
//! one owes them instead, unless a user has asked for other data. Then the old volume owes them
//! while it is kept.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    Command, State, Time,
    command::{
        KeptCommand, MirrorStep, MoveCommand, MoveStep, NodeChange, ProtectionChange,
        ReplicationStep, ResourceCommand, SnapshotCommand, VolumeCommand,
    },
    data::{
        restore::Input,
        snapshot::TransferId,
        volume::{Kind, Volume},
    },
    ids::VolumeId,
    process::replication::Mode,
};

use super::{worker::directory, world::World};

#[derive(Default)]
pub struct Ledger {
    last_write: u64,
    /// The first write of each true time.
    times: BTreeMap<u64, Time>,
    /// The writes in ascending order, by the id of the cluster and of the volume.
    pub owed: BTreeMap<(String, VolumeId), Vec<u64>>,
    /// The volume that has taken the place of another, with all its data.
    successors: BTreeMap<VolumeId, VolumeId>,
    /// Former primaries after a forced switchover. They can acknowledge writes until they know of it.
    abandoned: BTreeSet<VolumeId>,
    /// The content of each part of a snapshot and of each archive, and the writes that it owes.
    pub copies: BTreeMap<String, (Vec<u64>, Vec<u64>)>,
}

impl Ledger {
    pub fn next_write(&mut self) -> u64 {
        self.last_write += 1;
        self.last_write
    }

    /// Returns when a write was acknowledged.
    pub fn time_of(&self, write: u64) -> Time {
        self.times
            .range(..=write)
            .next_back()
            .map_or(Time(0), |it| *it.1)
    }

    fn current(&self, volume: VolumeId) -> VolumeId {
        let next = self.successors.get(&volume);
        next.map_or(volume, |it| self.current(*it))
    }

    fn transfer(&mut self, from: &(String, VolumeId), to: (String, VolumeId)) {
        let Some(writes) = self.owed.remove(from) else {
            return;
        };
        let owed = self.owed.entry(to).or_default();
        owed.extend(writes);
        owed.sort_unstable();
        owed.dedup();
    }
}

/// Returns a volume that is in use or kept.
fn listed(state: &State, id: VolumeId) -> Option<&Volume> {
    let kept = || Some(&state.kept_volumes.get(&id)?.volume);
    state.volumes.get(&id).or_else(kept)
}

/// Returns the volume behind each name that services use.
fn in_use(state: &State) -> BTreeMap<String, VolumeId> {
    let resources = state.resources.values().filter(|it| !it.temporary);
    let resources = resources.filter_map(|it| {
        let name = match &it.definition.former_service {
            Some(former) => format!("{} {}", it.key.environment, former.volume),
            None => format!("{:?}", it.key),
        };
        Some((name, it.primary.volume?))
    });
    let volumes = state.volumes.values();
    let volumes = volumes.filter(|it| matches!(it.kind, Kind::Local | Kind::Shared));
    let volumes = volumes.map(|it| (format!("{} {}", it.environment, it.name), it.id));
    resources.chain(volumes).collect()
}

/// Whether a copy of a mirror has replaced its source in a shutdown, and so owes all its writes.
pub fn is_handed_over(state: &State, copy: VolumeId) -> bool {
    state
        .move_of(copy)
        .is_some_and(|it| it.switched && it.mirror.is_some() && it.revision == state.index)
}

/// Whether the user has asked for other data than the current.
fn replaces_data(before: &State, command: &Command) -> bool {
    match command {
        Command::Snapshot(command) => match **command {
            SnapshotCommand::Transfer {
                work: TransferId::Restore(id),
                ..
            } => !matches!(
                before.restores[&id].items[0].input,
                Input::Upgrade(_) | Input::Conversion(_)
            ),
            _ => false,
        },
        Command::Rename(rename) => rename.replace,
        // `check_fail_over` decides what a mirror owes.
        Command::Protection(_) => true,
        Command::Kept(KeptCommand::Restore { .. })
        | Command::Volume(VolumeCommand::Destroy { .. })
        | Command::Resource(_, ResourceCommand::Destroy { .. }) => true,
        _ => false,
    }
}

/// Whether a command may end the listing of a volume that owes writes. `CheckedState` checks that
/// kept volumes are deleted only at their time.
fn deletes_data(before: &State, command: &Command, id: VolumeId) -> bool {
    before.volumes.get(&id).is_some_and(|it| before.preview(&it.environment).is_some())
        || before.kept_volumes.contains_key(&id) && matches!(command, Command::Kept(_))
        // The volumes of an agent service belong to their node.
        || listed(before, id).is_some_and(|it| it.kind == Kind::PerNode)
            && matches!(
                command,
                Command::ChangeNode { change: NodeChange::Remove { force: true }, .. }
                    | Command::RecoverCluster(_)
            )
        // The copies that a restore has loaded are not the only ones.
        || before.volumes.get(&id).is_some_and(|it| {
            it.kind == Kind::Temporary || before.resources.values().any(|it| it.temporary && it.primary.volume == Some(id))
        })
}

fn first_missing(owed: &[u64], stored: &[u64]) -> Option<u64> {
    if stored.starts_with(owed) {
        return None;
    }
    let mut stored = stored.iter();
    let mut owed = owed.iter().copied();
    owed.find(|write| stored.find(|it| *it >= write) != Some(write))
}

impl World {
    pub fn acknowledge(&mut self, volume: VolumeId, write: u64) {
        if self
            .ledger
            .times
            .last_key_value()
            .is_none_or(|it| *it.0 < write && *it.1 < self.now)
        {
            self.ledger.times.insert(write, self.now);
        }
        let current = self.ledger.current(volume);
        if listed(self.state(), current).is_some() && !self.ledger.abandoned.contains(&current) {
            let key = directory(self.state(), current);
            let owed = self.ledger.owed.entry(key).or_default();
            if let Err(position) = owed.binary_search(&write) {
                owed.insert(position, write);
            }
            self.stats.writes += 1;
        }
    }

    /// Updates which volume owes which writes, after a command.
    pub fn follow_data(&mut self, before: &State, command: &Command) {
        let (state, ledger) = (&self.checked.state, &mut self.ledger);
        if matches!(command, Command::RestoreCluster(_)) {
            // The directories of the old cluster owe their writes until they are found.
            ledger.abandoned.clear();
            return ledger.successors.clear();
        }
        if let Command::Found { node, .. } = command {
            let kept = state.kept_volumes_on(*node).map(|it| &it.volume);
            for volume in state.volumes_on(*node).chain(kept) {
                if let Some(it) = volume
                    .attachment
                    .as_ref()
                    .filter(|it| it.index == state.index)
                {
                    let from = (it.from.cluster.clone(), it.from.id);
                    ledger.transfer(&from, directory(state, volume.id));
                }
            }
        }
        if matches!(command, Command::Observe { .. } | Command::Step(_)) {
            return;
        }
        let earlier = in_use(before);
        // Its user has accepted the loss of the commits that the standby lacks.
        let is_forced_switchover = matches!(
            command,
            Command::Resource(_, ResourceCommand::SwitchOver { force: true })
        );
        for (name, new) in in_use(state) {
            ledger.successors.remove(&new);
            ledger.abandoned.remove(&new);
            let old = earlier.get(&name).filter(|old| **old != new);
            if let (Some(old), true) = (old, is_forced_switchover) {
                ledger.owed.remove(&directory(state, *old));
                ledger.abandoned.insert(*old);
            } else if let Some(old) =
                old.filter(|_| !replaces_data(before, command) || is_handed_over(state, new))
            {
                ledger.successors.insert(*old, new);
                ledger.transfer(&directory(state, *old), directory(state, new));
            }
        }
        ledger.owed.retain(|(cluster, id), _| {
            let is_gone = *cluster == state.cluster.id
                && listed(before, *id).is_some()
                && listed(state, *id).is_none();
            assert!(
                !is_gone || deletes_data(before, command, *id),
                "volume {id} with acknowledged writes is deleted by {command:?}"
            );
            !is_gone
        });
        match command {
            Command::Protection(change) => {
                if let ProtectionChange::Mirror {
                    id,
                    step: MirrorStep::Closed { .. },
                    ..
                } = **change
                {
                    self.check_fail_over(before, id);
                }
            }
            Command::MoveData(MoveCommand::Step {
                step: MoveStep::Switch,
                ..
            }) => self.stats.moves += 1,
            Command::Resource(
                _,
                ResourceCommand::Replicate {
                    step: ReplicationStep::Promote { .. },
                    ..
                },
            ) => self.stats.failovers += 1,
            _ => {}
        }
    }

    /// Returns the writes in a volume, or `None` if no machine of the cluster has its disk.
    fn stored(&self, id: VolumeId) -> Option<&[u64]> {
        let volume = listed(self.state(), id)?;
        let files = &self.machines[self.machine_of(volume.node?)?]
            .worker
            .disk
            .files;
        let found = || {
            let from = &volume.attachment.as_ref()?.from;
            files.get(&(from.cluster.clone(), from.id))
        };
        let files = files.get(&directory(self.state(), id)).or_else(found);
        Some(files.map_or(&[], |it| &it.wal))
    }

    pub fn check_data(&self) {
        let state = self.state();
        let own = self
            .ledger
            .owed
            .iter()
            .filter(|it| it.0.0 == state.cluster.id);
        for ((_, id), owed) in own {
            let mut resources = state.resources.values();
            let resource = resources.find(|it| it.primary.volume == Some(*id));
            let replication = resource.map(|it| &it.replication);
            let missing = |id| first_missing(owed, self.stored(id)?);
            match replication.map(|it| it.mode) {
                // Either server may be the real primary.
                Some(Mode::Comparing) => continue,
                Some(Mode::InSync | Mode::Switching) => assert_eq!(
                    replication.and_then(|it| missing(it.standby.volume?)),
                    None,
                    "a standby that would be promoted lacks an acknowledged write"
                ),
                _ => {}
            }
            assert_eq!(
                missing(*id),
                None,
                "volume {id} lacks an acknowledged write"
            );
        }
        let mut primaries = BTreeSet::new();
        for worker in self.machines.iter().map(|it| &it.worker) {
            for server in worker
                .processes
                .values()
                .filter_map(|it| it.server.as_ref())
            {
                let files = worker.disk.files.get(&directory(state, server.volume));
                assert!(
                    !files.is_some_and(|it| server.can_acknowledge(it))
                        || primaries.insert(self.ledger.current(server.volume)),
                    "two primaries can acknowledge writes"
                );
            }
        }
    }

    /// Checks that each directory that owes writes belongs to a volume that is in use or kept.
    pub fn check_data_is_listed(&self) {
        for machine in &self.machines {
            let all = machine.worker.disk.files.keys();
            for key in all.filter(|it| self.ledger.owed.contains_key(it)) {
                let volume =
                    listed(self.state(), key.1).filter(|_| key.0 == self.state().cluster.id);
                assert!(
                    volume.is_some_and(|it| it.node == machine.node),
                    "the directory {key:?} has acknowledged writes, but is neither used nor kept"
                );
            }
        }
    }
}
