//! The agent, which is the process that `fleetd` runs without a subcommand.
//!
//! It manages the node's identity, keeps the supervisor, the control process, the ingress and the
//! gateway running, and contains the worker, which runs the frontends. Until the node is a cluster member,
//! the agent waits for `init` or `join` on a local socket. The other processes keep running when
//! the agent exits, crashes or is upgraded; [`stop`] stops the whole node.

mod bucket_restore;
mod disk_usage;
mod emergency_space;
mod executable;
mod exit;
mod gateway_port;
mod handover;
mod ingress_ports;
mod init;
mod join;
mod last_error;
mod leave;
mod listeners;
mod load;
mod local;
mod lock;
mod membership;
mod own_address;
mod processes;
mod progress;
mod proxy;
mod ready;
mod reconnect;
mod recover;
mod restore;
mod running_nodes;
mod status;
mod stop;
mod systemd;
mod upgrade;

use std::{os::unix::fs::DirBuilderExt as _, path::PathBuf, sync::Arc};

use anyhow::Context as _;
use fleet_local::{
    config::{DataDirLocation, Identity, Node, Paths, Settings},
    status::Alarms,
    sync, telemetry,
};
use fleet_model::{cluster::node::Role, status::Upgrade};
use futures::future::BoxFuture;
use tokio::sync::{Mutex, watch};

use self::{lock::Lock, processes::ManagedProcesses, upgrade::Upgrades};

pub use self::{
    running_nodes::running_nodes,
    stop::stop,
    upgrade::{check_upgrade, upgrade},
};

/// Why the agent has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum ExitReason {
    Stopped,
    /// The caller must execute the program at this path in the same process, with the same
    /// arguments.
    Upgrade(PathBuf),
}

/// The state that all parts of the agent share.
struct Agent {
    settings: Settings,
    paths: Paths,
    supervisor: fleet_supervisor::Client,
    processes: ManagedProcesses,
    alarms: Alarms,
    upgrades: Upgrades,
    /// `None` while the node is not a cluster member.
    node: watch::Sender<Option<Arc<Node>>>,
    /// Why the cluster currently rejects this node, if it does.
    refusal_reason: watch::Sender<Option<String>>,
    /// Serializes init, join, leave, restore and recover.
    membership_lock: Mutex<()>,
}

/// Runs the agent until a signal or an upgrade ends it. The processes that it started keep running.
///
/// # Errors
/// If another agent uses the data directory, or the directory, the supervisor or the worker fails.
pub fn run(settings: Settings) -> BoxFuture<'static, anyhow::Result<ExitReason>> {
    Box::pin(run_agent(settings))
}

async fn run_agent(settings: Settings) -> anyhow::Result<ExitReason> {
    // Every health check in progress needs a socket.
    fleet_local::descriptors::raise_limit();
    let paths = settings.paths();
    make_directories(&paths)?;
    // If the disk is full, first free the emergency space (disk space that a file reserves for this
    // case), because writing the lock file needs space.
    emergency_space::adjust(&paths);
    let stop_lock = Lock::wait_for_stop(&paths.stop_lock()).await?;
    let _lock = Lock::take(&paths.agent_lock())?;
    drop(stop_lock);
    DataDirLocation::check(&paths)?;
    let alarms = Alarms::default();
    fleet_local::duties::report_panics(&alarms);
    tokio::spawn(emergency_space::maintain(paths.clone()));
    // The agent can also start as a new version without `fleetd upgrade`, such as after a crash.
    upgrade::check_running_node(&paths).await?;
    let exe = executable::path()?;
    let supervisor = fleet_supervisor::Client::connect_or_start(&settings.data_dir, &exe)
        .await
        .context("failed starting the supervisor")?;
    let supervisor_replaced = upgrade::replace_supervisor(&supervisor, &paths).await;
    let node = match Identity::read(&paths)? {
        Some(_) => Some(Arc::new(Node::load(settings.clone())?)),
        None => None,
    };
    let upgrade = match supervisor_replaced {
        Ok(()) if node.is_some() => Upgrade::InProgress,
        Ok(()) => Upgrade::Complete,
        Err(error) => {
            let reason = format!("the supervisor was not replaced: {error:#}");
            tracing::warn!("{reason}; to try again, run: fleetd upgrade");
            Upgrade::Incomplete(reason)
        }
    };
    let agent = Arc::new(Agent {
        upgrades: Upgrades::new(exe.clone(), upgrade),
        processes: ManagedProcesses::new(supervisor.clone(), exe.clone()),
        settings,
        paths,
        supervisor,
        node: watch::Sender::new(node),
        refusal_reason: watch::Sender::default(),
        membership_lock: Mutex::default(),
        alarms,
    });
    if agent.settings.dev && agent.node.borrow().is_none() {
        init::init(&agent, "", "")
            .await
            .context("failed initialising the node")?;
    }
    let local = local::serve(agent.clone())?;
    if let Some(node) = agent.node.borrow().as_ref().filter(|_| agent.settings.dev) {
        let url = fleet_control::urls::dashboard(&node.identity.domain, &agent.settings);
        tracing::info!("the dashboard is at {url}; to sign in, run: fleet dashboard");
    }
    systemd::notify("READY=1");
    tokio::select! {
        () = telemetry::terminated() => {
            tracing::info!("the agent is stopping; the other processes keep running");
            Ok(ExitReason::Stopped)
        }
        () = agent.upgrades.wait_for_restart_request() => {
            tracing::info!("the agent is restarting with the installed program");
            Ok(ExitReason::Upgrade(exe))
        }
        ended = local => ended.context("the local socket panicked")?.map(|()| ExitReason::Stopped),
        ended = run_node(&agent) => ended.map(|()| ExitReason::Stopped),
    }
}

