//! Finds the volumes, configs and host paths among the mounts of a service.

use crate::{
    data::volume::{Kind, SHARED_DIRECTORY},
    manifest::{Manifest, Service, ServiceMount, Storage},
};

impl Service {
    /// Returns the name of the volume that `storage` refers to, and the kind that the volume gets
    /// when it is created. An `agent` service has one frontend on each node.
    pub(crate) fn volume_of<'a>(&self, storage: &'a Storage) -> Option<(&'a str, Kind)> {
        match storage {
            Storage::Volume(name) if self.agent => Some((name, Kind::PerNode)),
            Storage::Volume(name) => Some((name, Kind::Local)),
            Storage::Shared(name) => Some((name, Kind::Shared)),
            Storage::Empty { .. } | Storage::Config(_) | Storage::Host(_) => None,
        }
    }

    pub(crate) fn volumes(&self) -> impl Iterator<Item = (&str, Kind)> {
        let mounts = self.runtime.mounts.iter();
        mounts.filter_map(|mount| self.volume_of(&mount.storage))
    }

    /// Returns the path of the first writable volume that is not declared as shared.
    #[must_use]
    pub fn written_volume(&self) -> Option<&str> {
        self.written_volumes().next().map(|(_, path)| path)
    }

    /// Returns the names and paths of the volumes on its node that it may write to.
    pub(crate) fn written_volumes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.runtime
            .mounts
            .iter()
            .filter_map(|mount| match &mount.storage {
                Storage::Volume(name) if !mount.read_only => Some((&**name, &*mount.path)),
                _ => None,
            })
    }

    /// Returns the ids of the configs that it mounts.
    pub fn configs(&self) -> impl Iterator<Item = &str> {
        let mounts = self.runtime.mounts.iter();
        mounts.filter_map(|mount| match &mount.storage {
            Storage::Config(id) => Some(id.as_str()),
            _ => None,
        })
    }

    /// Returns the first path of the node's own file system that the service mounts.
    pub(crate) fn host_path(&self) -> Option<&str> {
        let mut mounts = self.runtime.mounts.iter();
        mounts.find_map(|mount| match &mount.storage {
            Storage::Host(path) => Some(path.as_str()),
            _ => None,
        })
    }
}

impl Manifest {
    /// Returns the largest size that a service gives to the volume `name`.
    pub(crate) fn volume_size(&self, name: &str) -> Option<u64> {
        let sizes = self.services.values().map(|it| &it.runtime.volume_sizes);
        sizes.filter_map(|sizes| sizes.get(name).copied()).max()
    }

    /// Adds the environment's NFS volume at [`SHARED_DIRECTORY`] to every service that has no other
    /// mount at that path.
    pub(crate) fn mount_shared_directory(&mut self) {
        for service in self.services.values_mut() {
            let mounts = &mut service.runtime.mounts;
            if mounts.iter().all(|mount| mount.path != SHARED_DIRECTORY) {
                mounts.push(ServiceMount {
                    storage: Storage::Shared(SHARED_DIRECTORY.to_owned()),
                    path: SHARED_DIRECTORY.to_owned(),
                    read_only: false,
                });
            }
        }
    }
}
