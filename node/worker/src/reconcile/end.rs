//! How a frontend ended.

use fleet_model::Cause;
use fleet_model::process::{assignment::Assignment, frontend::Exit};
use fleet_supervisor::ProcessExit;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct End {
    /// The frontend was stopped on purpose and does not count as failed.
    pub(crate) requested: bool,
    pub(crate) reason: Cause,
    pub(crate) exit: Option<Exit>,
}

impl End {
    pub(crate) fn failed(reason: impl Into<Cause>, exit: Option<ProcessExit>) -> Self {
        Self {
            requested: false,
            reason: reason.into(),
            exit: exit.map(Exit::from),
        }
    }

    pub(crate) fn stopped(reason: &str, exit: Option<ProcessExit>) -> Self {
        Self {
            requested: true,
            ..Self::failed(reason, exit)
        }
    }

    /// Describes an exit that the control plane did not request. A singleton that the supervisor
    /// stopped because the node lost contact with the leader counts as stopped, not as a failure of
    /// the release.
    pub(crate) fn unrequested(exit: ProcessExit) -> Self {
        Self {
            requested: exit.lease_expired,
            ..Self::failed(exit.cause(), Some(exit))
        }
    }

    /// Describes a frontend that ended when its node went down, and that does not start again.
    pub(crate) fn interrupted() -> Self {
        Self::stopped("ended when its node went down", None)
    }

    pub(crate) fn never_started() -> Self {
        Self::stopped("was never started", None)
    }

    /// Explains the likely cause when a process in the node's network could not bind a port.
    pub(super) fn with_port_hint(mut self, assignment: &Assignment) -> Self {
        let bind_failed = self.exit.as_ref().is_some_and(failed_to_bind);
        if bind_failed && assignment.wants_port && assignment.container_port().is_none() {
            self.reason.detail += " (it could not open its port: make it listen on $PORT)";
        }
        self
    }
}

/// Returns whether the output looks like a `bind` that the sandbox or another process prevented.
fn failed_to_bind(exit: &Exit) -> bool {
    let output = exit.output.join("\n").to_ascii_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| output.contains(word));
    has(&["address already in use", "eaddrinuse"])
        || has(&["permission denied", "eacces"]) && has(&["bind", "listen ", "listen:"])
}
