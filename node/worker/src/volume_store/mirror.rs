//! Prepares the directories of a mirror's copies.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
};

use fleet_images::volume::copy::mirror;
use fleet_model::ids::VolumeId;

use super::{FileSystem, Store, failed, found::LABEL, ignore_absent};
use crate::error::VolumeError;

/// A file system with less free space is full.
const MIN_FREE_BYTES: u64 = 1 << 20;
const MIN_SLACK_BYTES: u64 = 8 << 20;

impl Store {
    /// Makes the unused volume `base` the unfinished volume `id`, unless the node has or had `id`.
    /// The new id keeps a late round of an earlier mirror away from the files.
    pub(crate) fn take_base(
        &self,
        id: VolumeId,
        base: VolumeId,
        until: u64,
    ) -> Result<(), VolumeError> {
        let _guard = self.lock();
        if !matches!(self.find(id), Err(VolumeError::NotFound(_))) {
            return Ok(());
        }
        let directory = self.find(base)?;
        mirror::begin_from(&directory, until)
            .and_then(|()| ignore_absent(fs::remove_file(directory.join(LABEL))))
            // The group that could enter it may later belong to another app.
            .and_then(|()| fs::set_permissions(&directory, Permissions::from_mode(0o700)))
            .map_err(failed("prepare", &directory))?;
        self.rename(&directory, &self.unfinished_dir(id))
    }

    /// Like [`Self::open_unfinished`], and grows a copy that is too small.
    pub(crate) fn open_mirror_copy(
        &self,
        id: VolumeId,
        size_bytes: Option<u64>,
    ) -> Result<PathBuf, VolumeError> {
        self.open_unfinished(id, size_bytes)?;
        if let Some(Err(error)) =
            FileSystem::of(&self.unfinished_dir(id)).map(|it| make_room(&it, size_bytes))
        {
            // The files may fit all the same. If not, the round fails.
            tracing::debug!(volume = id.0, %error, "cannot grow the copy of a mirror");
        }
        self.open_unfinished(id, size_bytes)
    }
}

/// Files that fill a volume can need more in its copy, whose extents and directories differ.
fn make_room(copy: &FileSystem, wanted: Option<u64>) -> io::Result<()> {
    let (size, free) = (copy.size()?, rustix::fs::statvfs(copy.data())?);
    let is_full = free.f_bavail * free.f_frsize < MIN_FREE_BYTES || free.f_favail == 0;
    let slack = if is_full {
        (size / 32).next_multiple_of(MIN_SLACK_BYTES)
    } else {
        0
    };
    copy.grow(wanted.unwrap_or(0).max(size + slack), true)
        .map(drop)
}
