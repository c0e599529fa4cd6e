//! Runs one container: root file system, OCI runtime and network.
//!
//! The worker describes a container in a [`Spec`], and the supervisor starts `fleetd keep` with it.
//! That process, the keeper, lives as long as the container. See `docs/reference/containers.md`.

mod error;
pub mod exec;
pub mod gpu;
mod keeper;
pub mod network;
mod probe;
pub mod proxy;
mod signal;
pub mod sockets;
mod spec;

use std::{
    env,
    io::{self, Write as _},
    os::unix::process::ExitStatusExt as _,
    process::{ExitCode, ExitStatus},
};

use fleet_supervisor::container as sys;

use self::error::Context as _;
pub use self::{
    error::Error,
    keeper::{Console, RunningContainer, check_script, record_status, recorded_status, security},
    probe::probe,
    signal::parse_signal,
    spec::{Bind, BindKind, Fill, IDS_PER_CONTAINER, Network, Port, Ports, Spec},
};

/// The subcommand of `fleetd` that runs a keeper. Further arguments only label the process.
pub const KEEPER_SUBCOMMAND: &str = "keep";

/// Runs the subcommand in the program's arguments, if it belongs to this crate. The process must
/// still be single-threaded.
#[must_use]
pub fn dispatch() -> Option<ExitCode> {
    let mut args = env::args_os().skip(1);
    let result = match args.next()?.to_str()? {
        KEEPER_SUBCOMMAND => Spec::from_environment().and_then(|spec| keeper::run(&spec)),
        exec::SUBCOMMAND => exec::main(args),
        probe::SUBCOMMAND => Spec::from_environment().and_then(|spec| keeper::dry_run(&spec)),
        _ => return None,
    };
    Some(result.map_or_else(
        |error| {
            log(&error);
            ExitCode::from(error.exit_code())
        },
        exit_like,
    ))
}

/// Exits with the same code or signal as `status`, so that the supervisor reports that status.
#[must_use]
pub fn exit_like(status: ExitStatus) -> ExitCode {
    if let Some(signal) = status.signal() {
        sys::die_of(signal);
    }
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.map_or(ExitCode::FAILURE, ExitCode::from)
}

fn event_loop() -> Result<tokio::runtime::Runtime, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.context("start the event loop")
}

/// Distinguishes the keeper's lines from the app's.
const LOG_PREFIX: &str = "fleet: ";

/// Adds a line to the frontend's log.
fn log(message: impl std::fmt::Display) {
    let _ = io::stderr().write_all(format!("{LOG_PREFIX}{message}\n").as_bytes());
}
