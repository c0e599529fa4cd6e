//! Waits until the agent or the supervisor has exited.

use std::{path::Path, time::Duration};

use fleet_local::config::Paths;
use tokio::time::{Instant, sleep};

use super::lock::Lock;

/// The time for the supervisor to exit after all of its processes have exited, or after SIGKILL.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn wait_for_supervisor_exit(paths: &Paths) -> anyhow::Result<()> {
    let lock = paths.supervisor_lock();
    wait_for_exit(&lock, SUPERVISOR_TIMEOUT, "supervisor", |_| Ok(())).await
}

/// Waits until the process `name` has exited, which frees its lock file `lock`. Calls `on_locked`
/// with the pid of the lock's owner at each poll.
pub(super) async fn wait_for_exit(
    lock: &Path,
    timeout: Duration,
    name: &str,
    mut on_locked: impl FnMut(u32) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + timeout;
    while let Some(pid) = Lock::owner(lock)? {
        anyhow::ensure!(
            Instant::now() < deadline,
            "the {name} (pid {pid}) does not exit"
        );
        on_locked(pid)?;
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
