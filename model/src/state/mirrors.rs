//! Finds mirrors, the data that should have one, and the processes that one fences.

use super::State;
use crate::{
    Time,
    app::environment::Loaded,
    cluster::node::{Lease, Node},
    data::{
        kept::{KeptVolume, Reason},
        mirror::{Mirror, Phase},
        moves::{self, Move},
        resource::{Definition, Resource},
        volume::{Kind, Volume},
    },
    ids::{EnvironmentKey, FrontendId, ServiceName, VolumeId},
    manifest::{Manifest, ResourceSpec},
};

impl State {
    #[must_use]
    pub fn mirror_of(&self, source: VolumeId) -> Option<&Mirror> {
        self.mirrors_of(source)
            .find(|it| it.phase != Phase::Retired)
    }

    /// Returns the kept copies of a volume that have no write which the volume lacks, oldest first.
    pub(crate) fn outdated_copies<'a>(
        &'a self,
        volume: &'a Volume,
    ) -> impl Iterator<Item = &'a KeptVolume> {
        let all = || {
            self.kept_volumes_of(&volume.environment)
                .filter(|it| it.source() == volume.source_name())
        };
        // The volume may have gone back to older data then.
        let replaced = all().filter(|it| matches!(it.reason, Reason::Replaced | Reason::Destroyed));
        let since = replaced.map(|it| it.since).fold(volume.created, Time::max);
        all().filter(move |it| it.reason.is_redundant() && it.since > since)
    }

    #[must_use]
    pub fn is_mirror_copy(&self, volume: VolumeId) -> bool {
        let mut items = self.mirrors.values().flat_map(|it| &it.items);
        items.any(|it| it.copy == volume)
    }

    /// Whether `fleet cluster protect` covers an environment.
    #[must_use]
    pub fn protects(&self, key: &EnvironmentKey) -> bool {
        let environment = self.environments.get(key);
        self.cluster.is_protected
            && environment.is_some_and(|it| it.preview.is_none() && !it.destroying)
    }

    /// Whether the policy gives a resource a standby. `spec` declares it.
    pub(crate) fn adds_standby(
        &self,
        key: &EnvironmentKey,
        spec: Option<&ResourceSpec>,
        definition: &Definition,
    ) -> bool {
        self.protects(key)
            && definition.can_replicate()
            && !spec.is_some_and(ResourceSpec::refuses_copy)
    }

    /// Returns the entry of a resource in the newest loaded release that has one.
    pub(crate) fn spec_of<'a>(&'a self, resource: &'a Resource) -> Option<&'a ResourceSpec> {
        let key = &resource.key.environment;
        let specs = self.loaded_in(key).filter_map(|(_, loaded)| {
            let mut all = loaded.manifest.built_in_resources(&loaded.variables);
            let (_, spec) = all.find(|(name, _)| {
                self.declared_resource(key, name)
                    .is_some_and(|it| it.key == resource.key)
            })?;
            Some((loaded.build.index(), spec))
        });
        specs.max_by_key(|(build, _)| *build).map(|(_, it)| it)
    }

    /// Whether a resource has `durable: false`.
    pub(crate) fn refuses_copy(&self, resource: &Resource) -> bool {
        self.spec_of(resource)
            .is_some_and(ResourceSpec::refuses_copy)
    }

    /// Whether the policy covers a volume, and a mirror can protect it. The users of an exported one
    /// write from other nodes, so they can be neither paused together nor fenced.
    pub(crate) fn wants_mirror(&self, volume: &Volume) -> bool {
        self.protects(&volume.environment)
            && volume.node.is_some()
            && match self.resource_with_volume(volume) {
                Some(it) => it.has_served && !it.is_durable() && !self.refuses_copy(it),
                None => {
                    matches!(volume.kind, Kind::Local | Kind::Shared)
                        && volume.nfs_directory.is_none()
                        && self.export_directory(volume).is_none()
                }
            }
    }

    /// Whether a frontend, a job or the server of a resource runs under the singleton lease, because
    /// it writes to the source of a mirror.
    #[must_use]
    pub fn is_fenced(&self, id: FrontendId) -> bool {
        if self.mirrors.is_empty() {
            return false;
        }
        if let Some((resource, _)) = self.resource_process(id) {
            let volume = resource.primary.volume;
            return volume.is_some_and(|it| self.mirror_of(it).is_some());
        }
        if let Some(frontend) = self.frontends.get(&id) {
            let (key, loaded) = (&frontend.loaded, self.loaded.get(&frontend.loaded));
            return loaded.is_some_and(|it| {
                self.mounts_source(&key.environment, &it.manifest, &frontend.service)
            });
        }
        self.jobs.get(id).is_some_and(|job| {
            let (spec, manifest) = (&job.spec, job.manifest(self));
            manifest.is_some_and(|it| self.mounts_source(&spec.environment, &it, &spec.service))
        })
    }

    pub(crate) fn mounts_source(
        &self,
        key: &EnvironmentKey,
        manifest: &Manifest,
        name: &ServiceName,
    ) -> bool {
        let volumes = manifest.services.get(name).into_iter();
        volumes
            .flat_map(|it| it.volumes())
            .filter(|(_, kind)| *kind != Kind::PerNode)
            .filter_map(|(name, _)| self.named_volume(key, name))
            .any(|it| self.mirror_of(it.id).is_some())
    }
}

