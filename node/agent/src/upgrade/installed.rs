//! Notices a newly installed `fleetd` binary, and checks it before the agent restarts with it.

use std::{
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fleet_model::status::Upgrade;
use tokio::{process::Command, sync::Notify, time::timeout};

use crate::executable::{differs_from_running, uses_replaced_library};

const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The inode and the change time (seconds, nanoseconds) of the binary, and whether a library of the
/// agent was replaced.
type FileVersion = (u64, i64, i64, bool);

/// The state of this node's upgrade.
pub(crate) struct Upgrades {
    exe: PathBuf,
    state: Mutex<UpgradeState>,
    check_requested: Notify,
    /// Asks the agent to execute the installed binary.
    pub(crate) restart: Arc<Notify>,
}

struct UpgradeState {
    /// The file that `installed` describes.
    file_version: Option<FileVersion>,
    /// The version of the installed binary, or why it cannot run. `None` if the agent already runs
    /// that binary with the installed libraries.
    installed: Option<Result<String, String>>,
    /// The progress of replacing the control process and the ingress with the agent's binary.
    processes: Upgrade,
}

impl Upgrades {
    pub(crate) fn new(exe: PathBuf, processes: Upgrade) -> Self {
        let state = UpgradeState {
            file_version: None,
            installed: None,
            processes,
        };
        Self {
            exe,
            state: Mutex::new(state),
            check_requested: Notify::new(),
            restart: Arc::default(),
        }
    }

    /// Returns the state at once. Requests a check if the file has changed or its check failed.
    pub(crate) fn state(&self) -> Upgrade {
        let state = self.lock_state();
        if file_version(&self.exe) != state.file_version {
            self.check_requested.notify_one();
            return Upgrade::InProgress;
        }
        match state.installed.clone() {
            None => state.processes.clone(),
            Some(Ok(version)) => Upgrade::Installed(version),
            Some(Err(reason)) => {
                // The operator may have corrected the settings.
                self.check_requested.notify_one();
                Upgrade::Failed(reason)
            }
        }
    }

    /// Records that the control process and the ingress run the agent's binary.
    pub(crate) fn processes_are_current(&self) {
        let processes = &mut self.lock_state().processes;
        if *processes == Upgrade::InProgress {
            *processes = Upgrade::Complete;
        }
    }

    /// Waits for a restart request. Discards each request at which the installed binary cannot run.
    pub(crate) async fn wait_for_restart_request(&self) {
        loop {
            let is_requested = tokio::select! {
                () = self.check_requested.notified() => false,
                () = self.restart.notified() => true,
            };
            self.check().await;
            if is_requested && !matches!(self.lock_state().installed, Some(Err(_))) {
                return;
            }
        }
    }

    pub(super) async fn check(&self) {
        let file_version = file_version(&self.exe);
        let is_outdated = uses_replaced_library(std::process::id())
            || differs_from_running(self.exe.clone()).await;
        let installed = if is_outdated {
            Some(version_if_usable(&self.exe).await)
        } else {
            None
        };
        let mut state = self.lock_state();
        (state.file_version, state.installed) = (file_version, installed);
    }

    fn lock_state(&self) -> MutexGuard<'_, UpgradeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn file_version(path: &Path) -> Option<FileVersion> {
    let file = path.metadata().ok()?;
    let libraries = uses_replaced_library(std::process::id());
    Some((file.ino(), file.ctime(), file.ctime_nsec(), libraries))
}

/// Runs `fleetd check` with the arguments of the agent. Without this, a truncated file or a setting
/// that the binary does not know would make the agent exit after the upgrade.
async fn version_if_usable(exe: &Path) -> Result<String, String> {
    let mut command = Command::new(exe);
    command.args(std::env::args_os().skip(1)).arg("check");
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let problem = match timeout(CHECK_TIMEOUT, output).await {
        Ok(Ok(output)) if output.status.success() => {
            let text = String::from_utf8_lossy(&output.stdout);
            let version = text.trim().strip_prefix("fleetd ");
            match version.and_then(|rest| rest.rsplit_once(": ")) {
                Some((version, _)) => return Ok(version.to_owned()),
                None => "it is not fleetd".to_owned(),
            }
        }
        Ok(Ok(output)) => {
            let text = String::from_utf8_lossy(&output.stderr);
            let lines: Vec<_> = text.lines().take(1).map(str::to_owned).collect();
            crate::last_error::find(&lines).unwrap_or_else(|| output.status.to_string())
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "`fleetd check` timed out".to_owned(),
    };
    Err(format!("{} cannot run: {problem}", exe.display()))
}
