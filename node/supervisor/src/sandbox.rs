//! Builds the sandbox of a new process in its parent, before clone(2), so that the child only has
//! to activate it.

mod landlock;
mod seccomp;

use std::os::fd::OwnedFd;

use seccompiler::BpfProgram;

pub use self::seccomp::deny_exec_and_library_loading;
use super::spec::Sandbox;

/// A Landlock ruleset and seccomp filters, ready to apply.
#[derive(Default)]
pub(super) struct PreparedSandbox {
    pub(super) no_new_privs: bool,
    pub(super) ruleset: Option<OwnedFd>,
    pub(super) filters: Vec<BpfProgram>,
}

/// The process is not started if its sandbox cannot be built.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("landlock rules could not be built: {0}")]
    Landlock(#[from] ::landlock::RulesetError),
    #[error("seccomp filter could not be built: {0}")]
    Seccomp(#[from] seccompiler::BackendError),
}

/// Builds the parts of `sandbox` that the kernel supports. `fifos` are the outputs of the process,
/// which programs often reopen as `/dev/stderr`. With `scope_signals`, the process can signal only
/// itself and its descendants.
pub(super) fn build(
    sandbox: &Sandbox,
    fifos: &[&std::path::Path],
    scope_signals: bool,
) -> Result<PreparedSandbox, Error> {
    let mut prepared = PreparedSandbox {
        no_new_privs: sandbox.no_new_privs || sandbox.seccomp || sandbox.landlock.is_some(),
        ..PreparedSandbox::default()
    };
    if let Some(rules) = &sandbox.landlock {
        prepared.ruleset = landlock::ruleset(rules, fifos, scope_signals)?;
    }
    if sandbox.seccomp && super::sys::has_seccomp() {
        prepared.filters = seccomp::filters()?;
    }
    Ok(prepared)
}
