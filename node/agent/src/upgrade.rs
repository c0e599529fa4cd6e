//! Finds processes that run another build than the agent, and replaces the holder.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::{
    Pid, PidfdFlags, PidfdGetfdFlags, Signal, pidfd_getfd, pidfd_open, pidfd_send_signal,
};

use super::{halt, tenants::is_ingress};
use fleet_local::config::Paths;

const HOLDER_EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the executable of a process differs from the agent's. Versions are not enough: two builds
/// can have the same one. False if the process has exited or cannot be inspected.
pub(super) async fn runs_other_build(pid: Option<u32>) -> bool {
    let Some(pid) = pid else { return false };
    // These links lead to the running file even after it was replaced on disk.
    let compare = move || same_content("/proc/self/exe", format!("/proc/{pid}/exe"));
    matches!(tokio::task::spawn_blocking(compare).await, Ok(Ok(false)))
}

fn same_content(a: impl AsRef<Path>, b: impl AsRef<Path>) -> io::Result<bool> {
    let (a, mut b) = (File::open(a)?, File::open(b)?);
    let (stat_a, stat_b) = (a.metadata()?, b.metadata()?);
    if (stat_a.dev(), stat_a.ino()) == (stat_b.dev(), stat_b.ino()) {
        return Ok(true);
    }
    if stat_a.len() != stat_b.len() {
        return Ok(false);
    }
    let mut a = BufReader::new(a);
    let mut buffer = vec![0; a.capacity()];
    while let length @ 1.. = a.fill_buf()?.len() {
        b.read_exact(&mut buffer[..length])?;
        if *a.buffer() != buffer[..length] {
            return Ok(false);
        }
        a.consume(length);
    }
    Ok(true)
}

/// Replaces a holder of another build. Must be called before anything else uses the holder.
///
/// The holder is killed, and the next one adopts its processes as after a crash. That works with
/// every version; SIGTERM would stop the frontends.
pub(super) async fn replace_holder(
    holder: &fleet_supervisor::Client,
    paths: &Paths,
) -> anyhow::Result<()> {
    let old = holder.ping().await?;
    if !runs_other_build(Some(old.pid)).await {
        return Ok(());
    }
    let process = open_process(old.pid)?;
    check_adoption(&old.capabilities, &holder.list().await?, &paths.run())?;
    tracing::info!(
        version = old.version,
        "the holder runs another build: replacing it"
    );
    pidfd_send_signal(&process, Signal::KILL)?;
    halt::ended(&paths.holder_lock(), HOLDER_EXIT_TIMEOUT, "holder", |_| {
        Ok(())
    })
    .await?;
    // The client starts a holder when none responds.
    holder.ping().await?;
    Ok(())
}

/// Fails if a new holder would lose something that the running one has.
fn check_adoption(
    capabilities: &fleet_supervisor::Capabilities,
    processes: &[fleet_supervisor::ProcessInfo],
    run_dir: &Path,
) -> anyhow::Result<()> {
    // The holder's records may be out of date then.
    ensure!(
        rustix::fs::statvfs(run_dir)?.f_bavail > 0,
        "the disk is full"
    );
    for process in processes.iter().filter(|process| process.is_alive()) {
        let id = process.id.as_str();
        ensure!(
            run_dir.join("processes").join(id).exists(),
            "process {id} has no record and would be killed"
        );
        // Only build and lifecycle steps have a dot in their id. Their exit status is their result.
        ensure!(
            capabilities.exit_status_after_adoption || !id.contains('.'),
            "step {id} is running, and this kernel would lose its exit status"
        );
        if let Some(pid) = process.pid.filter(|_| is_ingress(process)) {
            pidfd_getfd(open_process(pid)?, 0, PidfdGetfdFlags::empty())
                .context("the sockets of the ingress cannot be taken over (pidfd_getfd)")?;
        }
    }
    Ok(())
}

fn open_process(pid: u32) -> anyhow::Result<OwnedFd> {
    let pid = Pid::from_raw(pid.try_into()?).context("invalid pid")?;
    Ok(pidfd_open(pid, PidfdFlags::empty())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executables_are_compared_to_the_last_byte() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, end: &str| {
            let path = dir.path().join(name);
            std::fs::write(&path, "x".repeat(100_000) + end).unwrap();
            path
        };
        let running = file("running", "a");
        assert!(same_content(&running, &running).unwrap());
        assert!(same_content(&running, file("copy", "a")).unwrap());
        assert!(!same_content(&running, file("changed", "b")).unwrap());
        assert!(!same_content(&running, file("longer", "ab")).unwrap());
    }
}
