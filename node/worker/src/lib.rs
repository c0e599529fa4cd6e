//! Runs the frontends, jobs and builds that the control plane assigns to this node, and reports
//! their status.
//!
//! Orders arrive over the `session` and are written to the `ledger`. The `reconcile` loop then
//! executes them through an `executor`, which uses the [`Runtime`]. Build orders arrive in the same
//! session and are handled by `builds`.
//!
//! The worker runs inside the agent and may be killed at any time. Frontends survive this, because
//! they are children of the supervisor.
//!
//! The worker does not place, replace or restart frontends; the control plane decides that. The
//! exception is a frontend that ended because the whole node went down. It is restarted in place,
//! because the control plane may come back later than its workers.

mod artefacts;
mod assignment;
mod attachment;
mod build_runtime;
mod builds;
mod capabilities;
mod copies;
mod databases;
mod error;
pub mod exec;
mod executor;
mod launch;
mod ledger;
mod log_forwarding;
mod logs;
mod migration;
mod network;
mod nfs;
mod order;
mod packages;
mod prefetch;
mod probe;
mod process_ids;
mod reconcile;
mod report;
mod runtime;
mod session;
mod tunnels;
mod usage;
mod volume_store;
mod volumes;
mod written;

use std::{path::PathBuf, sync::Arc};

use anyhow::Context as _;
use fleet_local::config;
use fleet_model::cluster::node::Role;
use fleet_proto::internal::{Capability, node_logs_server::NodeLogsServer};
use futures::future::{BoxFuture, OptionFuture};
use tokio::sync::watch;
use tonic::service::Routes;

use self::{
    artefacts::{Artefacts, Layers, Replicas},
    builds::Builds,
    executor::node::NodeExecutor,
    ledger::Ledger,
    logs::Logs,
    reconcile::{Reconciler, WorkerConfig},
    session::{NodeInfo, Session},
    volumes::Volumes,
};
pub use self::{
    build_runtime::BUILD_IMAGE,
    error::{RuntimeError, VolumeError},
    launch::{Launch, Step},
    network::remove_port_filter,
    nfs::server::remove_exports,
    runtime::{ContainerSettings, InventoryState, Runtime, UIDS},
    volume_store::unmount_volumes,
    written::keep_written_files,
};

/// Runs the worker until the future is dropped. Frontends keep running afterwards. While the
/// cluster refuses this node, `refused` has the reason.
///
/// # Errors
/// If the supervisor is unreachable or the worker's directory cannot be used. Losing the connection
/// to the leader is not an error.
pub async fn run_processes(
    node: &config::Node,
    supervisor: &fleet_supervisor::Client,
    fleetd: PathBuf,
    refused: watch::Sender<Option<String>>,
) -> anyhow::Result<()> {
    let probed = probe(node, supervisor, fleetd).await?;
    run(node, supervisor, probed, refused, None).await
}

/// What the machine supports.
pub struct Probed {
    containers: ContainerSettings,
    capabilities: watch::Receiver<Vec<Capability>>,
}

/// Tests what the machine supports, which can take seconds. An agent may be running meanwhile.
///
/// # Errors
/// If the supervisor is unreachable.
pub async fn probe(
    node: &config::Node,
    supervisor: &fleet_supervisor::Client,
    fleetd: PathBuf,
) -> anyhow::Result<Probed> {
    let containers = container_settings(&node.settings, fleetd);
    let capabilities = capabilities::watch(
        &supervisor.ping().await?.capabilities,
        // The database types that this node may run from its installed system packages.
        &node.settings.resource_packages,
        containers.clone(),
        node.paths().worker().join("probe"),
        node.paths().volumes().join(&node.identity.cluster_id),
        network::listens_only_on_loopback(&node.settings),
    )
    .await;
    Ok(Probed {
        containers,
        capabilities,
    })
}

/// Stops all frontends for a shutdown of the node, each with its preStop hook and grace period, as
/// soon as `drained` completes. The agent must not be running.
///
/// Until it returns, this is the node's worker for the control plane. So the node does not count as
/// lost, and its singletons keep their lease.
///
/// # Errors
/// As for [`run_processes`].
pub async fn stop_processes(
    node: &config::Node,
    supervisor: &fleet_supervisor::Client,
    probed: Probed,
    drained: BoxFuture<'_, ()>,
) -> anyhow::Result<()> {
    let refused = watch::Sender::default();
    run(node, supervisor, probed, refused, Some(drained)).await
}

fn container_settings(settings: &config::Settings, fleetd: PathBuf) -> ContainerSettings {
    ContainerSettings {
        ids: settings.containers.ids.first()..settings.containers.ids.last() + 1,
        network: fleet_container::network::Settings {
            range: settings
                .containers
                .network
                .map(|network| network.to_string()),
            allow_link_local: settings.containers.allow_link_local,
        },
        fleetd,
        allow_privileged: settings.containers.allow_privileged,
        cdi_dirs: settings.containers.cdi_dirs.clone(),
    }
}

