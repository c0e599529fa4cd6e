//! `fleetd`: the one binary that runs the five processes of a node, and their helpers. The agent
//! starts and manages the other four.

mod entry;

use std::process::ExitCode;

use anyhow::Context as _;
use clap::{CommandFactory as _, FromArgMatches as _};
use fleet_local::config::{Cli, Process, Settings};
use fleet_local::{telemetry, version};
use fleet_worker::BUILD_IMAGE;

/// `./dev` sets the variable to the version and the commit.
const VERSION: &str = match option_env!("FLEET_BUILD_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

fn main() -> ExitCode {
    // Run these internal subcommands before anything starts a thread, because they fork or enter
    // namespaces. None of them reads the node's settings.
    if let Some(status) = fleet_container::dispatch().or_else(fleet_worker::exec::process::dispatch)
    {
        return status;
    }
    match &std::env::args_os().collect::<Vec<_>>()[..] {
        [_, command, job] if command == BUILD_IMAGE => fleet_builder::run(job.as_ref()),
        [_, command, dir] if command == fleet_supervisor::LOG_WRITER => logged(|| {
            fleet_supervisor::run_log_writer(dir.as_ref()).context("the log writer failed")
        }),
        [_, command] if command == fleet_control::offsite::verify::COMMAND => {
            logged(entry::verify_backup)
        }
        [_, command, file] if command == entry::CHECK_CONTAINERS => {
            logged(|| entry::check_containers(file.into()))
        }
        _ => {
            version::set(VERSION);
            let matches = Cli::command().version(VERSION).get_matches();
            let run = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
            logged(|| dispatch(run))
        }
    }
}

/// Sets up logging, runs `work` and logs its error.
fn logged(work: impl FnOnce() -> anyhow::Result<()>) -> ExitCode {
    telemetry::init();
    match work() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(run: Cli) -> anyhow::Result<()> {
    let settings = Settings::load(&run.flags).context("invalid settings")?;
    match run.process {
        // `fleetd hold` is the supervisor. It gets no tokio runtime, because it must stay
        // single-threaded to call clone(2) safely.
        Some(Process::Hold) => Ok(fleet_supervisor::run(&settings.data_dir)?),
        Some(Process::Control) => entry::control(settings),
        Some(Process::Ingress) => entry::ingress(settings),
        Some(Process::Gateway) => entry::gateway(settings),
        Some(Process::Stop { all }) => entry::stop(&settings, all),
        Some(Process::Upgrade) => entry::upgrade(),
        Some(Process::Check) => entry::check(settings),
        Some(Process::Moved) => fleet_agent::accept_moved_data_dir(&settings),
        None => entry::agent(settings),
    }
}
