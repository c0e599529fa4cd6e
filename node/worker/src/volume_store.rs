//! The volumes of this node: directories that outlive frontends, the agent and the node's
//! membership in the cluster.
//!
//! A volume is `volumes/<cluster id>/<id>/data`, outside `worker/`, which `node leave` removes. The
//! cluster id keeps a cluster that the machine joins later from using or deleting the volume. Apps
//! control `data` and may put set-user-id programs there, so its parent is closed to other users.
//!
//! The file `worker/volumes/<id>` records that the volume was created. If the directory is lost,
//! for example because its disk is not mounted, that is an error instead of a new, empty volume.
//! Deleting a volume replaces that file with a permanent tombstone, `<id>.deleted`. It prevents a
//! new, empty volume when the cluster's state still has the deleted one, which can happen after
//! `cluster recover`.
//!
//! The `data` of a volume with a size is on its own [`FileSystem`], which is mounted on first use.

mod file_system;
mod found;
mod mirror;
#[cfg(test)]
mod tests;
mod tools;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, Permissions},
    io::{self, Read},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use fleet_images::{tree, volume::Packer};
use fleet_local::config::{sync_directory, write_atomic};
use fleet_model::ids::VolumeId;
use fleet_supervisor::disk::{create_private_dir, ignore_absent};
use tokio::sync::Notify;

use self::file_system::DATA;
pub(crate) use self::{
    file_system::{FileSystem, Grown},
    tools::detect as detect_sizes,
};
use crate::error::VolumeError;

/// The suffix of the directory of a volume that is still being filled.
const UNFINISHED: &str = ".unfinished";

/// All methods block.
pub(crate) struct Store {
    root: PathBuf,
    /// The directory `worker/volumes`.
    records: PathBuf,
    /// The names of this agent's temporary directories begin with this prefix.
    staging_prefix: String,
    /// Serialises creation and deletion.
    changes: Mutex<()>,
    /// Why this agent has created a volume without its size.
    why_no_limit: Mutex<BTreeMap<VolumeId, String>>,
    /// Notified when a volume has been created.
    pub(crate) created: Notify,
}

/// A temporary directory for a new volume. Dropping it removes what has not been published.
struct Staging(PathBuf);

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(error) = remove_volume(&self.0) {
            tracing::warn!(%error, path = %self.0.display(), "cannot remove a temporary volume");
        }
    }
}

/// Returns the name under which the supervisor records that a process uses this volume (a claim).
pub(crate) fn claim(id: VolumeId) -> String {
    format!("volume {id}")
}

/// Returns the directory of a volume's files in the store at `root`, which may be on another node.
pub(crate) fn directory_in(root: &Path, id: VolumeId) -> PathBuf {
    root.join(id.to_string()).join(DATA)
}

/// Returns the space that the files of the volume in `directory` use. Mounts nothing.
pub(crate) fn used_bytes(directory: &Path) -> Option<u64> {
    let Some(file_system) = FileSystem::of(directory) else {
        return tree::used_bytes(&directory.join(DATA)).ok();
    };
    match file_system.mounted_at() {
        Some(path) => {
            let stat = rustix::fs::statvfs(path).ok()?;
            Some(stat.f_blocks.saturating_sub(stat.f_bfree) * stat.f_frsize)
        }
        None => file_system.recorded_used_bytes().ok(),
    }
}

/// Unmounts the volumes of all clusters in `volumes`, so that the data directory can be moved or
/// removed. No process of the node may run. Blocks.
pub fn unmount_volumes(volumes: &Path) {
    for root in names(volumes).map(|cluster| volumes.join(cluster)) {
        for path in names(&root).map(|volume| root.join(volume)) {
            if let Some(Err(error)) = FileSystem::of(&path).map(|it| it.detach()) {
                tracing::warn!(%error, path = %path.display(), "cannot unmount a volume");
            }
        }
    }
}

