//! Labels volumes, lists the directories of all clusters that this machine has belonged to, and takes
//! over those that the leader has recognised. The worker does not interpret a label.

use std::{
    fs::{self, Permissions},
    io::{self, Read as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use fleet_local::config::{sync_directory, write_atomic};
use fleet_model::ids::VolumeId;
use fleet_proto::internal::{FoundVolume, VolumeDirectory};

use super::{Store, create_durably, failed, names};
use crate::error::VolumeError;

pub(super) const LABEL: &str = "label";

/// A longer file is not a label.
const MAX_LABEL_BYTES: u64 = 24 << 10;

/// The limit for the reported labels and names, which must fit into the first message of a session.
const MAX_REPORT_BYTES: usize = 2 << 20;

impl Store {
    /// Stores the label of a volume. Returns `false` if the volume has no directory yet.
    pub(crate) fn set_label(&self, id: VolumeId, label: &[u8]) -> Result<bool, VolumeError> {
        let _guard = self.lock();
        let (parent, path) = (self.parent(id), self.parent(id).join(LABEL));
        if !parent.is_dir() {
            return Ok(false);
        }
        if read_label(&parent).as_deref() != Some(label) {
            // The label of a resource has its password.
            write_atomic(&path, label, 0o600).map_err(failed("write", &path))?;
        }
        Ok(true)
    }

    /// Returns the volume directories of all clusters. Those of other clusters, and those that this
    /// node has not created, come first, in case the list must be cut.
    pub(crate) fn directories(&self) -> Vec<FoundVolume> {
        let (all, mut found) = (self.clusters(), Vec::new());
        for cluster in names(all).filter(|name| !name.starts_with('.')) {
            let root = all.join(&cluster);
            let ids = names(&root).filter_map(|name| name.parse::<u64>().ok());
            for id in ids.filter(|id| root.join(id.to_string()).is_dir()) {
                let is_familiar = root == self.root && self.record(VolumeId(id)).exists();
                found.push((is_familiar, cluster.clone(), id));
            }
        }
        found.sort();
        let (mut reported, mut bytes) = (Vec::new(), 0);
        for (_, cluster_id, volume_id) in found {
            let label = read_label(&all.join(&cluster_id).join(volume_id.to_string()));
            bytes += label.as_ref().map_or(0, Vec::len) + cluster_id.len() + 32;
            if bytes > MAX_REPORT_BYTES {
                tracing::warn!(reported = reported.len(), "too many volumes to report all");
                break;
            }
            reported.push(FoundVolume {
                directory: Some(VolumeDirectory {
                    cluster_id,
                    volume_id,
                }),
                label: label.map(Into::into),
            });
        }
        reported
    }

    /// Makes a found directory the volume `id`, unless this node has or had that volume.
    ///
    /// If the directory cannot be renamed, the volume is recorded all the same, so that it counts as
    /// missing and no empty one is created. An error means that not even that has been possible.
    pub(crate) fn take_over(
        &self,
        id: VolumeId,
        from: &VolumeDirectory,
    ) -> Result<(), VolumeError> {
        let _guard = self.lock();
        if self.record(id).exists() || self.tombstone(id).exists() {
            return Ok(());
        }
        let cluster = self.clusters().join(&from.cluster_id);
        let (source, target) = (cluster.join(from.volume_id.to_string()), self.parent(id));
        let rename = || {
            if !target.exists() {
                create_durably(&self.root)?;
                fs::rename(&source, &target)?;
                sync_directory(&cluster)?;
            }
            // The group that could enter it may belong to another app now.
            fs::set_permissions(&target, Permissions::from_mode(0o700))?;
            sync_directory(&self.root)
        };
        match rename() {
            Ok(()) => tracing::info!(volume = id.0, from = %source.display(), "took over a volume"),
            Err(error) => tracing::error!(
                %error,
                from = %source.display(),
                to = %target.display(),
                "cannot rename the directory of a found volume; move it there"
            ),
        }
        self.ensure_record(id)
    }

    /// Returns the directory that has one directory for each cluster.
    fn clusters(&self) -> &Path {
        self.root.parent().unwrap_or(&self.root)
    }
}

/// Returns `None` if the volume has no label, and no bytes if that cannot be read.
fn read_label(volume: &Path) -> Option<Vec<u8>> {
    let mut label = Vec::new();
    let file = fs::File::open(volume.join(LABEL));
    match file.and_then(|file| file.take(MAX_LABEL_BYTES + 1).read_to_end(&mut label)) {
        Ok(length) if length as u64 <= MAX_LABEL_BYTES => Some(label),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        _ => Some(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(cluster: &str, volume_id: u64) -> VolumeDirectory {
        VolumeDirectory {
            cluster_id: cluster.to_owned(),
            volume_id,
        }
    }

    fn store(data: &Path, cluster: &str) -> Store {
        let records = data.join(format!("worker-of-{cluster}/volumes"));
        Store::new(data.join("volumes").join(cluster), records)
    }

    #[test]
    fn a_volume_of_an_earlier_cluster_is_reported_with_its_label_and_taken_over_once() {
        let data = tempfile::tempdir().unwrap();
        let (old, new) = (store(data.path(), "old"), store(data.path(), "new"));
        assert!(!old.set_label(VolumeId(7), b"first").unwrap());
        let files = old.open_or_create(VolumeId(7), None).unwrap();
        fs::write(files.join("file"), "data").unwrap();
        assert!(old.set_label(VolumeId(7), b"first").unwrap());
        old.open_or_create(VolumeId(8), None).unwrap();

        let found = new.directories().into_iter();
        let found: Vec<_> = found.map(|it| (it.directory.unwrap(), it.label)).collect();
        let labelled = (directory("old", 7), Some("first".into()));
        assert_eq!(found, [labelled, (directory("old", 8), None)]);

        new.take_over(VolumeId(9), &directory("old", 7)).unwrap();
        new.take_over(VolumeId(9), &directory("old", 8)).unwrap();
        assert!(new.open(VolumeId(9)).unwrap().join("file").exists());
        assert!(old.open(VolumeId(8)).is_ok());
    }

    #[test]
    fn a_found_directory_that_has_disappeared_is_not_replaced_by_an_empty_one() {
        let data = tempfile::tempdir().unwrap();
        let new = store(data.path(), "new");
        new.take_over(VolumeId(7), &directory("old", 7)).unwrap();
        let opened = new.open_or_create(VolumeId(7), None);
        assert!(matches!(opened, Err(VolumeError::Missing { .. })));
    }
}
