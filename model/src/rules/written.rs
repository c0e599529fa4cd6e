//! Finds the writable layers that have data.

use crate::{
    State,
    app::environment::Environment,
    cluster::node::{Lease, Node},
    data::kept::KeptVolume,
    ids::{EnvironmentKey, ServiceName},
    manifest::Service,
    rules::timers::active_release,
    written::Layer,
};

impl State {
    /// Returns `None` if the environment was destroyed.
    pub(crate) fn environment_of_layer(&self, layer: &Layer) -> Option<&Environment> {
        let is_owner = |it: &&Environment| {
            it.created == layer.environment_created && it.stored_key() == layer.environment
        };
        let named = self.environments.get(&layer.environment).filter(is_owner);
        named.or_else(|| self.environments.values().find(is_owner))
    }

    /// Returns the layers of containers that have not ended.
    pub(crate) fn running_layers(&self) -> impl Iterator<Item = (&EnvironmentKey, &Layer, &Node)> {
        let all = self
            .nodes
            .values()
            .flat_map(|node| node.layers.iter().map(move |it| (it, node)));
        all.filter_map(|(it, node)| Some((&self.environment_of_layer(it)?.key, it, node)))
    }

    /// Returns the layers of containers that have ended, oldest first.
    pub(crate) fn kept_layers(
        &self,
    ) -> impl Iterator<Item = (&EnvironmentKey, &Layer, &KeptVolume)> {
        let all = self.kept_volumes.values();
        all.filter_map(|it| Some((&it.volume.environment, it.layer.as_ref()?, it)))
    }

    /// Whether the active release runs a service without a mount at `path`.
    pub(crate) fn lacks_mount(&self, key: &EnvironmentKey, name: &ServiceName, path: &str) -> bool {
        let service = active_release(self, key).and_then(|it| it.manifest.services.get(name));
        service.is_some_and(|it| it.runtime.mounts.iter().all(|it| it.path != path))
    }

    /// Returns the node with the files that the new volumes of a service start with.
    pub(crate) fn node_with_first_files(
        &self,
        key: &EnvironmentKey,
        name: &ServiceName,
        service: &Service,
    ) -> Option<&Node> {
        let active = active_release(self, key)?.release.to_string();
        let paths = service.written_volumes().map(|(_, path)| path);
        let paths =
            Vec::from_iter(paths.filter(|it| service.fills(it) && self.lacks_mount(key, name, it)));
        let kept = self.kept_layers();
        let kept =
            kept.filter_map(|(key, it, kept)| Some((key, it, self.nodes.get(&kept.volume.node?)?)));
        let usable = self
            .running_layers()
            .chain(kept)
            .filter(|(owner, it, node)| {
                (*owner, &it.service, it.is_of_job) == (key, name, false)
                    && paths.iter().any(|path| it.has_files_for(path))
                    && node.lease != Lease::Lost
                    && !node.draining
                    && service.selects(&node.labels)
            });
        let best = usable.max_by_key(|(_, it, _)| (it.release == active, it.changed_bytes));
        best.map(|(.., node)| node)
    }
}