impl Mirror {
    /// Returns the node of the copies.
    #[must_use]
    pub fn node<'a>(&self, state: &'a State) -> Option<&'a Node> {
        state.nodes.get(&state.volumes.get(&self.id)?.node?)
    }

    /// Returns the node of the sources, also if they have just been destroyed or replaced.
    #[must_use]
    pub fn source_node<'a>(&self, state: &'a State) -> Option<&'a Node> {
        let id = self.items.first()?.source;
        let kept = || Some(&state.kept_volumes.get(&id)?.volume);
        state
            .nodes
            .get(&state.volumes.get(&id).or_else(kept)?.node?)
    }

    /// Returns the time by which the users of the sources have ended, if their node is lost or removed.
    #[must_use]
    pub fn fenced_since(&self, state: &State) -> Option<Time> {
        let lost = self.source_node(state).filter(|it| it.lease == Lease::Lost);
        self.fenced_at.or(lost.map(|it| it.lease_since))
    }

    /// Returns the resource or the services that would follow the data to the node of the copies.
    #[must_use]
    pub fn users<'a>(
        &self,
        state: &'a State,
    ) -> (Option<&'a Resource>, Vec<(&'a Loaded, &'a ServiceName)>) {
        let Some(source) = self
            .items
            .first()
            .and_then(|it| state.volumes.get(&it.source))
        else {
            return (None, Vec::new());
        };
        let key = &source.environment;
        let services = state.loaded_in(key).flat_map(|(_, loaded)| {
            let names = loaded.manifest.services.keys();
            names
                .filter(move |name| state.mounts_source(key, &loaded.manifest, name))
                .map(move |name| (loaded, name))
        });
        (state.resource_with_volume(source), services.collect())
    }

    /// Returns the move that hands the sources over to this mirror.
    #[must_use]
    pub fn handover<'a>(&self, state: &'a State) -> Option<&'a Move> {
        state
            .running_moves()
            .find(|it| it.mirror == Some(self.id) && it.is_undecided())
    }

    /// Returns its handover if all writers have stopped, so that the next round has every write.
    #[must_use]
    pub fn awaiting_last_round<'a>(&self, state: &'a State) -> Option<&'a Move> {
        self.handover(state)
            .filter(|it| it.phase == moves::Phase::Finishing)
    }

    /// Whether the node of the sources has shut down with writes that the copies may lack.
    pub(crate) fn awaits_source(&self, state: &State) -> bool {
        self.source_node(state)
            .is_some_and(|it| it.shutdown.is_some())
    }

    /// Whether a round can run.
    #[must_use]
    pub fn can_copy(&self, state: &State) -> bool {
        let is_ready = |node: Option<&Node>| node.is_some_and(|it| it.lease == Lease::Ready);
        let mut sources = self.items.iter().map(|it| state.volumes.get(&it.source));
        !self.is_closing()
            && self.fenced_at.is_none()
            && is_ready(self.node(state))
            && is_ready(self.source_node(state))
            && sources.all(|it| it.is_some_and(|it| !it.is_growing()))
    }
}
