//! Enters a running container for `fleet exec`.
//!
//! This module reads the keeper's OCI bundle instead of sending it a request. It therefore works
//! with keepers of earlier versions, and never delays a health check.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    os::fd::{AsFd as _, AsRawFd as _},
    path::Path,
};

use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::{self, DumpableBehavior, Gid, Pid, PidfdFlags, Uid},
    thread::{self, CapabilitySet, CapabilitySets, ThreadNameSpaceType as Namespaces},
};
use serde::Deserialize;
use serde_json::Value;

use super::{
    Console, binds,
    mounts::{BUNDLE, ROOTFS},
    oci_runtime::{ID, OciRuntime},
    program,
    rootfs::Rootfs,
};
use crate::{Error, Spec, error::Context as _, exec};

/// A container, seen from the mount namespace of its keeper.
pub struct RunningContainer {
    runtime: OciRuntime,
    /// `process` of `config.json`.
    process: Value,
    /// The paths in the container that are mounted from the node.
    binds: Vec<String>,
    has_user_namespace: bool,
    /// The variables of its program.
    pub env: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct User {
    uid: u32,
    gid: u32,
    additional_gids: Vec<u32>,
}

impl RunningContainer {
    /// Moves the calling process, which must have one thread, to the mount namespace of the keeper
    /// with this [directory](Spec::directory).
    pub fn open(directory: &Path) -> Result<Self, Error> {
        let keeper = exec::wait_for_keeper(directory)
            .map_err(|_| Error::Runtime("the container is not running".into()))?;
        let config = join(keeper, Namespaces::MOUNT)
            .and_then(|()| std::env::set_current_dir(BUNDLE))
            .and_then(|()| Ok(serde_json::from_slice::<Value>(&fs::read("config.json")?)?));
        let mut config = config.context("read the container's configuration")?;
        let process = config["process"].take();
        let mounts = config["mounts"].as_array().into_iter().flatten();
        let binds = mounts.filter_map(|mount| {
            let is_bind = Path::new(mount["source"].as_str()?).starts_with(binds::directory());
            is_bind.then_some(mount["destination"].as_str()?.to_owned())
        });
        let env = strings(&process["env"]).filter_map(|variable| variable.split_once('='));
        Ok(Self {
            runtime: OciRuntime::find()?,
            binds: binds.collect(),
            has_user_namespace: config["linux"]["uidMappings"].is_array(),
            env: env
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            process,
        })
    }

    /// Starts a command in the caller's cgroup, with `console` or else the caller's standard
    /// streams. It becomes a child of the nearest subreaper.
    pub fn exec(
        mut self,
        argv: &[String],
        console: Option<&Console>,
        pid_file: &Path,
    ) -> Result<(), Error> {
        self.check_program(argv)?;
        let env = self.env.iter();
        self.process["env"] = env.map(|(name, value)| format!("{name}={value}")).collect();
        self.process["args"] = argv.into();
        self.process["terminal"] = false.into();
        let mut command = self.runtime.command("exec", None);
        if let Some(console) = console {
            console.configure(&mut self.process, &mut command);
        }
        // Keep the file in memory, because the variables include secrets.
        let file = memfd_create("process.json", MemfdFlags::CLOEXEC);
        let mut file = File::from(file.context("create process.json")?);
        file.write_all(self.process.to_string().as_bytes())
            .context("write process.json")?;
        let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        command.args(["--detach", "--process", &path, "--pid-file"]);
        let status = command.arg(pid_file).arg(ID).status();
        match status.context("run the OCI runtime")? {
            status if status.success() => Ok(()),
            status => Err(Error::Runtime(format!("the OCI runtime failed ({status})"))),
        }
    }

    /// Gives the calling process the files, network, user and capabilities of the container's
    /// program. It stays outside the pid namespace, so the container cannot see or trace it, or
    /// open `fleetd` through `/proc`. The caller must not execute a program or load a library
    /// afterwards, because the container controls those files.
    pub fn enter(&self) -> Result<(), Error> {
        let mut state = self.runtime.command("state", None);
        let state = state.arg(ID).output().context("run the OCI runtime")?;
        let state: Value = serde_json::from_slice(&state.stdout).unwrap_or_default();
        let pid = i32::deserialize(&state["pid"]).ok().and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| Error::Runtime("the container is not running".into()))?;
        let mut namespaces = Namespaces::MOUNT;
        namespaces.set(Namespaces::USER, self.has_user_namespace);
        // Join the network namespace first: it may be the node's, which cannot be joined from
        // inside the user namespace.
        join(pid, Namespaces::NETWORK)
            .and_then(|()| join(pid, namespaces))
            .and_then(|()| self.become_user())
            .and_then(|()| std::env::set_current_dir(self.working_dir()))
            .context("enter the container")
    }

    fn become_user(&self) -> io::Result<()> {
        let user = User::deserialize(&self.process["user"])?;
        let groups: Vec<_> = user
            .additional_gids
            .into_iter()
            .map(Gid::from_raw)
            .collect();
        thread::set_thread_groups(&groups)?;
        thread::set_thread_gid(Gid::from_raw(user.gid))?;
        thread::set_thread_uid(Uid::from_raw(user.uid))?;
        let capabilities: CapabilitySet = strings(&self.process["capabilities"]["effective"])
            .filter(|_| user.uid == 0)
            .filter_map(|name| CapabilitySet::from_name(name.strip_prefix("CAP_")?))
            .collect();
        let sets = CapabilitySets {
            effective: capabilities,
            permitted: capabilities,
            inheritable: CapabilitySet::empty(),
        };
        thread::set_capabilities(None, sets)?;
        Ok(process::set_dumpable_behavior(
            DumpableBehavior::NotDumpable,
        )?)
    }

    fn check_program(&self, argv: &[String]) -> Result<(), Error> {
        let spec = Spec {
            argv: argv.into(),
            env: self.env.clone(),
            working_dir: self.working_dir().into(),
            ..Spec::default()
        };
        let rootfs = Rootfs::open(ROOTFS.as_ref()).context("open the image")?;
        let binds = self.binds.iter().map(String::as_str);
        match (program::check(&spec, &rootfs, binds), argv) {
            (Err(Error::NotFound(_)), [name, ..]) => Err(Error::NotFound(format!(
                "command {name:?} not found in the container"
            ))),
            (result, _) => result,
        }
    }

    fn working_dir(&self) -> &str {
        self.process["cwd"].as_str().unwrap_or("/")
    }
}

fn join(pid: Pid, namespaces: Namespaces) -> io::Result<()> {
    let pidfd = process::pidfd_open(pid, PidfdFlags::empty())?;
    Ok(thread::move_into_thread_name_spaces(
        pidfd.as_fd(),
        namespaces,
    )?)
}

fn strings(array: &Value) -> impl Iterator<Item = &str> {
    array
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}
