//! Faults of gateways and of the paths between them, with plain processes.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::binaries::binaries;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{DEADLINE, Project};
use fleet_cluster_tests::netns::{Capture, Firewall, Lan};
use fleet_cluster_tests::peers::{self, Peer, plain};
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::workload::RunningLoad;
use fleet_cluster_tests::{faults, long_run, process_tracker, wait};

/// The nodes of the services. Requests enter at the first node, unless a test names another.
const API: usize = 1;
const WEB: usize = 2;

/// Makes `web` open a new connection to `api`.
const CALL_API: &str = "/get/API_URL/name";

/// A service with two frontends on `node`, so that the ingress can repeat a request that was cut.
fn pair(node: usize) -> String {
    plain(&format!("pair{node}"), node, "port: 3000").replace("scale: 1", "scale: 2")
}

struct App {
    project: Project,
    web: Peer,
    api: Peer,
}

impl App {
    async fn deploy(cluster: &Cluster) -> Result<App> {
        let services = [
            plain("api", API, "port: 3000, links: [web]"),
            plain("web", WEB, "port: 3000, links: [api]"),
            pair(API),
            pair(WEB),
        ];
        let project = peers::deploy(cluster, "shop", "", &services).await?;
        let [web, api] = ["web", "api"].map(|name| Peer::new(cluster, 0, &project, name));
        web.wait_for(CALL_API, "api").await?;
        api.wait_for("/get/WEB_URL/name", "web").await?;
        Ok(App { project, web, api })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn links_outlast_gateways_and_the_ca_but_not_the_removal_of_their_node() -> Result<()> {
    if !Lan::available() {
        return Ok(());
    }
    let mut cluster = Cluster::start_in_namespaces(3).await?;
    let app = App::deploy(&cluster).await?;
    let frontends = cluster.frontends();
    replace_gateways(&mut cluster, &app)
        .await
        .context("replacing gateways")?;
    rotate_ca(&mut cluster, &app)
        .await
        .context("rotating the CA")?;
    // This also empties the pools, so the surviving processes must use their new certificates.
    for node in [API, WEB] {
        kill_gateway(&cluster, &app, node)
            .await
            .with_context(|| format!("killing the gateway of node{}", node + 1))?;
    }
    process_tracker::ensure_unchanged(&frontends, &cluster.frontends())?;
    remove_node(&cluster, &app)
        .await
        .context("removing a node")?;
    cluster.end()
}

async fn expect_no_failures(load: RunningLoad) -> Result<()> {
    load.wait_for_requests(20).await?;
    load.stop_without_failures().await.map(drop)
}

async fn replace_gateways(cluster: &mut Cluster, app: &App) -> Result<()> {
    app.web.ask("/hold/API_URL/1").await?;
    let (load, mut replaced) = (app.web.load(CALL_API), Vec::new());
    for index in [API, WEB] {
        let node = &mut cluster.nodes[index];
        let ingress = node.process(Role::Ingress)?;
        replaced.push((index, node.process(Role::Gateway)?));
        node.configure("client_idle_timeout = 76")?;
        faults::kill(node, Role::Agent).await?;
        node.start().await?;
        // The agent replaces the ingress last.
        faults::wait_for_replacement(node, &ingress).await?;
        cluster.wait_until_ready().await?;
    }
    expect_no_failures(load).await?;
    app.web.expect("/ping", "PING").await?;
    app.web.ask("/release").await?;
    for (index, old) in replaced {
        faults::wait_for_replacement(&cluster.nodes[index], &old).await?;
    }
    app.web.expect(CALL_API, "api").await
}

async fn rotate_ca(cluster: &mut Cluster, app: &App) -> Result<()> {
    app.web.ask("/hold/API_URL/1").await?;
    let load = app.web.load(CALL_API);
    let rotation = cluster.cli.json(&["cluster", "ca", "rotate"]).await?;
    let new = rotation["ca_fingerprint"]
        .as_str()
        .with_context(|| rotation.to_string())?;
    let both = format!("{},{new}", cluster.credentials.ca_fingerprint);
    let cli = cluster.cli.with_env("FLEET_CA_FINGERPRINT", &both);
    wait::until_within("the old CA to be dropped", DEADLINE, async || {
        load.wait_for_requests(5).await?;
        let status = cli.json(&["cluster", "status"]).await?;
        ensure!(
            status["ca_fingerprints"] == serde_json::json!([new]),
            "{status}"
        );
        Ok(())
    })
    .await?;
    cluster.credentials.ca_fingerprint = new.to_owned();
    cluster.update_cli_addresses();
    expect_no_failures(load).await?;
    app.web.expect("/ping", "PING").await?;
    // The load has left fewer connections in the pool, so these need handshakes.
    app.web.expect("/hold/API_URL/64", "ok").await
}

async fn kill_gateway(cluster: &Cluster, app: &App, node: usize) -> Result<()> {
    app.web.ask("/start_download/API_URL").await?;
    let load = Peer::new(cluster, 0, &app.project, &format!("pair{node}")).load("/name");
    load.wait_for_requests(20).await?;
    let killed = faults::kill(&cluster.nodes[node], Role::Gateway).await?;
    faults::wait_for_replacement(&cluster.nodes[node], &killed).await?;
    app.web.wait_for(CALL_API, "api").await?;
    app.web.expect("/finish_download", "reset").await?;
    expect_no_failures(load).await
}

/// The node does not learn of its removal, so only the other gateway can end its access.
async fn remove_node(cluster: &Cluster, app: &App) -> Result<()> {
    let web = Peer::new(cluster, WEB, &app.project, "web");
    let api_ports = cluster.nodes.iter().map(|it| it.api().port());
    let _blocked = Firewall::block(cluster.lan()?, WEB, api_ports)?;
    web.ask("/hold/API_URL/1").await?;
    let remove = [
        "node",
        "remove",
        &cluster.nodes[WEB].name,
        "--force",
        "--no-confirm",
    ];
    cluster.cli_to(&[0, API]).retry(&remove).await?;
    wait::until("the open connection to end", async || {
        web.expect_failure("/ping").await
    })
    .await?;
    web.expect_failure(CALL_API).await?;
    app.api.expect("/name", "api").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn workers_behind_nat_serve_until_the_gateway_ports_are_blocked() -> Result<()> {
    if !Lan::available() {
        return Ok(());
    }
    let lan = Lan::create(3)?;
    let _nat = [Firewall::nat(&lan, API)?, Firewall::nat(&lan, WEB)?];
    let mut cluster = Cluster::start_in(lan, 1, &binaries()?.fleetd).await?;
    for name in ["node2", "node3"] {
        let node = cluster.start_unjoined_named(name).await?;
        cluster.join_with_role(node, "worker", &[]).await?;
    }
    let app = App::deploy(&cluster).await?;
    let load = app.web.load(CALL_API);
    app.web.ask("/checksum/API_URL/10").await?;
    wait::until("the indirect paths", async || {
        let status = cluster.cli.ok(&["cluster", "status"]).await?;
        for path in [
            "node1 to node2 by call-back",
            "node3 to node2 through a control node",
        ] {
            ensure!(status.stdout.contains(path), "no {path:?} in {status}");
        }
        ensure!(!status.stdout.contains("cannot connect"), "{status}");
        Ok(())
    })
    .await?;
    expect_no_failures(load).await?;

    block_gateways(&cluster, &app).await?;
    if long_run() {
        app.web.wait_for(CALL_API, "api").await?;
    }
    cluster.end()
}

async fn block_gateways(cluster: &Cluster, app: &App) -> Result<()> {
    let (lan, worker) = (cluster.lan()?, &cluster.nodes[API]);
    // Every path includes the first node.
    let _blocked = Firewall::block(lan, 0, cluster.nodes.iter().map(|it| it.gateway().port()))?;
    let capture = Capture::start(lan)?;
    let remedy = format!(
        "open TCP port {} of {}",
        worker.gateway().port(),
        worker.gateway().ip()
    );
    let reported = wait::until_within("the problem", DEADLINE, async || {
        let status = cluster
            .cli
            .run(&["cluster", "status", "-o", "json"])
            .await?
            .json()?;
        let mut problems = status["problem_details"].as_array().into_iter().flatten();
        let parts = ["NODE_UNREACHABLE", "node1", "node2", &remedy];
        let is_reported = problems.any(|it| parts.iter().all(|part| it.to_string().contains(part)));
        ensure!(is_reported, "no problem with {parts:?} in {status}");
        Ok(())
    });
    let (reported, response) = tokio::join!(reported, app.api.ask("/name"));
    reported?;
    ensure!(response.is_err(), "a blocked node returned {response:?}");
    let mut packets = capture.take()?;
    ensure!(!packets.is_empty(), "nothing was captured");
    packets.retain(|it| worker.frontend_ports.contains(&it.to.port()));
    ensure!(
        packets.is_empty(),
        "sent directly to a frontend: {packets:?}"
    );
    Ok(())
}
