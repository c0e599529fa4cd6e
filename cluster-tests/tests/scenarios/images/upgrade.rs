//! Three nodes of the last release are upgraded while an app in containers reads from and writes to
//! its database. No request fails, and no container restarts.

use std::cell::Cell;
use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use fleet_cluster_tests::binaries::{binaries, source_root};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{Framework, Project};
use fleet_cluster_tests::netns::{Capture, Lan};
use fleet_cluster_tests::peers::{self, Peer, container, plain};
use fleet_cluster_tests::process::{self, Process};
use fleet_cluster_tests::workload::{Load, RunningLoad};
use fleet_cluster_tests::{process_tracker, wait};

use super::{expect_no_failures, isolated_with_databases};
use crate::upgrade::installed::{
    InstalledDaemon, LAST_RELEASE, LEVEL_OF_LAST_RELEASE, RELEASE_AT_LEVEL_2, released,
};
use crate::upgrade::{expect_format_level, expect_network};

const APP: Framework = Framework::DJANGO;
const NODES: usize = 3;

/// One frontend per node, PostgreSQL and Redis.
const CONTAINERS: usize = NODES + 2;

#[test]
#[ignore = "long"]
fn containers_and_a_database_keep_running_under_load() -> Result<()> {
    let Some(released) = released(LAST_RELEASE)? else {
        return Ok(());
    };
    isolated_with_databases(APP, async {
        let installed = InstalledDaemon::new(&released)?;
        let cluster = Cluster::start_with_daemon(NODES, &installed.path()).await?;
        let app = APP.deploy(&cluster).await?;
        // A snapshot would start further containers.
        app.cli.ok(&["snapshot", "schedule", "OFF"]).await?;
        let count = NODES.to_string();
        let limits = ["env", "autoscaling", "limits", "prod", &count, &count];
        app.cli.ok(&limits).await?;
        app.wait_for_healthy(CONTAINERS).await?;
        let reads = Load {
            host: app.host("web"),
            path: "/notes".to_owned(),
            ingresses: cluster.ingresses(),
            rate: 15,
        }
        .start();

        let is_done = Cell::new(false);
        let upgrade = async {
            upgrade_and_deploy(&cluster, &installed, &app, &reads).await?;
            is_done.set(true);
            Ok(())
        };
        let (rows, ()) = tokio::try_join!(insert_rows(&cluster, &reads, &is_done), upgrade)?;

        let history = reads.stop_without_failures().await?;
        eprintln!("{history}; {} rows inserted", rows.len());
        let site = APP.site(cluster.nodes[0].http(), "prod");
        site.expect("/notes", &rows.join("\n")).await?;
        cluster.end()
    })
}

/// Nodes on loopback close no ports, so these have network namespaces. Each runs a container and a
/// plain process, which open a connection to the resource for every request.
#[test]
#[ignore = "long"]
fn old_processes_reach_their_resource_while_the_ports_close() -> Result<()> {
    const MARKER: &str = "secret-marker";
    const KEYS: &str = "port: 3000, resources: [cache]";
    let Some(released) = released(RELEASE_AT_LEVEL_2)? else {
        return Ok(());
    };
    isolated_with_databases(APP, async {
        let installed = InstalledDaemon::new(&released)?;
        let cluster = Cluster::start_in(Lan::create(2)?, 2, &installed.path()).await?;
        let (lan, registry) = (cluster.lan()?, APP.start_mirror(&cluster).await?);
        let _forwarding = lan.forward(registry.address())?;
        let services = [
            container("a", 0, KEYS),
            container("b", 1, KEYS),
            plain("c", 0, KEYS),
            plain("d", 1, KEYS),
        ];
        let head = "resources: {cache: {type: redis}}";
        let app = peers::deploy(&cluster, "shop", head, &services).await?;
        let peers = ["a", "b", "c", "d"].map(|name| Peer::new(&cluster, 0, &app, name));
        let (action, mut instances) = (format!("/redis/{MARKER}"), Vec::new());
        for peer in &peers {
            peer.wait_for(&action, MARKER).await?;
            instances.push(peer.ask("/instance").await?);
        }
        let loads = peers.each_ref().map(|peer| peer.load(&action));
        let tester = lan.tester_address()?;
        let check_private = async || {
            for node in &cluster.nodes {
                let open = node.open_ports(node.frontend_ports.clone())?;
                ensure!(open.is_empty(), "{} accepts {open:?}", node.name);
            }
            let capture = Capture::start(lan)?;
            loads[0].wait_for_requests(20).await?;
            let mut packets = capture.take()?;
            packets.retain(|it| it.from.ip() != tester && it.to.ip() != tester);
            let readable = packets.iter().find(|it| it.text.contains(MARKER));
            ensure!(readable.is_none(), "plain text between nodes: {readable:?}");
            Ok(())
        };
        ensure!(check_private().await.is_err(), "the old release is private");

        installed.replace(&binaries()?.fleetd)?;
        installed.upgrade_cluster(&cluster).await?;
        app.cli.ok(&["cluster", "upgrade", "--finish"]).await?;
        expect_network(&cluster, "private").await?;
        wait::until("closed ports and encrypted traffic", check_private).await?;
        futures::future::try_join_all(loads.map(expect_no_failures)).await?;
        for (container, instance) in peers[..2].iter().zip(&instances) {
            container.expect("/instance", instance).await?;
        }
        for plain in &peers[2..] {
            plain.expect("/variable/CACHE_HOST", "127.0.0.1").await?;
        }
        cluster.end()
    })
}

