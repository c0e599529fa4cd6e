//! Lists the processes of the supervisor.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use fleet_supervisor::{Phase, ProcessInfo};

/// How long [`list`] waits. It exceeds the 5 s for which the supervisor waits for the exit status
/// of a process that an earlier supervisor started.
const CLEARING_TIMEOUT: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(50);

/// While the supervisor kills the remaining descendants of an exited process (`Phase::Clearing`),
/// that process has neither a pid nor an exit. Reporting it then would lose its exit status, so
/// this function waits for a limited time.
pub(super) async fn list(
    supervisor: &fleet_supervisor::Client,
) -> Result<Vec<ProcessInfo>, fleet_supervisor::Error> {
    let deadline = Instant::now() + CLEARING_TIMEOUT;
    loop {
        let list = supervisor.list().await?;
        let clearing = list.iter().any(|process| process.phase == Phase::Clearing);
        if !clearing || Instant::now() >= deadline {
            return Ok(list);
        }
        sleep(POLL).await;
    }
}
