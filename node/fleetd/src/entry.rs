//! Synchronous entry points of the subcommands of `fleetd`.

use std::{io::Write as _, os::unix::process::CommandExt as _, path::PathBuf, process::Command};

use anyhow::Context as _;
use fleet_agent::ExitReason;
use fleet_local::{
    config::{Flags, Node, Paths, Settings},
    version,
};
use tokio::runtime::Builder;

/// Runs the agent: the process that plain `fleetd` starts, and that manages the node.
pub(crate) fn agent(settings: Settings) -> anyhow::Result<()> {
    avoid_oom_killer();
    match with_runtime(fleet_agent::run(settings))? {
        ExitReason::Stopped => Ok(()),
        // The pid stays the same, so this also works without a service manager.
        ExitReason::Upgrade(exe) => {
            let error = Command::new(&exe).args(std::env::args_os().skip(1)).exec();
            Err(error).with_context(|| format!("failed executing {}", exe.display()))
        }
    }
}

/// Runs the control process, which runs Raft and serves the API.
pub(crate) fn control(settings: Settings) -> anyhow::Result<()> {
    avoid_oom_killer();
    with_runtime(fleet_control::run(Node::load(settings)?))
}

/// Does the work of `fleet cluster backup verify`, which cannot decode the state itself.
pub(crate) fn verify_backup() -> anyhow::Result<()> {
    with_runtime(fleet_control::offsite::verify::run())
}

pub(crate) fn ingress(settings: Settings) -> anyhow::Result<()> {
    avoid_oom_killer();
    let node = Node::load(settings)?;
    with_runtime(fleet_ingress::run(
        node,
        fleet_supervisor::duplicate_inherited,
    ))
}

pub(crate) fn gateway(settings: Settings) -> anyhow::Result<()> {
    avoid_oom_killer();
    let (node, duplicate) = (Node::load(settings)?, fleet_supervisor::duplicate_inherited);
    // Idle threads cost CPU time, because the busy ones wake them. The apps need most of the cores.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut runtime = Builder::new_multi_thread();
    runtime.worker_threads(cores.div_ceil(4));
    run_on(runtime, fleet_network::gateway::run(node, duplicate))
}

/// Makes the OOM killer prefer apps, unless this process has about half of the memory. Only root
/// may lower the score.
fn avoid_oom_killer() {
    let _ = std::fs::write("/proc/self/oom_score_adj", "-500");
}

/// Stops all processes of the node. With `all`, stops every node on this machine that was started
/// from this executable.
pub(crate) fn stop(settings: &Settings, all: bool) -> anyhow::Result<()> {
    let nodes = match all {
        true => running_nodes()?,
        false => vec![settings.paths()],
    };
    let mut nodes = nodes.into_iter();
    nodes.try_for_each(|paths| {
        with_runtime(async move { Box::pin(fleet_agent::stop(&paths)).await })
    })
}

/// Upgrades the nodes on this machine that were started from this executable, one by one.
pub(crate) fn upgrade() -> anyhow::Result<()> {
    let version = version::get();
    for paths in running_nodes()? {
        let node = format!("the node in {}", paths.root().display());
        print(&format!("Upgrading {node} to {version}... "));
        let result = with_runtime(async move { fleet_agent::upgrade(&paths).await });
        print(match result {
            Ok(true) => "OK\n",
            Ok(false) => "skipped: its agent is stopped, and upgrades the node when it starts\n",
            Err(_) => "FAILED\n",
        });
        result.with_context(|| format!("failed upgrading {node}"))?;
    }
    Ok(())
}

fn running_nodes() -> anyhow::Result<Vec<Paths>> {
    let nodes = fleet_agent::running_nodes()?;
    if nodes.is_empty() {
        let exe = std::env::current_exe()?;
        print(&format!(
            "No node that this user can see was started from {}.\n",
            exe.display()
        ));
    }
    Ok(nodes)
}

/// Reports that this version can run the node. An agent of an earlier version parses the line.
pub(crate) fn check(settings: Settings) -> anyhow::Result<()> {
    // A node that has not joined a cluster has no identity to load.
    if let Ok(node) = Node::load(settings) {
        with_runtime(async move { fleet_agent::check_upgrade(&node).await })?;
    }
    let version = version::get();
    print(&format!(
        "fleetd {version}: the settings are valid
"
    ));
    Ok(())
}

/// The subcommand that `fleet` calls over SSH before it makes a machine a node.
pub(crate) const CHECK_CONTAINERS: &str = "check-containers";

/// Prints a line for each reason why a worker with the settings in `file` could not build or run
/// containers.
pub(crate) fn check_containers(file: PathBuf) -> anyhow::Result<()> {
    let flags = Flags {
        config: Some(file),
        ..Flags::default()
    };
    let settings = Settings::load(&flags).context("invalid settings")?;
    let directory = &settings.data_dir;
    std::fs::create_dir_all(directory)
        .with_context(|| format!("failed creating {}", directory.display()))?;
    let network = fleet_container::network::Settings {
        range: settings.containers.network.map(|it| it.to_string()),
        allow_link_local: settings.containers.allow_link_local,
    };
    let containers = fleet_container::probe(&std::env::current_exe()?, directory)
        .and_then(|_| fleet_container::network::maintain(&network));
    let scratch = directory.join("builder-check");
    let builder = fleet_builder::try_out(&scratch, settings.containers.allow_privileged);
    for reason in [containers, builder].into_iter().filter_map(Result::err) {
        print(&format!("{reason}\n"));
    }
    Ok(())
}

/// Prints `text` and ignores errors, because a closed output must not interrupt an upgrade.
fn print(text: &str) {
    let mut out = std::io::stdout();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Runs `process` on a new runtime.
///
/// The crates of the long-running processes return boxed futures, so that their code is compiled
/// with their own optimisation level. The code of an `async fn` would be generated in the crate
/// that polls it, which is this one.
fn with_runtime<T: Send + 'static>(
    process: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> anyhow::Result<T> {
    run_on(Builder::new_multi_thread(), process)
}

fn run_on<T: Send + 'static>(
    mut runtime: Builder,
    process: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> anyhow::Result<T> {
    let runtime = runtime.enable_all().build();
    let runtime = runtime.context("failed starting the runtime")?;
    // Spawn the future on a worker thread. If it ran on the main thread, each I/O event would wake
    // both a worker thread and the main thread.
    let outcome = runtime.block_on(runtime.spawn(process));
    // Do not wait for blocking tasks that are still running.
    runtime.shutdown_background();
    outcome.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
