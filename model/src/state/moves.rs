//! Finds moves, and the processes that use their data.

use std::collections::BTreeSet;

use super::State;
use crate::{
    app::environment::Loaded,
    data::moves::{Move, Phase},
    data::resource::{Resource, ResourceKey},
    data::snapshot::SourceKind,
    data::volume::{Kind, Volume},
    ids::{EnvironmentKey, LoadedKey, NodeId, ServiceName, VolumeId},
    manifest::Manifest,
    process::{frontend::Frontend, job::Job},
};

impl State {
    /// Returns the moves that have not ended, oldest first.
    pub fn running_moves(&self) -> impl Iterator<Item = &Move> {
        self.moves.values().filter(|it| it.is_running())
    }

    pub fn running_moves_in<'a>(
        &'a self,
        key: &'a EnvironmentKey,
    ) -> impl Iterator<Item = &'a Move> {
        self.running_moves().filter(|it| it.environment == *key)
    }

    /// Returns the running or last move of the data that a volume has.
    #[must_use]
    pub fn move_of(&self, volume: VolumeId) -> Option<&Move> {
        let mut all = self.moves.values().rev();
        all.find(|it| it.volumes().any(|id| id == volume))
    }

    /// Returns the resource whose data a volume has, unless that resource is temporary.
    #[must_use]
    pub fn resource_with_volume<'a>(&'a self, volume: &'a Volume) -> Option<&'a Resource> {
        let mut all = self.visible_resources(&volume.environment);
        all.find(|resource| resource.primary.volume == Some(volume.id))
    }

    /// Whether a volume has data that can move. That of an agent service belongs to its node.
    #[must_use]
    pub fn is_movable(&self, volume: &Volume) -> bool {
        matches!(volume.kind, Kind::Local | Kind::Shared)
            || self
                .resource_with_volume(volume)
                .is_some_and(|it| it.replication.standby.volume.is_none())
    }

    pub fn movable_volumes_on(&self, node: NodeId) -> impl Iterator<Item = &Volume> {
        self.volumes_on(node).filter(|it| self.is_movable(it))
    }

    /// Whether the node of a volume exports it with NFS. It does not during the final pass of a
    /// move, so that no client can write.
    #[must_use]
    pub fn is_exported(&self, volume: &Volume) -> bool {
        let is_finishing = |it: &Move| it.phase == Phase::Finishing;
        volume.nfs_directory.is_some() && !self.move_of(volume.id).is_some_and(is_finishing)
    }

    /// Whether the pause of a move prevents new frontends of a service.
    pub(crate) fn move_blocks_service(&self, key: &LoadedKey, service: &ServiceName) -> bool {
        let mut moves = self.running_moves_in(&key.environment);
        moves.any(|it| it.blocks_users() && it.restarts(self, key, service))
    }

    pub(crate) fn move_blocks_job(&self, job: &Job) -> bool {
        let mut moves = self.running_moves_in(&job.spec.environment);
        moves.any(|it| it.blocks_users() && it.is_used_by_job(self, job))
    }

    pub(crate) fn move_blocks_resource(&self, key: &ResourceKey) -> bool {
        let mut moves = self.running_moves_in(&key.environment);
        moves.any(|it| it.blocks_users() && it.resource.as_ref() == Some(&key.name))
    }

    /// Returns the services of a release that get no requests because of a move: those that use its
    /// data, and those that link to them. In a wake-up, it is those that may call another sleeper.
    #[must_use]
    pub fn held_services<'a>(
        &self,
        key: &LoadedKey,
        loaded: &'a Loaded,
    ) -> BTreeSet<&'a ServiceName> {
        let services = &loaded.manifest.services;
        let mut held = BTreeSet::new();
        let moves = self.running_moves_in(&key.environment);
        for paused in moves.filter(|it| it.holds_requests()) {
            let uses = |name: &&ServiceName| paused.is_used_by(self, loaded, name);
            let mut affected: BTreeSet<_> = services.keys().filter(uses).collect();
            while let Some((caller, _)) = services.iter().find(|(name, service)| {
                !affected.contains(name) && service.links.iter().any(|to| affected.contains(to))
            }) {
                affected.insert(caller);
            }
            // A restarted service gets requests as soon as it has a healthy frontend.
            let is_starting = paused.phase == Phase::Starting;
            affected.retain(|name| !(is_starting && paused.restarts(self, key, name)));
            held.extend(affected);
        }
        if let Some(environment) = self.environments.get(&key.environment) {
            let sleep = &environment.sleep;
            let waking = services.iter().filter(|(name, it)| {
                sleep.woken_at.is_some()
                    && sleep.includes(&key.release, name)
                    && sleep.delays(name, it)
            });
            held.extend(waking.map(|(name, _)| name));
        }
        held
    }
}