/// Accepts a data directory that was moved to this machine. The operator guarantees that the node
/// does not run anywhere else.
///
/// # Errors
/// If the directory has no node identity or its agent is running.
pub fn accept_moved_data_dir(settings: &Settings) -> anyhow::Result<()> {
    let paths = settings.paths();
    make_directories(&paths)?;
    let _lock = Lock::take(&paths.agent_lock())?;
    let identity = DataDirLocation::accept_move(&paths)?;
    tracing::info!(
        cluster = identity.cluster_id,
        node = identity.node_id,
        name = identity.name,
        "the node now belongs to this machine"
    );
    Ok(())
}

/// Runs the node's tasks while it has an identity, and restarts them when the identity changes.
async fn run_node(agent: &Agent) -> anyhow::Result<()> {
    let mut identity = agent.node.subscribe();
    loop {
        let node = identity.borrow_and_update().clone();
        let Some(node) = node else {
            tracing::info!("waiting for `fleet node init` or `fleet node join`");
            identity.changed().await?;
            continue;
        };
        tracing::info!(
            cluster = node.identity.cluster_id, node = node.identity.node_id,
            name = node.identity.name, roles = %node.settings.roles, "this node"
        );
        agent.refusal_reason.send_replace(None);
        tokio::select! {
            changed = identity.changed() => changed?,
            ended = agent.processes.keep_running(&node, &agent.alarms, &agent.upgrades) => ended?,
            () = status::publish(&node, &agent.alarms, &agent.upgrades) => {}
            () = sync::sync_with_cluster(&node, &agent.refusal_reason) => {}
            () = fleet_local::ssh::relay(&node) => {}
            ended = run_worker(agent, &node) => ended?,
        }
    }
}

async fn run_worker(agent: &Agent, node: &Node) -> anyhow::Result<()> {
    if !node.settings.roles.has(Role::Worker) {
        return std::future::pending().await;
    }
    let refusal_reason = agent.refusal_reason.clone();
    fleet_worker::run_processes(node, &agent.supervisor, executable::path()?, refusal_reason)
        .await
        .context("the worker failed")
}

/// Creates the directories that several processes use. Frontends must be able to traverse the data
/// directory to reach their code, so subdirectories with secrets have stricter permissions.
fn make_directories(paths: &Paths) -> anyhow::Result<()> {
    let make = |path: PathBuf, mode| {
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(mode)
            .create(path)
            .with_context(|| format!("failed preparing {}", paths.root().display()))
    };
    make(paths.root().to_owned(), 0o755)?;
    make(paths.worker(), 0o755)?;
    make(paths.run_dir(), 0o700)?;
    make(paths.logs(), 0o700)
}
