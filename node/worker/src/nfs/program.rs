//! Finds and runs the programs of nfs-utils.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use tokio::{process::Command, time::timeout};

/// Without it, both programs wait for minutes if a host or a name server does not respond.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) const EXPORTFS: Program = Program {
    name: "exportfs",
    package: "nfs-kernel-server",
};

pub(super) const MOUNT: Program = Program {
    name: "mount.nfs4",
    package: "nfs-common",
};

pub(super) struct Program {
    name: &'static str,
    /// The Debian package that contains the program.
    package: &'static str,
}

impl Program {
    /// Returns the program's path, or why fleetd cannot use it.
    pub(super) fn find(&self) -> Result<PathBuf, String> {
        let Self { name, package } = self;
        if !rustix::process::geteuid().is_root() {
            return Err("fleetd does not run as root".to_owned());
        }
        let paths = ["/usr/sbin", "/sbin"].map(|directory| Path::new(directory).join(name));
        let found = paths.into_iter().find(|path| path.is_file());
        found.ok_or_else(|| format!("{name} is missing; install {package}"))
    }

    /// Runs the program. Returns its warnings, or why it failed.
    pub(super) async fn run(&self, arguments: &[&OsStr]) -> Result<String, String> {
        let name = self.name;
        let mut command = Command::new(self.find()?);
        command.args(arguments).stdin(Stdio::null());
        let output = timeout(TIMEOUT, command.kill_on_drop(true).output())
            .await
            .map_err(|_| format!("{name} did not end within {} s", TIMEOUT.as_secs()))?
            .map_err(|error| format!("cannot run {name}: {error}"))?;
        let errors = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        match output.status.success() {
            true => Ok(errors),
            false if errors.is_empty() => Err(format!("{name} failed: {}", output.status)),
            false => Err(errors),
        }
    }
}
