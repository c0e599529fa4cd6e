//! Logging and termination signals. Logs go to standard error, which the supervisor writes to files
//! of bounded size.

use tracing_subscriber::EnvFilter;

/// The default for `FLEETD_LOG`. openraft logs every step of an election at `info`, and
/// `fleet-raft` already logs what an operator needs.
pub(crate) const DEFAULT_FILTER: &str = "info,openraft=warn";

/// Starts logging for one process of the node; filtered by `FLEETD_LOG`.
///
/// Lines are text on a terminal and JSON elsewhere, so that files and journals can be searched
/// by field.
pub fn init() {
    use std::io::IsTerminal as _;
    let filter =
        EnvFilter::try_from_env("FLEETD_LOG").unwrap_or_else(|_| EnvFilter::new(DEFAULT_FILTER));
    let lines = tracing_subscriber::fmt()
        // A failed write would be reported with `eprintln!`, which panics when it fails too.
        .log_internal_errors(false)
        .with_env_filter(filter)
        .with_writer(std::io::stderr);
    // Only the first call in a process has an effect. A test may have set its own subscriber.
    let _ = if std::io::stderr().is_terminal() {
        lines.with_target(false).try_init()
    } else {
        lines.json().flatten_event(true).try_init()
    };
}

/// Resolves when the process receives SIGTERM or SIGINT.
pub async fn terminated() {
    use tokio::signal::unix::{SignalKind, signal};
    let received = async |kind| match signal(kind) {
        Ok(mut signal) => drop(signal.recv().await),
        Err(error) => {
            tracing::error!(%error, "could not listen for signals");
            std::future::pending().await
        }
    };
    tokio::select! {
        () = received(SignalKind::terminate()) => {}
        () = received(SignalKind::interrupt()) => {}
    }
}
