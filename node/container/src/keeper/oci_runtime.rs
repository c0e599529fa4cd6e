//! Calls runc or crun.

use std::{
    env, fs,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use rustix::process::Pid;
use serde_json::Value;

use super::{
    Console,
    cgroups::CGROUPS,
    mounts::{BUNDLE, Bundle},
};
use crate::{Error, error::Context as _, spec::node_path};

/// The container id. It need not be unique, because each keeper has its own state directory.
pub(super) const ID: &str = "fleet-container";
const LOG: &str = "runtime.log";
const PID_FILE: &str = "pid";

pub(crate) struct OciRuntime {
    program: PathBuf,
    /// The option that makes the runtime leave the container in the caller's cgroup.
    inherit_cgroup: &'static str,
}

pub(super) fn find_program(name: &str) -> Option<PathBuf> {
    env::split_paths(&node_path())
        .map(|directory| directory.join(name))
        .find(|path| path.is_absolute() && path.is_file())
}

impl OciRuntime {
    pub(crate) fn find() -> Result<Self, Error> {
        let has = |file| Path::new(CGROUPS).join(file).exists();
        let unified = has("cgroup.controllers");
        if !unified && !has("unified/cgroup.controllers") {
            return Err(Error::Unsupported(format!(
                "containers need cgroup v2, mounted at {CGROUPS} or {CGROUPS}/unified"
            )));
        }
        let find = |name, inherit_cgroup| {
            find_program(name).map(|program| Self {
                program,
                inherit_cgroup,
            })
        };
        find("runc", "--rootless=true")
            // crun refuses hybrid cgroups.
            .or_else(|| find("crun", "--cgroup-manager=disabled").filter(|_| unified))
            .ok_or_else(|| {
                Error::Unsupported("runc is not installed: apt-get install runc catatonit".into())
            })
    }

    /// Returns the name and version of the runtime, such as `runc 1.1.5`.
    pub(crate) fn version(&self) -> Result<String, Error> {
        let output = Command::new(&self.program).arg("--version").output();
        let output = output.context(format!("run {}", self.program.display()))?;
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text
            .lines()
            .next()
            .unwrap_or_default()
            .replace(" version", ""))
    }

    /// Creates the container and returns its PID 1, which is a child of the keeper. Without a
    /// console, it shares the keeper's standard streams.
    pub(super) fn create(
        &self,
        bundle: &Bundle,
        mut config: Value,
        console: Option<Console>,
    ) -> Result<Pid, Error> {
        let mut command = self.command("create", Some(LOG));
        if let Some(console) = console {
            console.configure(&mut config["process"], &mut command);
        }
        fs::write(bundle.path("config.json"), config.to_string()).context("write config.json")?;
        self.run(bundle, command.args(["--pid-file", PID_FILE]))?;
        read_pid(bundle)
    }

    pub(super) fn start(&self, bundle: &Bundle) -> Result<(), Error> {
        self.run(bundle, &mut self.command("start", Some(LOG)))
    }

    /// Starts another process in the container. It is a child of the keeper in a new session.
    pub(super) fn exec(
        &self,
        bundle: &Bundle,
        process: &Value,
        output: OwnedFd,
    ) -> Result<Pid, Error> {
        let file = bundle.path("process.json");
        fs::write(&file, process.to_string()).context("write process.json")?;
        let errors = output.try_clone().context("duplicate a descriptor")?;
        let mut command = self.command("exec", Some(LOG));
        command.args(["--detach", "--pid-file", PID_FILE, "--process"]);
        command.arg(file).stdin(Stdio::null());
        self.run(bundle, command.stdout(output).stderr(errors))?;
        read_pid(bundle)
    }

    /// Returns a command for the runtime. Its errors go to the file `log` in the bundle, or else to
    /// standard error.
    pub(super) fn command(&self, subcommand: &str, log: Option<&str>) -> Command {
        let bundle = Path::new(BUNDLE);
        let mut command = Command::new(&self.program);
        command.env_clear().current_dir(bundle);
        command
            .args([self.inherit_cgroup, "--root"])
            .arg(bundle.join("state"));
        if let Some(log) = log {
            command
                .args(["--log-format=json", "--log"])
                .arg(bundle.join(log));
        }
        command.arg(subcommand);
        command
    }

    fn run(&self, bundle: &Bundle, command: &mut Command) -> Result<(), Error> {
        let log = bundle.path(LOG);
        fs::write(&log, "").context("clear the OCI runtime's log")?;
        let program = self.program.display();
        let status = command.arg(ID).status().context(format!("run {program}"))?;
        if status.success() {
            return Ok(());
        }
        let message = last_error(&log).unwrap_or_else(|| format!("{program} failed ({status})"));
        Err(Error::Runtime(message))
    }
}

fn last_error(log: &Path) -> Option<String> {
    let log = fs::read_to_string(log).ok()?;
    let mut entries = log
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let error = entries.rfind(|entry| entry["level"] == "error")?;
    Some(error["msg"].as_str()?.trim().to_owned())
}

fn read_pid(bundle: &Bundle) -> Result<Pid, Error> {
    let text = fs::read_to_string(bundle.path(PID_FILE)).context("read the pid file")?;
    let pid = text.trim().parse().ok().and_then(Pid::from_raw);
    pid.ok_or_else(|| Error::Runtime(format!("the OCI runtime reported the pid {text:?}")))
}
