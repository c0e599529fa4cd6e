//! The private network, with containers, plain processes and resources on three nodes in network
//! namespaces. The checks share one cluster, because its start takes most of the time.

mod exposure;
mod isolation;
mod shop;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::Framework;
use fleet_cluster_tests::peers::{self, Peer, container};
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::programs::run;
use fleet_cluster_tests::{faults, wait};

use self::shop::Shop;
use super::isolated_with_databases;
use crate::moves::node_of;

/// It has the same images.
const BASE: Framework = Framework::DJANGO;

#[test]
#[ignore = "long"]
fn traffic_is_encrypted_isolated_and_independent_of_the_control_plane() -> Result<()> {
    isolated_with_databases(BASE, async {
        let mut cluster = Cluster::start_in_namespaces(3).await?;
        let registry = BASE.start_mirror(&cluster).await?;
        let _forwarding = cluster.lan()?.forward(registry.address())?;
        let shop = Shop::deploy(&cluster).await?;
        // These do not depend on each other, so one run reports all that fail.
        let results = [
            exposure::check_capture(&cluster, &shop)
                .await
                .context("capture"),
            exposure::check_ports(&cluster).await.context("ports"),
            isolation::check_own_environment(&shop)
                .await
                .context("own environment"),
            isolation::check_other_app(&cluster, &shop)
                .await
                .context("other app"),
            move_resource(&cluster, &shop).await.context("move"),
            end_control_plane(&mut cluster, &shop)
                .await
                .context("no control plane"),
        ];
        let errors = Vec::from_iter(
            results
                .into_iter()
                .filter_map(Result::err)
                .map(|it| format!("{it:#}")),
        );
        ensure!(errors.is_empty(), "{}", errors.join("\n\n"));
        cluster.end()
    })
}

#[test]
fn short_paths_bypass_the_gateway_and_end_with_the_access() -> Result<()> {
    isolated_with_databases(BASE, async {
        let cluster = Cluster::start(1).await?;
        let _registry = BASE.start_mirror(&cluster).await?;
        let head = "resources: {queue: {type: redis, allow: [shop]}}";
        let ledger = container("ledger", 0, "port: 3000, resources: [queue], allow: [shop]");
        let billing = peers::deploy(&cluster, "billing", head, &[ledger]).await?;
        let raw = "port: 3000, securityContext: {capabilities: {add: [NET_RAW]}}";
        let services = [container("web", 0, "port: 3000"), container("raw", 0, raw)];
        let shop = peers::deploy(&cluster, "shop", "", &services).await?;
        let [web, raw] = ["web", "raw"].map(|name| Peer::new(&cluster, 0, &shop, name));
        raw.ask(isolation::HOLD_QUEUE).await?;

        let frozen = faults::freeze(&cluster.nodes[0], Role::Gateway)?;
        web.expect(isolation::CALL_LEDGER, "ledger").await?;
        web.ask(isolation::HOLD_QUEUE).await?;
        drop(frozen);
        faults::kill(&cluster.nodes[0], Role::Gateway).await?;
        web.ask("/ping").await?;
        raw.expect_failure("/ping").await?;

        billing.replace("fleet.yml", "[shop]", "[other]")?;
        billing.deploy().await?;
        isolation::wait_for_end_of_access(&web).await?;
        cluster.end()
    })
}

/// A plain process keeps running with the same URL.
async fn move_resource(cluster: &Cluster, shop: &Shop) -> Result<()> {
    let (cli, plain) = (&shop.project.cli, &shop.plain);
    let (instance, url) = (
        plain.ask("/instance").await?,
        plain.ask("/variable/CACHE_URL").await?,
    );
    ensure!(url.contains("@127.0.0.1:"), "{url}");
    let source = node_of(cluster, cli, "cache").await?;
    // The plain process is on node2.
    let target = if source == 0 { "node3" } else { "node1" };
    cli.ok(&["volumes", "move", "cache", "--to", target])
        .await?;
    shop.wait_for_all_paths().await?;
    plain.expect("/instance", &instance).await?;
    plain.expect("/variable/CACHE_URL", &url).await
}

/// Kills all agents and control processes, and then reboots the nodes without the latter.
async fn end_control_plane(cluster: &mut Cluster, shop: &Shop) -> Result<()> {
    let mut frozen = Vec::new();
    for node in &cluster.nodes {
        faults::kill(node, Role::Agent).await?;
        // It would restart the control process.
        frozen.push(faults::freeze(node, Role::Supervisor)?);
        faults::kill(node, Role::Control).await?;
    }
    shop.check_all_paths().await?;

    let mut port_blockers = Vec::new();
    for index in 0..cluster.nodes.len() {
        cluster.nodes[index].end()?;
        let (host, api) = (cluster.lan()?.lan_host(index)?, cluster.nodes[index].api());
        run(host.command(Path::new("nft")).arg("flush ruleset"))?;
        port_blockers.push(wait::until("the port of control", async || host.listen(api)).await?);
    }
    for node in &mut cluster.nodes {
        node.start().await?;
    }
    shop.wait_for_all_paths()
        .await
        .with_context(|| format!("after a reboot; {}", cluster.logs()))?;
    for node in &cluster.nodes {
        let open = node.open_ports(node.frontend_ports.clone())?;
        ensure!(
            open.is_empty(),
            "open on {} after a reboot: {open:?}",
            node.name
        );
    }
    Ok(())
}
