//! Clocks move beyond the 90 days that a node certificate lasts.

use std::fs;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::history::Outcome;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::version_app;
use fleet_cluster_tests::{clocks, faults, wait, workload};

use super::{Traffic, activate, check_writes, print_recovery, status, wait_for_recorded_addresses};

#[tokio::test(flavor = "multi_thread")]
async fn certificates_that_expire_under_load_or_while_nodes_are_off_are_renewed() -> Result<()> {
    if !clocks::available() {
        return Ok(());
    }
    let mut cluster = Cluster::start_with_clocks(3).await?;
    let releases = version_app::deploy(&cluster, &["one", "two"]).await?;
    let traffic = Traffic::start(&cluster, cluster.cli.clone()).await?;

    // A renewal in time costs no request.
    set_clocks_and_await_renewal(&cluster, 80).await?;

    let began = Instant::now();
    set_clocks_and_await_renewal(&cluster, 200).await?;
    print_recovery("certificates expired while running", began);
    wait_until_ingresses_connect(&cluster).await?;
    let expired = began..Instant::now();
    // Open connections outlive a certificate. Killing the leader forces new connections, which use
    // the renewed certificates.
    faults::kill(&cluster.nodes[cluster.leader().await?], Role::Control).await?;
    activate(&cluster, &releases[1]).await?;
    // With expired certificates, an ingress cannot open a further connection to another node.
    let writes = traffic
        .stop_excusing(|it| {
            matches!(it.outcome, Outcome::Response { status: 503, .. })
                && it.sent < expired.end
                && it.ended() > expired.start
        })
        .await?;

    let before = expiry_dates(&cluster).await?;
    power_off_and_set_clocks(&cluster, 300).await?;
    let began = Instant::now();
    for node in &mut cluster.nodes {
        node.start().await?;
    }
    wait_until_renewed(&cluster, &before).await?;
    activate(&cluster, &releases[0]).await?;
    print_recovery("certificates expired while off", began);
    check_writes(&cluster, &writes).await?;

    // Two nodes are lost permanently. The third returns with an expired certificate and a new
    // address.
    let before = expiry_dates(&cluster).await?;
    power_off_and_set_clocks(&cluster, 400).await?;
    // To 127.0.0.2.
    cluster.nodes[0].move_api(2);
    cluster.kill_permanently(2)?;
    cluster.kill_permanently(1)?;
    cluster.nodes[0].start().await?;
    let recover = ["cluster", "recover", "--from", "this-node", "--no-confirm"];
    cluster.cli_on(&cluster.nodes[0]).ok(&recover).await?;
    wait_until_renewed(&cluster, &before).await?;
    wait_for_recorded_addresses(&cluster).await?;
    activate(&cluster, &releases[1]).await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn only_a_member_with_its_newest_key_renews_an_expired_certificate() -> Result<()> {
    if !clocks::available() {
        return Ok(());
    }
    let mut cluster = Cluster::start_with_clocks(1).await?;
    for name in ["interrupted", "outdated", "removed"] {
        let node = cluster.start_unjoined_named(name).await?;
        cluster.join_with_role(node, "worker", &[]).await?;
    }
    let file = |node: &Node| node.dir.join("trust/node.toml");
    let [interrupted, outdated] = [1, 2].map(|index| file(&cluster.nodes[index]));
    let first = [fs::read(&interrupted)?, fs::read(&outdated)?];

    // A regular renewal replaces the keys.
    set_clocks_and_await_renewal(&cluster, 80).await?;
    let before = expiry_dates(&cluster).await?;
    faults::power_off(&cluster.nodes[3]).await?;
    cluster
        .cli
        .retry(&["node", "remove", "removed", "--force", "--no-confirm"])
        .await?;
    power_off_and_set_clocks(&cluster, 200).await?;

    // Simulates two faults: `interrupted` lost power before it stored the response to its renewal,
    // and `outdated` starts from an old copy of its disk.
    let second: toml::Table = fs::read_to_string(&interrupted)?.parse()?;
    let key = second["key"].as_str().context("node.toml has no key")?;
    fs::write(interrupted.with_file_name("renewal-key"), key)?;
    fs::write(&interrupted, &first[0])?;
    fs::write(&outdated, &first[1])?;
    for node in &mut cluster.nodes {
        node.start().await?;
    }
    wait_until_renewed(&cluster, &before[..2]).await?;
    for (index, reason) in [(2, "another key"), (3, "was removed")] {
        let node = &cluster.nodes[index];
        wait::until(reason, async || {
            let refused = status(&cluster, node, "refused").await?;
            ensure!(refused.contains(reason), "{refused:?}");
            Ok(())
        })
        .await?;
        let expires = status(&cluster, node, "certificate_expires").await?;
        ensure!(expires <= before[index], "{} has renewed", node.name);
    }
    cluster.end()
}

async fn set_clocks_and_await_renewal(cluster: &Cluster, day: i64) -> Result<()> {
    let before = expiry_dates(cluster).await?;
    for node in &cluster.nodes {
        clocks::set(node, day * clocks::DAY)?;
    }
    wait_until_renewed(cluster, &before).await
}

/// The processes of a node load a certificate later than its agent. So many slow requests at once
/// need new connections.
async fn wait_until_ingresses_connect(cluster: &Cluster) -> Result<()> {
    for ingress in cluster.ingresses() {
        wait::until("new connections to the frontends", async || {
            let history = workload::burst(ingress, &version_app::host(), "/slow", 100, 100).await;
            ensure!(history.failed() == 0, "{history}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn power_off_and_set_clocks(cluster: &Cluster, day: i64) -> Result<()> {
    for node in &cluster.nodes {
        faults::power_off(node).await?;
        clocks::set(node, day * clocks::DAY)?;
    }
    Ok(())
}

/// Returns the dates in RFC 3339 form, which sorts by time.
async fn expiry_dates(cluster: &Cluster) -> Result<Vec<String>> {
    let mut dates = Vec::new();
    for node in &cluster.nodes {
        dates.push(status(cluster, node, "certificate_expires").await?);
    }
    Ok(dates)
}

/// Waits until each certificate expires later than `before`.
async fn wait_until_renewed(cluster: &Cluster, before: &[String]) -> Result<()> {
    for (node, before) in cluster.nodes.iter().zip(before) {
        wait::until("a new certificate", async || {
            let expires = status(cluster, node, "certificate_expires").await?;
            ensure!(expires > *before, "it expires at {expires}");
            Ok(())
        })
        .await
        .with_context(|| node.last_log_lines())?;
    }
    Ok(())
}