impl Move {
    /// Whether a service mounts one of the volumes, or connects to the resource. Its manifest can
    /// have a former name of either.
    fn is_used_by(&self, state: &State, loaded: &Loaded, name: &ServiceName) -> bool {
        match self.resource_key() {
            Some(key) => state.connects(&loaded.manifest, &loaded.variables, name, &key),
            None => self.is_mounted_by(state, &loaded.manifest, name),
        }
    }

    fn is_mounted_by(&self, state: &State, manifest: &Manifest, service: &ServiceName) -> bool {
        let is_item = |name: &str| {
            let name = state.current_name(&self.environment, SourceKind::Volume, name);
            self.items.iter().any(|item| item.name == name)
        };
        manifest.services.get(service).is_some_and(|service| {
            let mut volumes = service.volumes();
            volumes.any(|(name, kind)| kind != Kind::PerNode && is_item(name))
        })
    }

    /// Whether the frontends of a service stop for the pause: they mount one of the volumes, or have
    /// the resource's address in their variables.
    #[must_use]
    pub fn restarts(&self, state: &State, key: &LoadedKey, service: &ServiceName) -> bool {
        let loaded = state.loaded.get(key);
        loaded.is_some_and(|loaded| self.is_used_by(state, loaded, service))
            && (self.resource.is_none() || !state.follows_resources(key, service))
    }

    /// Returns the services for which [`Self::restarts`] holds.
    pub fn restarted_services<'a>(
        &'a self,
        state: &'a State,
    ) -> impl Iterator<Item = (&'a LoadedKey, &'a Loaded, &'a ServiceName)> {
        let releases = state.loaded_in(&self.environment);
        releases.flat_map(move |(key, loaded)| {
            let services = loaded.manifest.services.keys();
            let restarted = services.filter(move |name| self.restarts(state, key, name));
            restarted.map(move |name| (key, loaded, name))
        })
    }

    /// Returns the frontends of [`Self::restarted_services`] that have not ended, also lost ones.
    pub fn restarted_frontends<'a>(
        &'a self,
        state: &'a State,
    ) -> impl Iterator<Item = &'a Frontend> {
        self.restarted_services(state).flat_map(|(key, _, name)| {
            let frontends = state.frontends_of(key);
            frontends.filter(move |f| f.service == *name && !f.observed.phase.has_ended())
        })
    }

    fn is_used_by_job(&self, state: &State, job: &Job) -> bool {
        let service = &job.spec.service;
        match self.resource_key() {
            Some(key) => (job.dependencies(state))
                .is_some_and(|it| state.connects(it.manifest, it.variables, service, &key)),
            None => (job.manifest(state)).is_some_and(|it| self.is_mounted_by(state, &it, service)),
        }
    }

    /// Returns the jobs that use the data and have a node.
    pub fn jobs<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Job> {
        let jobs = state.jobs.active_in(&self.environment);
        jobs.filter(move |job| job.node.is_some() && self.is_used_by_job(state, job))
    }

    /// Returns the name of a process that can write to the volumes, until the workers have reported
    /// the end of all.
    #[must_use]
    pub fn writer(&self, state: &State) -> Option<String> {
        match self.resource_key() {
            Some(key) => state.resources.get(&key)?.process_name(),
            None => {
                let frontends = self.restarted_frontends(state).map(Frontend::name);
                frontends.chain(self.jobs(state).map(Job::name)).next()
            }
        }
    }
}
