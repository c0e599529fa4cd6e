//! The mounts of a Dockerfile build. They are in a private namespace, which ends with the process
//! that runs the build.

use std::ffi::CString;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::mount::{self, MountFlags, MountPropagationFlags, UnmountFlags};

use crate::error::{Error, WithPath as _};

pub(super) fn enter_namespace() -> Result<(), Error> {
    #[expect(deprecated, reason = "only unsharing the descriptor table is unsound")]
    rustix::thread::unshare(rustix::thread::UnshareFlags::NEWNS).with_path("mount namespace")?;
    mount::mount_change(
        "/",
        MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC,
    )
    .with_path("/")
}

/// Keeps runc from moving `RUN` steps to new cgroups, where they would escape the build's limits
/// and survive when the build is killed.
pub(super) fn make_cgroups_read_only() -> Result<(), Error> {
    let table = "/proc/thread-self/mounts";
    for line in String::from_utf8_lossy(&fs::read(table).with_path(table)?).lines() {
        if let [_, path, "cgroup" | "cgroup2", ..] = line.split(' ').collect::<Vec<_>>()[..]
            && path.starts_with("/sys/fs/cgroup")
        {
            let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
            mount::mount_remount(path, flags | MountFlags::BIND | MountFlags::RDONLY, "")
                .with_path(path)?;
        }
    }
    Ok(())
}

pub(super) fn tmpfs(path: &Path) -> Result<(), Error> {
    fs::create_dir_all(path).with_path(path)?;
    mount::mount("tmpfs", path, "tmpfs", MountFlags::NODEV, c"mode=0700").with_path(path)
}

/// Makes `fsync` in a directory return at once, by covering it with a volatile overlay of itself.
pub(super) struct NoSync(PathBuf);

impl NoSync {
    /// `scratch` is a new path on the same file system. Requires Linux 5.10.
    pub(super) fn mount(directory: &Path, scratch: &Path) -> std::io::Result<Self> {
        let (lower, work) = (scratch.join("lower"), scratch.join("work"));
        let paths = [&lower, directory, &work];
        paths.iter().try_for_each(fs::create_dir_all)?;
        let [lower, upper, work] = paths.map(Path::display);
        let options =
            format!("lowerdir={lower},upperdir={upper},workdir={work},index=off,volatile");
        mount::mount(
            "overlay",
            directory,
            "overlay",
            MountFlags::NODEV,
            &*CString::new(options)?,
        )?;
        Ok(Self(directory.to_owned()))
    }
}

impl Drop for NoSync {
    fn drop(&mut self) {
        let _ = mount::unmount(&self.0, UnmountFlags::DETACH);
    }
}
