//! Replaces the supervisor (`fleetd hold`) if it runs a different build of `fleetd` than the agent,
//! or with libraries that were updated since.

use std::{io::ErrorKind, os::fd::OwnedFd, path::Path};

use anyhow::{Context as _, ensure};
use fleet_local::config::Paths;
use fleet_supervisor::ProcessInfo;
use rustix::process::{
    Pid, PidfdFlags, PidfdGetfdFlags, Signal, pidfd_getfd, pidfd_open, pidfd_send_signal,
};

use crate::{executable::is_outdated, exit, proxy::Proxy};

/// Replaces an outdated supervisor. Must be called before anything else uses the
/// supervisor.
///
/// The supervisor gets SIGKILL, because SIGTERM would make it stop the frontends. The new
/// supervisor adopts (takes over) the running processes from their records on disk, as it would
/// after a crash, which works with every version.
pub(crate) async fn replace_supervisor(
    supervisor: &fleet_supervisor::Client,
    paths: &Paths,
) -> anyhow::Result<()> {
    let old = supervisor.ping().await?;
    if !is_outdated(Some(old.pid)).await {
        return Ok(());
    }
    let process = open_process(old.pid)?;
    check_adoption(
        &old.capabilities,
        &supervisor.list().await?,
        &paths.run_dir(),
    )?;
    tracing::info!(
        version = old.version,
        "the supervisor runs another build or old libraries: replacing it"
    );
    pidfd_send_signal(&process, Signal::KILL)?;
    exit::wait_for_supervisor_exit(paths).await?;
    // The client starts a supervisor if none responds.
    supervisor.ping().await?;
    Ok(())
}

/// Fails if a new supervisor could not adopt all processes, exit statuses and sockets.
fn check_adoption(
    capabilities: &fleet_supervisor::Capabilities,
    processes: &[ProcessInfo],
    run_dir: &Path,
) -> anyhow::Result<()> {
    // On a full disk, the supervisor's records of its processes may be out of date.
    ensure!(
        rustix::fs::statvfs(run_dir)?.f_bavail > 0,
        "the disk is full"
    );
    for process in processes.iter().filter(|process| process.is_alive()) {
        let id = process.id.as_str();
        // Only "steps", which build apps or run one-off commands such as hooks, have a dot in their
        // id. Their exit status is their result, so it must not be lost.
        ensure!(
            capabilities.exit_status_after_adoption || !id.contains('.'),
            "step {id} is running, and this kernel would lose its exit status"
        );
        // A replaced ingress or gateway exits with its last connection, possibly since the listing.
        let result = check_process(process, run_dir);
        if result.is_err() && !process.pid.is_some_and(has_exited) {
            return result;
        }
    }
    Ok(())
}

fn check_process(process: &ProcessInfo, run_dir: &Path) -> anyhow::Result<()> {
    let id = process.id.as_str();
    ensure!(
        run_dir.join("processes").join(id).exists(),
        "process {id} has no record and would be killed"
    );
    if let Some(pid) = process.pid.filter(|_| Proxy::is_any(process)) {
        // Tests whether the kernel allows copying a descriptor from the ingress, as the new
        // supervisor must do with the listening sockets.
        pidfd_getfd(open_process(pid)?, 0, PidfdGetfdFlags::empty())
            .with_context(|| format!("the sockets of {id} cannot be taken over (pidfd_getfd)"))?;
    }
    Ok(())
}

/// An exiting process loses this link before it closes its descriptors.
fn has_exited(pid: u32) -> bool {
    let link = std::fs::read_link(format!("/proc/{pid}/exe"));
    link.is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

fn open_process(pid: u32) -> anyhow::Result<OwnedFd> {
    let pid = Pid::from_raw(pid.try_into()?).context("invalid pid")?;
    Ok(pidfd_open(pid, PidfdFlags::empty())?)
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use fleet_supervisor::{Capabilities, Phase, ProcessId};
    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    #[test]
    fn a_process_that_exits_after_the_listing_does_not_prevent_the_upgrade() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let listing = [ProcessInfo {
            id: ProcessId::parse("gateway-1").unwrap(),
            phase: Phase::Stopping,
            ready: true,
            pid: Some(child.id()),
            starts: 1,
            started_at: None,
            exit: None,
            spec_hash: Vec::new(),
            user: None,
            adopted: false,
            claims: Vec::new(),
        }];
        let dir = tempfile::tempdir().unwrap();
        let check = || check_adoption(&Capabilities::default(), &listing, dir.path());
        assert!(check().unwrap_err().to_string().contains("has no record"));

        std::fs::create_dir_all(dir.path().join("processes/gateway-1")).unwrap();
        drop(child.stdin.take());
        let without_reaping = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(Pid::from_child(&child)), without_reaping).unwrap();
        check().unwrap();
        child.wait().unwrap();
        check().unwrap();
    }
}
