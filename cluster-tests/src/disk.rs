//! An ext4 file system on a loop device, on which a test can simulate a full disk or a power cut.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::programs::run;
use crate::wait;

/// Calls `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH` on a directory. It is Python
/// because an ioctl needs unsafe code in Rust.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', 2))";

/// A mounted file system. Dropping it unmounts it and deletes its content.
#[derive(Debug)]
pub struct Disk {
    device: PathBuf,
    mount_point: PathBuf,
    _image: TempDir,
}

impl Disk {
    /// Mounts a new file system of `size`, such as `2G`, at `mount_point`.
    pub fn mount_new(mount_point: &Path, size: &str) -> Result<Disk> {
        let directory = tempfile::tempdir()?;
        let image = directory.path().join("ext4");
        run(Command::new("mkfs.ext4")
            .args(["-q", "-m0"])
            .arg(&image)
            .arg(size))?;
        std::fs::create_dir_all(mount_point)?;
        let device = run(Command::new("losetup")
            .args(["--find", "--show"])
            .arg(&image))?;
        let disk = Disk {
            device: device.trim_end().into(),
            mount_point: mount_point.to_owned(),
            _image: directory,
        };
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&self) -> Result<()> {
        let mut mount = Command::new("mount");
        run(mount.arg(&self.device).arg(&self.mount_point)).map(drop)
    }

    /// Discards everything that was not synced. All further I/O fails until [`Disk::remount`].
    pub fn cut_power(&self) -> Result<()> {
        // The ioctl acts on whichever file system contains the directory.
        ensure!(
            self.mount_point.metadata()?.dev() == self.device.metadata()?.rdev(),
            "{} is not mounted",
            self.device.display()
        );
        std::fs::write(self.unsynced_file(), "not synced")?;
        let mut python = Command::new("/usr/bin/python3");
        run(python.args(["-I", "-c", SHUT_DOWN]).arg(&self.mount_point)).map(drop)
    }

    /// Mounts the file system again, which replays its journal, and verifies that the power cut has
    /// lost data. The processes that used the file system must have been killed.
    pub async fn remount(&self) -> Result<()> {
        wait::until("the disk to be unused", async || {
            run(Command::new("umount")
                .arg("--recursive")
                .arg(&self.mount_point))
        })
        .await?;
        self.mount()?;
        let unsynced_data = std::fs::read(self.unsynced_file()).unwrap_or_default();
        ensure!(
            unsynced_data.is_empty(),
            "unsynced data survived the power cut"
        );
        // This fails if another mount namespace has kept the old instance of the file system.
        Ok(std::fs::write(self.unsynced_file(), "")?)
    }

    fn unsynced_file(&self) -> PathBuf {
        self.mount_point.join("unsynced")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // The kernel defers the unmount and the detach until no process uses the file system.
        drop(run(Command::new("umount")
            .arg("--lazy")
            .arg(&self.mount_point)));
        drop(run(Command::new("losetup")
            .arg("--detach")
            .arg(&self.device)));
    }
}
