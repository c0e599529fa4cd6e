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

use std::{
    collections::BTreeSet,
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
use tempfile::TempDir;

use crate::error::VolumeError;

const DATA: &str = "data";

/// All methods block.
pub(crate) struct Store {
    root: PathBuf,
    /// The directory `worker/volumes`.
    records: PathBuf,
    /// The names of this agent's temporary directories begin with this prefix.
    staging_prefix: String,
    /// Serialises creation and deletion.
    changes: Mutex<()>,
}

/// Returns the name under which the supervisor records that a process uses this volume (a claim).
pub(crate) fn claim(id: VolumeId) -> String {
    format!("volume {id}")
}

/// Returns the directory of a volume's files in the store at `root`, which may be on another node.
pub(crate) fn directory_in(root: &Path, id: VolumeId) -> PathBuf {
    root.join(id.to_string()).join(DATA)
}

impl Store {
    pub(crate) fn new(root: PathBuf, records: PathBuf) -> Self {
        Self {
            root,
            records,
            staging_prefix: format!(".{:x}-", rand::random::<u64>()),
            changes: Mutex::default(),
        }
    }

    /// Returns the directory of a volume's files, whether or not it exists.
    pub(crate) fn directory(&self, id: VolumeId) -> PathBuf {
        directory_in(&self.root, id)
    }

    /// Returns the directory of an existing volume.
    pub(crate) fn open(&self, id: VolumeId) -> Result<PathBuf, VolumeError> {
        let (path, record) = (self.directory(id), self.record(id));
        let exists = |path: &Path| path.try_exists().map_err(failed("inspect", path));
        if exists(&path)? {
            Ok(path)
        } else if exists(&self.tombstone(id))? {
            Err(VolumeError::Deleted(id))
        } else if exists(&record)? || exists(&self.parent(id))? {
            Err(VolumeError::Missing { id, path })
        } else {
            Err(VolumeError::NotFound(id))
        }
    }

    /// Returns the directory of a volume, and creates it if the node has never had the volume.
    pub(crate) fn open_or_create(&self, id: VolumeId) -> Result<PathBuf, VolumeError> {
        let _guard = self.lock();
        match self.open(id) {
            Err(VolumeError::NotFound(_)) => self.publish(id, &self.create_staging_dir()?)?,
            // The previous agent may have been killed before it wrote the record.
            result => result.and_then(|_| self.ensure_record(id))?,
        }
        Ok(self.directory(id))
    }

    /// Creates a volume from `archive` atomically.
    pub(crate) fn import(&self, id: VolumeId, archive: impl Read) -> Result<(), VolumeError> {
        let check_new = || match self.open(id) {
            Err(VolumeError::NotFound(_)) => Ok(()),
            Ok(_) => Err(VolumeError::Exists(id)),
            Err(error) => Err(error),
        };
        check_new()?;
        let staging = self.create_staging_dir()?;
        fleet_images::volume::unpack(archive, &staging.path().join(DATA))?;
        let _guard = self.lock();
        check_new()?;
        self.publish(id, &staging)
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
        remove_tree(&trash).map_err(failed("remove", &trash))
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
            remove_tree(&path).map_err(failed("remove", &path))?;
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

    /// Returns a temporary directory with an empty `data`, in which every user may create files.
    fn create_staging_dir(&self) -> Result<TempDir, VolumeError> {
        let create = || {
            create_durably(&self.root)?;
            let staging = tempfile::Builder::new()
                .prefix(&self.staging_prefix)
                .permissions(Permissions::from_mode(0o700))
                .tempdir_in(&self.root)?;
            let data = staging.path().join(DATA);
            fs::create_dir(&data)?;
            fs::set_permissions(&data, Permissions::from_mode(0o777))?;
            sync_directory(&data)?;
            sync_directory(staging.path()).map(|()| staging)
        };
        create().map_err(failed("create a directory in", &self.root))
    }

    fn publish(&self, id: VolumeId, staging: &TempDir) -> Result<(), VolumeError> {
        let path = self.parent(id);
        let renamed = fs::rename(staging, &path).and_then(|()| sync_directory(&self.root));
        renamed.map_err(failed("create", &path))?;
        self.ensure_record(id)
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
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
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

fn remove_tree(path: &Path) -> io::Result<()> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_volume_is_not_created_again_by_the_next_agent() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let agent = || Store::new(path("volumes/cluster"), path("worker/volumes"));
        let (first, id) = (agent(), VolumeId(7));
        first.open_or_create(id).unwrap();
        first.delete(id).unwrap();

        let next = agent();
        next.remove_leftovers().unwrap();
        let (created, imported) = (next.open_or_create(id), next.import(id, io::empty()));
        assert!(matches!(created, Err(VolumeError::Deleted(_))));
        assert!(matches!(imported, Err(VolumeError::Deleted(_))));
        next.open_or_create(VolumeId(8)).unwrap();
        assert_eq!(next.list(), BTreeSet::from([VolumeId(8)]));
    }
}