/// With `shutdown`, stops the frontends after that future and returns.
async fn run(
    node: &config::Node,
    supervisor: &fleet_supervisor::Client,
    probed: Probed,
    refused: watch::Sender<Option<String>>,
    shutdown: Option<BoxFuture<'_, ()>>,
) -> anyhow::Result<()> {
    let (settings, root) = (&node.settings, node.paths().worker());
    let uids = settings.frontend_uids.first()..settings.frontend_uids.last() + 1;
    let data_dir = settings.data_dir.clone();
    let volumes = node.paths().volumes().join(&node.identity.cluster_id);
    let runtime = Runtime::new(
        supervisor.clone(),
        data_dir,
        volumes,
        uids,
        probed.containers,
    )
    .await?;
    let runtime = Arc::new(runtime);
    let ledger = Ledger::at(root.join("ledger.pb"));
    migration::import_logs(node.paths().logs(), &ledger, supervisor).await?;

    let (builds, executor) = open_directories(node, &runtime)?;

    let config = worker_config(node, shutdown.is_some())?;
    let (reconciler, ended) = Reconciler::start(config.clone(), ledger, executor.clone()).await?;

    let logs = Logs::new(&node.paths().logs());
    let volumes = Volumes::start(runtime.clone(), &node.identity);
    let routes = Routes::default()
        .add_service(exec::service::server(runtime.clone(), reconciler.clone()))
        .add_service(volumes.service(runtime.clone()))
        .add_service(prefetch::server(executor))
        .add_service(log_forwarding::service(node, logs.clone()))
        .add_service(NodeLogsServer::new(logs.clone()));
    let stopped = shutdown.map(|drained| shut_down(drained, reconciler.clone(), runtime.clone()));
    let (reports, databases) = watch::channel(Default::default());
    let duties = databases::run(runtime.clone(), reconciler.clone(), reports);
    let session = Session {
        databases,
        node: NodeInfo {
            cluster_id: config.cluster_id,
            node_id: config.node_id,
            boot_id: config.boot_id,
            nonce: rand::random(),
            capabilities: probed.capabilities,
            cpu_millicores: usage::cpu_millicores(),
            memory_bytes: usage::memory_bytes(),
            host: config.host,
        },
        volumes,
        usage: usage::sample(runtime, reconciler.view()),
        reconciler,
        builds,
        trust: node.trust.clone(),
        paths: node.paths(),
        refused,
        local_control: settings
            .roles
            .has(Role::Control)
            .then(|| settings.advertise.clone()),
    };
    tokio::select! {
        () = session.run() => Ok(()),
        () = duties => Ok(()),
        Some(()) = OptionFuture::from(stopped) => Ok(()),
        ended = tunnels::serve(node, routes) => ended.context("the worker's server failed"),
        () = logs.prune_periodically() => Ok(()),
        ended = ended => ended.context("the reconciler panicked"),
    }
}

fn worker_config(node: &config::Node, shutting_down: bool) -> anyhow::Result<WorkerConfig> {
    Ok(WorkerConfig {
        cluster_id: node.identity.cluster_id.clone(),
        cluster_name: node.identity.cluster_name.clone(),
        node_id: node.identity.node_id,
        boot_id: fleet_supervisor::boot_id().context("failed reading the boot id of the kernel")?,
        host: node.settings.advertise.host().to_owned(),
        ports: node.settings.frontend_ports,
        shutting_down,
    })
}

async fn shut_down(drained: BoxFuture<'_, ()>, reconciler: Reconciler, runtime: Arc<Runtime>) {
    drained.await;
    tracing::info!("stopping the frontends, and then the resources");
    reconciler.stop_frontends().await;
    runtime.forget_ended_sessions().await;
}

/// Opens the directory of builds and the caches of artefacts and image layers.
fn open_directories(
    node: &config::Node,
    runtime: &Arc<Runtime>,
) -> anyhow::Result<(Builds, Arc<NodeExecutor>)> {
    let root = node.paths().worker();
    std::fs::create_dir_all(&root)
        .with_context(|| format!("failed creating {}", root.display()))?;
    let code = root.join(artefacts::CODE_CACHE_DIR);
    let replicas = Replicas::open(node, &root.join("archives"), &code)
        .context("failed opening the artefacts of the worker")?;
    let builds = Builds::start(root.join("builds"), runtime.clone(), replicas.clone())
        .context("failed opening the directory of builds")?;
    let executor = NodeExecutor {
        runtime: runtime.clone(),
        layers: Layers::cache(root.join(artefacts::LAYER_CACHE_DIR), replicas.clone())
            .context("failed opening the image layers of the worker")?,
        artefacts: Artefacts::open(code, replicas)?,
        network: network::Network::start(node, runtime.clone()),
        logs_dir: node.paths().logs(),
    };
    Ok((builds, Arc::new(executor)))
}
