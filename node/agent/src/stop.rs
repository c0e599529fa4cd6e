//! `fleetd stop`: stops every process of a node. Stopping only the agent leaves the others running,
//! because their parent is the supervisor.

use std::time::Duration;

use anyhow::Context as _;
use fleet_local::config::{Flags, Identity, Node, Paths, Settings};
use fleet_model::cluster::node::Role;
use fleet_worker::Probed;
use futures::{FutureExt as _, future::BoxFuture};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};

use super::{
    executable,
    exit::{wait_for_exit, wait_for_supervisor_exit},
    handover,
    lock::Lock,
    processes, systemd,
};

/// The grace period of the processes that stop last: control, builds and sessions.
const GRACE: Duration = Duration::from_secs(35);

/// Short, because the agent has no work to finish.
const AGENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest stop: three tiers of frontends with the maximum grace period, and a margin.
const MAX_DURATION: Duration = Duration::from_secs(4 * 3600);

/// Hands over to other nodes. Then stops the agent, the ingress, the frontends, the remaining
/// processes and the supervisor, in this order. Also works if the agent is not running.
///
/// # Errors
/// If the agent does not exit or a call to the supervisor fails.
pub async fn stop(paths: &Paths) -> anyhow::Result<()> {
    if !paths.run_dir().try_exists()? {
        tracing::info!("nothing was running");
        return Ok(());
    }
    systemd::notify(&format!("EXTEND_TIMEOUT_USEC={}", MAX_DURATION.as_micros()));
    // The worker reports a shutdown while this lock is held. A full disk must not prevent the stop.
    let lock = Lock::wait_for_stop(&paths.stop_lock()).await;
    let _lock = lock.inspect_err(|error| tracing::warn!(%error, "stopping without the lock"));
    // The singleton lease runs out while the node has no worker, so do the slow part before.
    let node = load_node(paths)
        .inspect_err(|error| tracing::warn!("stopping without a handover and preStop: {error:#}"))
        .unwrap_or_default();
    let worker = prepare_worker(node.as_ref()).await;
    let member = node
        .as_ref()
        .filter(|_| Lock::owner(&paths.agent_lock()).is_ok_and(|it| it.is_some()));
    if let Some(node) = member {
        handover::hand_over(node).await;
    }
    // Stop the agent first, because it would restart the other processes.
    stop_agent(paths).await?;
    let supervisor = match fleet_supervisor::Client::connect(&paths.run_dir()).await {
        Ok(supervisor) => supervisor,
        Err(fleet_supervisor::Error::Unreachable { .. }) => {
            fleet_worker::unmount_volumes(&paths.volumes());
            tracing::info!("nothing was running");
            return Ok(());
        }
        Err(error) => return Err(error).context("cannot connect to the supervisor"),
    };
    let drained = processes::drain_ingresses(&supervisor).shared();
    let frontends = stop_frontends(worker, &supervisor, drained.clone().boxed());
    if let ((), Err(error)) = tokio::join!(drained, frontends) {
        tracing::warn!("stopping the frontends together and without preStop: {error:#}");
    }
    if let Some(node) = member.filter(|it| it.settings.roles.has(Role::Control)) {
        handover::keep_quorum(node).await;
    }
    // A new connection: a late call of the worker would reset the old one before the response.
    let supervisor = fleet_supervisor::Client::connect(&paths.run_dir()).await;
    supervisor
        .context("cannot connect to the supervisor")?
        .shutdown_all(GRACE)
        .await
        .context("the supervisor could not stop all processes")?;
    // The supervisor responds before it exits, but it must be gone when this command returns.
    wait_for_supervisor_exit(paths).await?;
    fleet_container::network::cleanup();
    if let Ok(Some(identity)) = Identity::read(paths) {
        fleet_worker::remove_port_filter(&identity);
    }
    fleet_worker::unmount_volumes(&paths.volumes());
    tracing::info!("all processes of this node have stopped");
    Ok(())
}

/// Returns `None` if the machine is not in a cluster.
fn load_node(paths: &Paths) -> anyhow::Result<Option<Node>> {
    if Identity::read(paths)?.is_none() {
        return Ok(None);
    }
    // The caller knows only the data directory, so use the settings that the agent ran with.
    let flags = Flags {
        config: Some(paths.effective_settings()),
        data_dir: Some(paths.root().to_owned()),
        ..Flags::default()
    };
    Ok(Some(Node::load(Settings::load(&flags)?)?))
}

/// Returns `None` if the node has no worker.
async fn prepare_worker(node: Option<&Node>) -> anyhow::Result<Option<(&Node, Probed)>> {
    let Some(node) = node.filter(|it| it.settings.roles.has(Role::Worker)) else {
        return Ok(None);
    };
    let supervisor = fleet_supervisor::Client::connect(&node.paths().run_dir()).await?;
    let probed = fleet_worker::probe(node, &supervisor, executable::path()?).await?;
    Ok(Some((node, probed)))
}

async fn stop_frontends(
    worker: anyhow::Result<Option<(&Node, Probed)>>,
    supervisor: &fleet_supervisor::Client,
    drained: BoxFuture<'_, ()>,
) -> anyhow::Result<()> {
    let Some((node, probed)) = worker? else {
        return Ok(());
    };
    fleet_local::descriptors::raise_limit();
    let mut events = supervisor.events().await?;
    // The worker would wait for a new supervisor, which only an agent starts.
    let supervisor_exit = async {
        loop {
            while events.recv().await.is_some() {}
            match supervisor.events().await {
                Ok(again) => events = again,
                Err(error) => return error,
            }
        }
    };
    tokio::select! {
        stopped = fleet_worker::stop_processes(node, supervisor, probed, drained) => stopped,
        error = supervisor_exit => Err(error.into()),
    }
}

async fn stop_agent(paths: &Paths) -> anyhow::Result<()> {
    let (mut signalled, mut exit) = (None, None);
    let on_locked = |pid: u32| {
        if signalled != Some(pid) {
            let raw = i32::try_from(pid).ok().and_then(Pid::from_raw);
            let process = raw.context("the agent's lock file has an invalid pid")?;
            exit = pidfd_open(process, PidfdFlags::empty()).ok();
            kill_process(process, Signal::TERM).context("cannot send SIGTERM to the agent")?;
            signalled = Some(pid);
        }
        Ok(())
    };
    wait_for_exit(&paths.agent_lock(), AGENT_TIMEOUT, "agent", on_locked).await?;
    // The agent frees this lock before those of its worker, which the next worker needs.
    if let Some(exit) = exit {
        let limit = Timespec::try_from(AGENT_TIMEOUT)?;
        let wait = move || poll(&mut [PollFd::new(&exit, PollFlags::IN)], Some(&limit)).ok();
        tokio::task::spawn_blocking(wait).await?;
    }
    Ok(())
}
