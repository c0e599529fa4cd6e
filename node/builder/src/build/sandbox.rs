//! The user and network namespaces of a build.
//!
//! All of buildah runs in them, not only the `RUN` steps. So it sees the same file owners as a step,
//! and `ADD` reaches the same addresses.

use std::fs::{self, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use fleet_container::{IDS_PER_CONTAINER, network};
use rustix::mount::mount_bind;

use super::inputs::Inputs;
use super::mounts;
use crate::error::{Error, WithPath as _};
use crate::{Job, cache};

/// Empty on the host. Each build mounts its directories here, because its root user cannot enter
/// the data directory.
const DIRECTORY: &str = "/run/fleet-build";

pub(super) struct Sandbox {
    /// Keeps the namespaces alive until its standard input is closed.
    holder: Child,
    /// The host's id for the build's root.
    owner: u32,
}

impl Sandbox {
    pub(super) fn create(owner: u32) -> Result<Self, Error> {
        let holder = Command::new("unshare")
            .args(["--user", "--net", "sh", "-c", "echo; read line"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_path("unshare")?;
        let mut sandbox = Self { holder, owner };
        sandbox.map_ids().map_err(Error::Namespaces)?;
        Ok(sandbox)
    }

    fn map_ids(&mut self) -> io::Result<()> {
        if let Some(mut output) = self.holder.stdout.take()
            && output.read(&mut [0])? == 0
        {
            return Err(io::Error::other("unshare failed"));
        }
        let map = format!("0 {} {IDS_PER_CONTAINER}", self.owner);
        ["uid_map", "gid_map"]
            .iter()
            .try_for_each(|file| fs::write(format!("/proc/{}/{file}", self.holder.id()), &map))
    }

    /// Returns `job` with paths that the build's root can use.
    pub(super) fn mount(&self, job: &Job) -> Result<Job, Error> {
        let root = Path::new(DIRECTORY);
        mounts::tmpfs(root)?;
        let mut inside = job.clone();
        for (name, path) in [("cache", &mut inside.cache), ("output", &mut inside.output)] {
            let target = root.join(name);
            fs::create_dir(&target).with_path(&target)?;
            mount_bind(&*path, &target).with_path(&*path)?;
            self.own(&target)?;
            *path = target;
        }
        self.own(root)?;
        Ok(inside)
    }

    /// Makes the build's root the owner of `path`.
    pub(super) fn own(&self, path: &Path) -> Result<(), Error> {
        lchown(path, Some(self.owner), Some(self.owner)).with_path(path)
    }

    pub(super) fn own_tree(&self, path: &Path) -> Result<(), Error> {
        let metadata = path.symlink_metadata().with_path(path)?;
        self.own(path)?;
        if metadata.is_dir() {
            for entry in cache::list(path).with_path(path)? {
                self.own_tree(&entry)?;
            }
        } else if metadata.permissions().mode() & 0o6000 != 0 {
            // A change of the owner clears the set-user-id and set-group-id bits.
            fs::set_permissions(path, metadata.permissions()).with_path(path)?;
        }
        Ok(())
    }

    /// Connects the build's network like that of a container. From then on, this process has the
    /// name resolution of a container too, because buildah copies it into the steps.
    pub(super) fn connect(&self, inputs: &Inputs) -> Result<(), Error> {
        let address = network::attach(&inputs.spec.confinement.network, self.holder.id())?;
        for (name, text) in [
            ("resolv.conf", network::resolv_conf(false)),
            ("hosts", network::hosts("build", Some(address), &[])),
        ] {
            inputs.add_file(name, &text)?;
            let (source, target) = (inputs.directory.join(name), Path::new("/etc").join(name));
            fs::set_permissions(&source, Permissions::from_mode(0o644)).with_path(&source)?;
            if target.exists() {
                mount_bind(&source, &target).with_path(&target)?;
            }
        }
        Ok(())
    }

    /// Returns a command that runs its arguments as the build's root.
    pub(super) fn command(&self, uses_node_network: bool) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.holder.id()));
        command.arg("--user");
        command.args((!uses_node_network).then_some("--net"));
        // Killing the first process of a PID namespace kills all others in it.
        command.args(["unshare", "--pid", "--kill-child", "--mount-proc"]);
        command.current_dir(DIRECTORY);
        command.envs([("HOME", DIRECTORY), ("XDG_RUNTIME_DIR", DIRECTORY)]);
        command
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // This closes the standard input first.
        let _ = self.holder.wait();
    }
}
