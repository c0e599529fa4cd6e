//! `activate --wait` returns only after every live ingress has confirmed the new routes. While one
//! ingress is frozen, the command waits and names its node. After it has returned, the old release
//! serves no request. `deploy` stops waiting for an ingress that stays frozen, and warns about it.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::live_output::LiveOutput;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults, wait};

#[tokio::test(flavor = "multi_thread")]
async fn an_activation_waits_for_a_frozen_ingress_and_names_its_node() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    let next = sources.load_version(&cli, "two").await?;

    let victim = &cluster.nodes[2];
    let frozen = faults::freeze(victim, Role::Ingress)?;
    let mut activate_command =
        cli.spawn(&["env", "prod", "activate", &next, "-a", app::APP, "--wait"])?;
    let output = LiveOutput::capture(&mut activate_command)?;

    let api = cluster.api(0)?;
    let reason = wait::until("a waiting reason that names the node", async || {
        let description = api.environment(app::APP, "prod").await?;
        let reasons: Vec<String> = description.waiting.into_iter().map(|w| w.text).collect();
        reasons
            .iter()
            .find(|text| text.contains(&victim.name))
            .cloned()
            .with_context(|| format!("waiting for {reasons:?}"))
    })
    .await?;
    // The command may name the node later than the API does, so the ingress stays frozen until the
    // command has printed it.
    wait::until("the command to name the node", async || {
        let printed = output.so_far();
        ensure!(printed.contains(&victim.name), "it printed: {printed}");
        Ok(())
    })
    .await?;
    ensure!(
        activate_command.try_wait()?.is_none(),
        "the command returned although {reason}"
    );

    frozen.thaw();
    let status = activate_command.wait().await?;
    let returned_at = Instant::now();
    ensure!(
        status.success(),
        "it ended with {status}: {}",
        output.so_far()
    );

    let load = app::traffic(cluster.ingresses(), 150).start();
    load.wait_for_requests(300).await?;
    let history = load.stop().await?.since(returned_at);
    ensure!(history.failed() == 0, "{history}");
    ensure!(
        app::responses_from(&history, "one") == 0,
        "the old release served requests: {history}"
    );
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_warns_about_an_unresponsive_ingress() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut sources = Shop::create(cluster.path())?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    cli.ok(&["apps", "create", app::APP]).await?;
    // Turns off the period after a deploy in which a failing release is rolled back.
    cli.ok(&["env", "guard", "prod", "0"]).await?;
    let node = &cluster.nodes[0];
    let warning = format!("the ingress of node {} does not respond", node.name);

    let frozen = faults::freeze(node, Role::Ingress)?;
    sources.commit_version("one")?;
    let printed = cli.ok(&["deploy"]).await?.stderr;
    ensure!(printed.contains(&warning), "it printed: {printed}");

    frozen.thaw();
    wait::until("the ingress to serve the release", async || {
        app::expect_version(cluster.ingresses()[0], "one").await
    })
    .await?;
    sources.commit_version("two")?;
    let printed = cli.ok(&["deploy"]).await?.stderr;
    ensure!(!printed.contains(&warning), "it printed: {printed}");
    cluster.end()
}