impl Store {
    pub(crate) fn new(root: PathBuf, records: PathBuf) -> Self {
        Self {
            root,
            records,
            staging_prefix: format!(".{:x}-", rand::random::<u64>()),
            changes: Mutex::default(),
            why_no_limit: Mutex::default(),
            created: Notify::new(),
        }
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the directory of a volume's files, whether or not it exists.
    pub(crate) fn directory(&self, id: VolumeId) -> PathBuf {
        directory_in(&self.root, id)
    }

    /// Returns the directory that has all of an existing volume. Mounts nothing.
    pub(crate) fn find(&self, id: VolumeId) -> Result<PathBuf, VolumeError> {
        let (path, parent) = (self.directory(id), self.parent(id));
        let exists = |path: &Path| path.try_exists().map_err(failed("inspect", path));
        if FileSystem::of(&parent).is_some() || exists(&path)? {
            Ok(parent)
        } else if exists(&self.tombstone(id))? {
            Err(VolumeError::Deleted(id))
        } else if exists(&self.record(id))? || exists(&parent)? {
            Err(VolumeError::Missing { id, path })
        } else if exists(&self.unfinished_dir(id))? {
            Err(VolumeError::Unfinished(id))
        } else {
            Err(VolumeError::NotFound(id))
        }
    }

    /// Returns the directory of the files of an existing volume, and mounts it if necessary.
    pub(crate) fn open(&self, id: VolumeId) -> Result<PathBuf, VolumeError> {
        open_in(id, &self.find(id)?)
    }

    /// Like [`Self::open`], but creates the volume if the node has never had it.
    pub(crate) fn open_or_create(
        &self,
        id: VolumeId,
        size_bytes: Option<u64>,
    ) -> Result<PathBuf, VolumeError> {
        {
            let _guard = self.lock();
            match self.find(id) {
                Err(VolumeError::NotFound(_)) => {
                    self.publish(id, &self.stage(id, size_bytes)?.0)?
                }
                // The previous agent may have been killed before it wrote the record.
                result => result.and_then(|_| self.ensure_record(id))?,
            }
        }
        self.open(id)
    }

    /// Creates a volume from `archive` atomically.
    pub(crate) fn import(
        &self,
        id: VolumeId,
        size_bytes: Option<u64>,
        archive: impl Read,
    ) -> Result<(), VolumeError> {
        let check_new = || match self.find(id) {
            Err(VolumeError::NotFound(_)) => Ok(()),
            Ok(_) => Err(VolumeError::Exists(id)),
            Err(error) => Err(error),
        };
        let staging = {
            let _guard = self.lock();
            check_new()?;
            self.stage(id, size_bytes)?
        };
        let is_on_node_disk = FileSystem::of(&staging.0).is_none();
        fleet_images::volume::unpack(archive, &open_in(id, &staging.0)?, is_on_node_disk)?;
        let _guard = self.lock();
        check_new()?;
        self.publish(id, &staging.0)
    }

    /// Returns the directory of the files of a volume that is being filled, and creates it if
    /// necessary. It survives restarts, and is no volume until [`Self::publish_unfinished`].
    pub(crate) fn open_unfinished(
        &self,
        id: VolumeId,
        size_bytes: Option<u64>,
    ) -> Result<PathBuf, VolumeError> {
        let path = self.unfinished_dir(id);
        {
            let _guard = self.lock();
            match self.find(id) {
                Err(VolumeError::Unfinished(_)) => {}
                Err(VolumeError::NotFound(_)) => {
                    self.rename(&self.stage(id, size_bytes)?.0, &path)?
                }
                Ok(_) => return Err(VolumeError::Exists(id)),
                Err(error) => return Err(error),
            }
        }
        open_in(id, &path)
    }

    /// Returns the directory that has all of an unfinished volume.
    pub(crate) fn unfinished_dir(&self, id: VolumeId) -> PathBuf {
        self.root.join(format!("{id}{UNFINISHED}"))
    }

    /// Makes an unfinished volume an ordinary one, atomically. The caller has synced its files.
    /// Succeeds if that has already happened.
    pub(crate) fn publish_unfinished(&self, id: VolumeId) -> Result<(), VolumeError> {
        let _guard = self.lock();
        match self.find(id) {
            Err(VolumeError::Unfinished(_)) => self.publish(id, &self.unfinished_dir(id)),
            result => result.and_then(|_| self.ensure_record(id)),
        }
    }

    /// Deletes an unfinished volume. Its id can be used again.
    pub(crate) fn discard_unfinished(&self, id: VolumeId) -> Result<(), VolumeError> {
        let (path, trash) = (self.unfinished_dir(id), self.temporary_path());
        {
            let _guard = self.lock();
            let renamed = fs::rename(&path, &trash).and_then(|()| sync_directory(&self.root));
            ignore_absent(renamed).map_err(failed("remove", &path))?;
        }
        remove_volume(&trash).map_err(failed("remove", &trash))
    }

    /// Returns the file system of a volume that has a size.
    pub(crate) fn file_system(&self, id: VolumeId) -> Option<FileSystem> {
        FileSystem::of(&self.parent(id))
    }

    /// Returns why a volume was created without its size. Empty if this agent has not done that.
    pub(crate) fn why_no_limit(&self, id: VolumeId) -> String {
        let reasons = locked(&self.why_no_limit);
        reasons.get(&id).cloned().unwrap_or_default()
    }

    /// Returns a packer, which writes the files of a volume as an archive.
    pub(crate) fn packer(&self, id: VolumeId) -> Result<Packer, VolumeError> {
        Ok(Packer::new(&self.open(id)?, &self.root)?)
    }

    /// Deletes a volume durably. Succeeds if it does not exist.
    pub(crate) fn delete(&self, id: VolumeId) -> Result<(), VolumeError> {
        let (path, trash) = (self.parent(id), self.root.join(format!(".deleted-{id}")));
        let (record, tombstone) = (self.record(id), self.tombstone(id));
        {
            let _guard = self.lock();
            // The file is empty, so that a volume that has filled the disk can be deleted.
            create_durably(&self.records)
                .and_then(|()| fs::File::create(&tombstone)?.sync_all())
                .and_then(|()| sync_directory(&self.records))
                .map_err(failed("create", &tombstone))?;
            // Rename first, so that a partly deleted volume is never used.
            let renamed = fs::rename(&path, &trash).and_then(|()| sync_directory(&self.root));
            ignore_absent(renamed).map_err(failed("remove", &path))?;
            let removed = fs::remove_file(&record).and_then(|()| sync_directory(&self.records));
            ignore_absent(removed).map_err(failed("remove", &record))?;
        }
        locked(&self.why_no_limit).remove(&id);
        remove_volume(&trash).map_err(failed("remove", &trash))?;
        self.discard_unfinished(id)
    }

    /// Removes the temporary directories of imports and deletions that an earlier agent did not
    /// finish.
    pub(crate) fn remove_leftovers(&self) -> Result<(), VolumeError> {
        let is_leftover =
            |name: &String| name.starts_with('.') && !name.starts_with(&self.staging_prefix);
        for path in names(&self.root)
            .filter(is_leftover)
            .map(|name| self.root.join(name))
        {
            remove_volume(&path).map_err(failed("remove", &path))?;
        }
        Ok(())
    }

    /// Returns all volumes, including those whose directory is missing.
    pub(crate) fn list(&self) -> BTreeSet<VolumeId> {
        let all = names(&self.root).chain(names(&self.records));
        all.filter_map(|name| name.parse().ok())
            .map(VolumeId)
            .collect()
    }

    /// Returns the text that was last passed to [`Self::set_owner_label`].
    pub(crate) fn owner_label(&self, id: VolumeId) -> String {
        fs::read_to_string(self.record(id)).unwrap_or_default()
    }

    /// Stores a text that identifies the owner of an existing volume (a uid, and possibly its
    /// environment) in `worker/volumes/<id>`.
    pub(crate) fn set_owner_label(
        &self,
        id: VolumeId,
        owner_label: &str,
    ) -> Result<(), VolumeError> {
        let _guard = self.lock();
        if self.tombstone(id).exists() || self.owner_label(id) == owner_label {
            return Ok(());
        }
        self.write_record(id, owner_label)
    }

    /// Creates an empty volume under a temporary name. Every user may create files in its `data`.
    /// It is a plain directory if the node cannot enforce the size, because a manifest must also
    /// work on a small disk or without root. The caller holds the lock, so that two volumes do not
    /// count on the same free space.
    fn stage(&self, id: VolumeId, size_bytes: Option<u64>) -> Result<Staging, VolumeError> {
        let staging = Staging(self.temporary_path());
        let create = |directory: &Path| {
            create_durably(&self.root)?;
            create_private_dir(directory)?;
            let data = match size_bytes.map(|bytes| FileSystem::create(directory, bytes)) {
                Some(Ok(file_system)) => file_system.data(),
                Some(Err(error)) => {
                    tracing::warn!(volume = id.0, %error, "creating a volume without its size");
                    locked(&self.why_no_limit).insert(id, error.to_string());
                    file_system::remove(directory)?;
                    directory.join(DATA)
                }
                None => directory.join(DATA),
            };
            fs::create_dir(&data)?;
            fs::set_permissions(&data, Permissions::from_mode(0o777))?;
            let mut changed = data.ancestors().take_while(|it| it.starts_with(directory));
            changed.try_for_each(sync_directory)
        };
        create(&staging.0).map_err(failed("create a directory in", &self.root))?;
        Ok(staging)
    }

    fn publish(&self, id: VolumeId, from: &Path) -> Result<(), VolumeError> {
        self.rename(from, &self.parent(id))?;
        self.created.notify_one();
        self.ensure_record(id)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), VolumeError> {
        let renamed = fs::rename(from, to).and_then(|()| sync_directory(&self.root));
        renamed.map_err(failed("create", to))
    }

    fn temporary_path(&self) -> PathBuf {
        let name = format!("{}{:x}", self.staging_prefix, rand::random::<u64>());
        self.root.join(name)
    }

    fn ensure_record(&self, id: VolumeId) -> Result<(), VolumeError> {
        match self.record(id).exists() {
            true => Ok(()),
            false => self.write_record(id, ""),
        }
    }

    fn write_record(&self, id: VolumeId, owner_label: &str) -> Result<(), VolumeError> {
        let record = self.record(id);
        create_durably(&self.records)
            .and_then(|()| write_atomic(&record, owner_label.as_bytes(), 0o600))
            .map_err(failed("write", &record))
    }

    fn parent(&self, id: VolumeId) -> PathBuf {
        self.root.join(id.to_string())
    }

    fn record(&self, id: VolumeId) -> PathBuf {
        self.records.join(id.to_string())
    }

    fn tombstone(&self, id: VolumeId) -> PathBuf {
        self.records.join(format!("{id}.deleted"))
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        locked(&self.changes)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the directory of the files of the volume in `directory`, and mounts it if necessary.
fn open_in(id: VolumeId, directory: &Path) -> Result<PathBuf, VolumeError> {
    let Some(file_system) = FileSystem::of(directory) else {
        return Ok(directory.join(DATA));
    };
    file_system.mount().map_err(failed("mount", directory))?;
    match file_system.data() {
        path if path.is_dir() => Ok(path),
        path => Err(VolumeError::Missing { id, path }),
    }
}

/// Creates `directory`, which must be two levels below the data directory, and syncs both parents.
fn create_durably(directory: &Path) -> io::Result<()> {
    create_private_dir(directory)?;
    directory
        .ancestors()
        .skip(1)
        .take(2)
        .try_for_each(sync_directory)
}

fn remove_volume(path: &Path) -> io::Result<()> {
    FileSystem::of(path).map_or(Ok(()), |it| it.detach())?;
    ignore_absent(fs::remove_dir_all(path)).or_else(|_| {
        // Without root, a directory that an app made read-only cannot be emptied.
        tree::walk(path, |node| match node.metadata.is_dir() {
            true => fs::set_permissions(node.stable_path(), Permissions::from_mode(0o700)),
            false => Ok(()),
        })?;
        fs::remove_dir_all(path)
    })
}

fn names(directory: &Path) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> VolumeError {
    let path = path.to_owned();
    move |error| VolumeError::Files {
        action,
        path,
        error,
    }
}
