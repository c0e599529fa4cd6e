//! `fleetd stop`: stops every process of a node. Stopping only the agent leaves the others running,
//! because their parent is the supervisor.

use std::{path::Path, time::Duration};

use anyhow::Context as _;
use fleet_local::config::Paths;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use super::lock::Lock;

/// The time that frontends and the ingress get to finish their requests.
const GRACE: Duration = Duration::from_secs(35);

/// Short, because the agent has no work to finish.
const AGENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for the supervisor to exit after all of its processes have exited, or after SIGKILL.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Stops the agent, then all processes of the supervisor, and then the supervisor. The supervisor's
/// processes get `GRACE` instead of their own grace periods. Also works if the agent is not
/// running.
///
/// # Errors
/// If the agent does not exit or a call to the supervisor fails.
pub async fn stop(paths: &Paths) -> anyhow::Result<()> {
    // Stop the agent first, because it would restart the other processes.
    stop_agent(paths).await?;
    match fleet_supervisor::Client::connect(&paths.run_dir()).await {
        Ok(supervisor) => {
            supervisor
                .shutdown_all(GRACE)
                .await
                .context("the supervisor could not stop all processes")?;
            // The supervisor responds before it exits, but it must be gone when this command
            // returns.
            wait_for_supervisor_exit(paths).await?;
            fleet_container::network::cleanup();
            tracing::info!("all processes of this node have stopped");
        }
        Err(fleet_supervisor::Error::Unreachable { .. }) => tracing::info!("nothing was running"),
        Err(error) => return Err(error).context("cannot connect to the supervisor"),
    }
    Ok(())
}

async fn stop_agent(paths: &Paths) -> anyhow::Result<()> {
    let mut signalled = None;
    let on_locked = |pid: u32| {
        if signalled != Some(pid) {
            let raw = i32::try_from(pid).ok().and_then(Pid::from_raw);
            let process = raw.context("the agent's lock file has an invalid pid")?;
            kill_process(process, Signal::TERM).context("cannot send SIGTERM to the agent")?;
            signalled = Some(pid);
        }
        Ok(())
    };
    wait_for_exit(&paths.agent_lock(), AGENT_TIMEOUT, "agent", on_locked).await
}

pub(super) async fn wait_for_supervisor_exit(paths: &Paths) -> anyhow::Result<()> {
    let lock = paths.supervisor_lock();
    wait_for_exit(&lock, SUPERVISOR_TIMEOUT, "supervisor", |_| Ok(())).await
}

/// Waits until the process `name` has exited, which frees its lock file `lock`. Calls `on_locked`
/// with the pid of the lock's owner at each poll.
async fn wait_for_exit(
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
