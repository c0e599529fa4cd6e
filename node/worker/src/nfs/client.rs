//! Mounts the shared volumes of a frontend.
//!
//! The mount points are outside the data directory, so that removing a part of the data directory
//! can never delete the files of a volume.

use std::{
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    time::Duration,
};

use fleet_model::{
    ids::FrontendId,
    process::assignment::{Assignment, MountSource},
};
use fleet_supervisor::User;
use rustix::mount::{UnmountFlags, unmount};
use tokio::time::{Instant, sleep};

use super::program::MOUNT;
use crate::{
    error::{RuntimeError, blocking},
    volume_store,
};

const ROOT: &str = "/run/fleet-nfs";

/// How long a mount is retried. A new volume may not be exported yet, because the leader instructs
/// the NFS server at the same time as it assigns the frontend to this node.
const MOUNT_RETRY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_secs(1);

/// Returns the path of the NFS mount program, or why it is not available. The node reports this as
/// [`fleet_model::data::volume::NFS_CLIENT_CAPABILITY`].
pub(crate) fn detect() -> Result<String, String> {
    MOUNT.find().map(|path| path.display().to_string())
}

#[derive(Clone)]
pub(crate) struct Client {
    root: PathBuf,
}

impl Client {
    /// `cluster` separates the frontend ids of the clusters that the machine has been in.
    pub(crate) fn new(cluster: impl AsRef<Path>) -> Self {
        let root = Path::new(ROOT).join(cluster);
        Self { root }
    }

    /// Returns the mount point of the mount with this index in the assignment.
    pub(crate) fn mount_point(&self, id: FrontendId, index: usize) -> PathBuf {
        self.directory(id).join(index.to_string())
    }

    /// Mounts the NFS volumes that are not mounted yet. Only root and the group of `user` can
    /// reach them. `user` is set for a frontend without a container.
    pub(crate) async fn mount(
        &self,
        assignment: &Assignment,
        user: Option<User>,
    ) -> Result<(), RuntimeError> {
        for (index, mount) in assignment.mounts.iter().enumerate() {
            let MountSource::Nfs {
                server,
                directory,
                volume,
            } = &mount.source
            else {
                continue;
            };
            let path = volume_store::directory_in(directory.as_ref(), *volume);
            let source = match server.contains(':') {
                true => format!("[{server}]:{}", path.display()),
                false => format!("{server}:{}", path.display()),
            };
            let target = self.mount_point(assignment.id, index);
            let mounted = async {
                let prepared = self.prepare(assignment.id, &target, user);
                match prepared.map_err(|error| format!("{}: {error}", target.display()))? {
                    true => mount_with_retries(&source, &target, mount.read_only).await,
                    false => Ok(()),
                }
            };
            mounted.await.map_err(|reason| {
                RuntimeError::Permanent(format!("cannot mount {} with NFS: {reason}", mount.path))
            })?;
        }
        Ok(())
    }

    /// Creates a mount point, and returns whether it still has to be mounted. It does not access an
    /// existing mount, because that would block while the server is down.
    fn prepare(&self, id: FrontendId, target: &Path, user: Option<User>) -> io::Result<bool> {
        let directory = self.directory(id);
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&directory)?;
        for parent in [Path::new(ROOT), &self.root] {
            fs::set_permissions(parent, Permissions::from_mode(0o711))?;
        }
        // The server gives every uid full access, so this directory is the only barrier.
        if let Some(user) = user {
            chown(&directory, None, Some(user.gid))?;
            fs::set_permissions(&directory, Permissions::from_mode(0o710))?;
        }
        let mounts = fs::read("/proc/self/mountinfo")?;
        let mut words = mounts.split(|byte| *byte == b' ');
        if words.any(|word| word == target.as_os_str().as_encoded_bytes()) {
            return Ok(false);
        }
        builder.create(target).map(|()| true)
    }

    /// Unmounts the volumes of a frontend whose processes have ended.
    pub(crate) async fn unmount(&self, id: FrontendId) -> Result<(), RuntimeError> {
        let path = self.directory(id);
        if !path.exists() {
            return Ok(());
        }
        blocking(move || {
            unmount_all(&path).map_err(|source| RuntimeError::Files {
                action: "unmount the volumes in",
                path,
                source,
            })
        })
        .await
    }

    fn directory(&self, id: FrontendId) -> PathBuf {
        self.root.join(id.to_string())
    }
}

async fn mount_with_retries(source: &str, target: &Path, read_only: bool) -> Result<(), String> {
    // With `hard`, an outage of the server delays writes instead of losing them.
    let access = if read_only { "ro" } else { "rw" };
    let options = format!("{access},hard,nosuid,nodev,retry=0");
    let arguments = [
        source.as_ref(),
        target.as_os_str(),
        "-o".as_ref(),
        options.as_ref(),
    ];
    let deadline = Instant::now() + MOUNT_RETRY_TIMEOUT;
    loop {
        match MOUNT.run(&arguments).await {
            Err(_) if Instant::now() < deadline => sleep(RETRY).await,
            result => return result.map(drop),
        }
    }
}

fn unmount_all(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        // If it is still mounted afterwards, removing it fails.
        let _ = unmount(&path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
        fs::remove_dir(&path)?;
    }
    fs::remove_dir(directory)
}