async fn upgrade_and_deploy(
    cluster: &Cluster,
    installed: &InstalledDaemon,
    app: &Project,
    reads: &RunningLoad,
) -> Result<()> {
    reads.wait_for_requests(30).await?;
    let before = app_processes(cluster).await?;
    installed.replace(&binaries()?.fleetd)?;
    installed.upgrade_cluster(cluster).await?;
    expect_format_level(cluster, LEVEL_OF_LAST_RELEASE).await?;
    app.cli.ok(&["cluster", "upgrade", "--finish"]).await?;
    let highest = cluster.api(0)?.status().await?.supported_format_level;
    expect_format_level(cluster, highest).await?;
    expect_network(cluster, "private").await?;
    cluster.wait_for_equal_states(NODES).await?;
    reads.wait_for_requests(30).await?;
    process_tracker::ensure_unchanged(&before, &app_processes(cluster).await?)?;
    expect_current_tools(app).await?;

    let _registry = APP.start_mirror(cluster).await?;
    app.replace("notes/views.py", "} from django", "} after the upgrade")?;
    app.deploy().await?;
    app.expect_page("after the upgrade").await?;
    reads.wait_for_requests(30).await
}

/// The tools of this version work beside the server that the last release has started.
async fn expect_current_tools(app: &Project) -> Result<()> {
    let export = app.cli.ok(&["resources", "export", "database"]).await?;
    ensure!(export.stdout.contains("row-0"), "{export}");
    let print = r#"printf %s "$FLEET_SCRIPT""#;
    let tool = [
        "exec",
        "resource-database",
        "--",
        "bash",
        "-c",
        print,
        "postgres",
    ];
    let script = app.cli.ok(&tool).await?.stdout;
    let current = source_root().join("model/src/data/resource/engine/common.sh");
    ensure!(
        script.starts_with(&std::fs::read_to_string(current)?),
        "{script}"
    );
    Ok(())
}

/// Inserts rows through each ingress in turn, and returns them. Every request must succeed.
async fn insert_rows(
    cluster: &Cluster,
    reads: &RunningLoad,
    is_done: &Cell<bool>,
) -> Result<Vec<String>> {
    let mut rows = Vec::new();
    while !is_done.get() {
        let row = format!("row-{}", rows.len());
        let site = APP.site(cluster.nodes[rows.len() % NODES].http(), "prod");
        site.post("/notes", &row).await?;
        rows.push(row);
        reads.wait_for_requests(3).await?;
    }
    Ok(rows)
}

/// Returns the process that runs each container, and the main processes of gunicorn and PostgreSQL.
async fn app_processes(cluster: &Cluster) -> Result<BTreeSet<Process>> {
    wait::until("the processes of the app", async || {
        let mut all = BTreeSet::new();
        for node in &cluster.nodes {
            let groups = node.cgroups()?;
            all.extend(groups.iter().flat_map(|group| process::in_cgroup(group)));
        }
        let mut found = cluster.frontends();
        ensure!(found.len() == CONTAINERS, "{found:?}");
        for (program, count) in [("gunicorn", NODES), ("postgres", 1)] {
            let servers = main_processes(&all, program);
            ensure!(servers.len() == count, "{program}: {servers:?}");
            found.extend(servers);
        }
        Ok(found)
    })
    .await
}

/// Returns the processes of a program or script, without their own children.
fn main_processes(all: &BTreeSet<Process>, program: &str) -> Vec<Process> {
    let runs = |process: &&Process| process.argv.iter().take(2).any(|a| a.ends_with(program));
    let matching: Vec<_> = all.iter().filter(runs).collect();
    let is_main = |process: &&Process| matching.iter().all(|other| other.pid != process.parent);
    matching.iter().copied().filter(is_main).cloned().collect()
}
