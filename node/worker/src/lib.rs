//! Runs frontends on this node, as control orders and reports what is so.
//!
//! Orders come in by the [`session`], are written to the [`ledger`], and are carried out by the
//! [`supervisor`] through its [`hands`]. The worker lives inside the agent and may die with it at
//! any moment: frontends are children of the holder, and the ledger says which is which. Build
//! steps, which come in by the same session, have a room of their own ([`builds`]).
//!
//! Absent on purpose: placement, replacement and restarts. A frontend runs at most once; what
//! shall come after it is decided by control. Only what ended with the whole node is started again
//! here, in its place, because control may come up later than its nodes.

mod artefacts;
mod assignment;
mod builds;
mod capabilities;
pub mod exec;
mod hands;
mod launch;
mod ledger;
mod log_forwarding;
mod logs;
mod machine;
mod order;
mod probe;
pub mod runtime;
mod session;
mod supervisor;
mod tunnels;
mod usage;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use fleet_model::node::Role;
use fleet_proto::internal as wire;
use tokio::sync::watch;
use tonic::service::Routes;

use self::artefacts::{Artefacts, Holders, Layers};
use self::builds::Builds;
use self::ledger::Ledger;
use self::logs::Logs;
use self::machine::Machine;
use self::runtime::process::ProcessRuntime;
use self::runtime::workshop::Workshop;
use self::runtime::{ContainerSettings, Runtime};
use self::session::{Introduction, Session};
use self::supervisor::{Premises, Supervisor};
use fleet_local::config;

/// Runs the worker with frontends as processes of the holder. `refused` says why the cluster
/// wants nothing of this node, while that is so.
///
/// # Errors
/// As [`run`], and when the holder cannot be asked what this machine can enforce.
pub async fn run_processes(
    node: &config::Node,
    holder: &fleet_supervisor::Client,
    fleetd: PathBuf,
    refused: watch::Sender<Option<String>>,
) -> anyhow::Result<()> {
    let uids = node.settings.frontend_uids;
    let uids = uids.first()..uids.last() + 1;
    let data_dir = node.settings.data_dir.clone();
    let configured = node.settings.containers;
    let containers = ContainerSettings {
        ids: configured.ids().first()..configured.ids().last() + 1,
        network: fleet_container::network::Settings {
            range: configured.network.map(|network| network.to_string()),
        },
        fleetd,
    };
    let runtime = ProcessRuntime::new(holder.clone(), data_dir, uids, containers.clone()).await?;
    logs::adopt(node.paths().logs(), &ledger(node), holder).await?;
    let rungs = runtime.capabilities().rungs();
    let scratch = node.paths().worker().join("probe");
    let capabilities = capabilities::watch(rungs, containers, scratch).await;
    run(node, Arc::new(runtime), capabilities, refused).await
}

fn ledger(node: &config::Node) -> Ledger {
    Ledger::at(node.paths().worker().join("ledger.pb"))
}

/// Runs the worker until it is dropped; frontends outlive it.
///
/// # Errors
/// When the worker's directory cannot be used. Control being away is no error.
pub async fn run<R: Runtime + Workshop>(
    node: &config::Node,
    runtime: Arc<R>,
    capabilities: watch::Receiver<Vec<wire::Capability>>,
    refused: watch::Sender<Option<String>>,
) -> anyhow::Result<()> {
    let root = node.paths().worker();
    std::fs::create_dir_all(&root)
        .with_context(|| format!("failed creating {}", root.display()))?;
    let cache = root.join("artefacts");
    let holders = Holders::open(&node.trust, &root.join("archives"), &cache)
        .context("failed opening the artefacts of the worker")?;
    let builds = Builds::start(root.join("builds"), runtime.clone(), holders.clone())
        .context("failed opening the directory of builds")?;
    let layers = Layers::cache(root.join("layers"), holders.clone())
        .context("failed opening the image layers of the worker")?;
    let artefacts = Artefacts::open(cache, holders)?;
    let machine = Arc::new(Machine::new(
        runtime.clone(),
        artefacts,
        layers,
        node.paths().logs(),
    ));
    let logs = Logs::new(&node.paths().logs());

    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
        .context("failed reading the boot id of the kernel")?;
    let boot_id = boot_id.trim().to_owned();
    let host = node.settings.advertise.host().to_owned();
    let premises = Premises {
        cluster_id: node.identity.cluster_id.clone(),
        cluster_name: node.identity.cluster_name.clone(),
        node_id: node.identity.node_id,
        boot_id: boot_id.clone(),
        host: host.clone(),
        ports: node.settings.frontend_ports,
    };
    let (supervisor, ended) = Supervisor::start(premises, ledger(node), machine.clone()).await?;

    let exec = exec::service::server(runtime.clone(), machine, supervisor.clone());
    let routes = Routes::default()
        .add_service(exec)
        .add_service(log_forwarding::service(node, logs.clone()))
        .add_service(wire::node_logs_server::NodeLogsServer::new(logs.clone()));

    let session = Session {
        introduction: Introduction {
            cluster_id: node.identity.cluster_id.clone(),
            node_id: node.identity.node_id,
            boot_id,
            nonce: rand::random(),
            capabilities,
            cpu_millicores: usage::cpu_millicores(),
            memory_bytes: usage::memory_bytes(),
            host,
        },
        usage: usage::sample(runtime, supervisor.view()),
        supervisor,
        builds,
        trust: node.trust.clone(),
        paths: node.paths(),
        refused,
        own: node
            .settings
            .roles
            .has(Role::Control)
            .then(|| node.settings.advertise.clone()),
    };
    tokio::select! {
        () = session.run() => Ok(()),
        ended = tunnels::serve(node, routes) => ended.context("the worker's server failed"),
        () = logs.prune_periodically() => Ok(()),
        ended = ended => ended.context("the supervisor of frontends panicked"),
    }
}
