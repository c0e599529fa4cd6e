//! Queues the reports that the worker sends in its session, its connection to the leader.

use std::time::Duration;

use fleet_proto::internal::{WorkerReport, worker_report::Report};
use tokio::{sync::mpsc, time::timeout};

/// The session ends if the leader accepts no report for this long. By then the leader considers
/// this node suspect, and gives it no new frontends.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn message(report: Report) -> WorkerReport {
    WorkerReport {
        report: Some(report),
    }
}

/// An error is the reason why the session has failed.
pub(crate) async fn send(queue: &mpsc::Sender<WorkerReport>, report: Report) -> Result<(), String> {
    match timeout(SEND_TIMEOUT, queue.send(message(report))).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err("the connection is closed".to_owned()),
        Err(_) => Err("timed out sending a report".to_owned()),
    }
}
