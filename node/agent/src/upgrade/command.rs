//! `fleetd upgrade`: makes the nodes of this machine run the installed program, that is, the
//! `fleetd` binary that is now on disk.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, bail, ensure};
use fleet_local::config::Paths;
use fleet_proto::internal::{
    AgentUpgradeRequest, AgentUpgradeResponse, agent_upgrade_client::AgentUpgradeClient,
};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use super::format::check_running_node;
use crate::{executable, lock::Lock};

/// The time limit for one node. It must cover the 10 s that the control process gets to stop, and
/// the 30 s that a new ingress gets to become ready.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Makes all processes of a node run the installed program. Returns `false` if the node's agent is
/// not running; the agent then replaces the other processes at its next start.
///
/// # Errors
/// If the program cannot run with the node's settings, or a process was not replaced in time.
pub async fn upgrade(paths: &Paths) -> anyhow::Result<bool> {
    if !has_agent(paths)? {
        return Ok(false);
    }
    check_running_node(paths).await?;
    let deadline = Instant::now() + TIMEOUT;
    let (mut first, mut waiting_for) = (true, "the agent does not respond".to_owned());
    loop {
        let response = timeout_at(deadline, advance(paths, first)).await;
        match response.ok().with_context(|| waiting_for.clone())? {
            Ok(response) if response.complete => return Ok(true),
            Ok(response) => {
                first = false;
                waiting_for = response.problems.join("; ");
            }
            Err(status) if status.code() == Code::FailedPrecondition => {
                bail!("{}", status.message())
            }
            // The agent is restarting.
            Err(_) => waiting_for = "the agent does not respond".to_owned(),
        }
        let seconds = TIMEOUT.as_secs();
        ensure!(
            Instant::now() + POLL_INTERVAL < deadline,
            "its new processes did not run within {seconds} s; fleet node status shows them. \
             {waiting_for}"
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// An agent that restarts releases its lock for a moment, but keeps its pid.
fn has_agent(paths: &Paths) -> anyhow::Result<bool> {
    let lock = paths.agent_lock();
    let program = Lock::last_owner(&lock)
        .and_then(|pid| executable::path_of(&Path::new("/proc").join(pid.to_string())));
    Ok(program == Some(executable::path()?) || Lock::owner(&lock)?.is_some())
}

/// Asks the agent to take the next step of the upgrade. `first` is set until the agent has
/// responded once, and makes the agent repeat steps that failed in an earlier upgrade.
async fn advance(paths: &Paths, first: bool) -> Result<AgentUpgradeResponse, Status> {
    let address = format!("unix://{}", paths.agent_socket().display());
    let client = AgentUpgradeClient::connect(address).await;
    let mut client = client.map_err(|error| Status::unavailable(error.to_string()))?;
    let response = client.advance(AgentUpgradeRequest { first }).await?;
    Ok(response.into_inner())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::fs;

    use super::*;

    #[test]
    fn an_agent_that_restarts_is_not_taken_for_a_stopped_one() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path());
        assert!(!has_agent(&paths).unwrap());
        let lock = paths.agent_lock();
        fs::create_dir_all(lock.parent().unwrap()).unwrap();
        drop(Lock::take(&lock).unwrap());
        assert!(has_agent(&paths).unwrap());
        // After a reboot, another program can have the pid.
        fs::write(&lock, "1").unwrap();
        assert!(!has_agent(&paths).unwrap());
    }
}
