//! Canaries under load and faults, dry runs, and promotions between environments.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster, faults, images::Project, process::Role, releases, wait,
};

use crate::domains::curl;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_shares_hold_when_the_leader_and_an_ingress_are_killed() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let app = releases::create(&cluster).await?;
    app.deploy().await?;
    ensure!(releases::broken_canary(&app).await? > 0);

    app.cli.line("env set VERSION=two").await?;
    app.append("fleet.yml", "canary: [20, 60]\n")?;
    app.cli.line("deploy --no-wait").await?;
    wait::until("the first step", async || {
        ensure!(app.cli.json(&["canary"]).await?["percent"] == 20);
        Ok(())
    })
    .await?;
    app.cli.line("canary pause --wait").await?;
    let clients = new_clients(&cluster, &app).await?;

    let (leader, load) = (cluster.leader().await?, app.load(150));
    let ingress = faults::kill(&cluster.nodes[0], Role::Ingress).await?;
    faults::kill(&cluster.nodes[leader], Role::Control).await?;
    faults::wait_for_replacement(&cluster.nodes[0], &ingress).await?;
    app.get("web", "/").await?;
    let restarted = Instant::now();
    load.wait_for_requests_within(1_500, Duration::from_secs(120))
        .await?;
    let history = load.so_far();
    for ingress in cluster.ingresses() {
        let bodies = Vec::from_iter(
            history
                .exchanges
                .iter()
                .filter(|it| it.ingress == ingress)
                .filter_map(|it| it.body()),
        );
        let percent = 100 * bodies.iter().filter(|it| **it == "two").count() / bodies.len();
        // More than five standard deviations. By the counts of frontends, it would be 50.
        ensure!((10..=30).contains(&percent), "{ingress}: {percent} %");
    }
    for (cookie, version) in &clients {
        ensure!(
            curl(&cluster, &format!("-b {cookie} {}", app.host("web")))
                .await?
                .1
                == *version
        );
    }

    cluster.wait_until_ready().await?;
    app.cli.line("canary resume").await?;
    let output = app.cli.line("promote").await?;
    ensure!(
        output.contains("Canary at 20 % passed: 0 of") && output.contains("Canary at 60 % passed"),
        "{output}"
    );
    let history = load.stop().await?;
    ensure!(
        history.exchanges.iter().all(
            |it| it.succeeded() || it.ingress == cluster.nodes[0].http() && it.sent < restarted
        ),
        "{history}"
    );
    for (cookie, _) in &clients {
        ensure!(
            curl(&cluster, &format!("-b {cookie} {}", app.host("web")))
                .await?
                .1
                == "two"
        );
    }
    ensure!(app.cli.line("audit").await?.contains("action=pause"));
    cluster.end()
}

/// Returns the cookies and versions of at least five clients of each release.
async fn new_clients(cluster: &Cluster, app: &Project) -> Result<Vec<(String, String)>> {
    let mut clients: Vec<(String, String)> = Vec::new();
    while ["one", "two"]
        .iter()
        .any(|version| clients.iter().filter(|it| it.1 == *version).count() < 5)
    {
        ensure!(clients.len() < 300, "{clients:?}");
        let (head, version) = curl(cluster, &app.host("web")).await?;
        clients.push((
            head.split([' ', ';'])
                .find(|it| it.starts_with("fleet_canary="))
                .context("no cookie")?
                .to_owned(),
            version,
        ));
    }
    Ok(clients)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_changes_nothing_and_a_promotion_takes_the_same_build() -> Result<()> {
    let cluster = Cluster::start(2).await?;
    let app = releases::create(&cluster).await?;
    let cli = &app.cli;
    cli.line("env create staging").await?;
    cli.expect_failure(
        3,
        &["no release is active in staging"],
        &["promote", "--from", "staging"],
    )
    .await?;
    cli.line("env set VERSION=staged -e staging").await?;
    let staged = cli.json(&["deploy", "-e", "staging"]).await?;
    cli.expect_failure(
        4,
        &["fleet promote --from staging -e prod"],
        &["promote", staged["release_id"].as_str().context("no id")?],
    )
    .await?;
    let promoted = cli.json(&["promote", "--from", "staging"]).await?;
    ensure!(
        promoted["plan"]["build_id"] == staged["build_id"] && app.get("web", "/").await? == "one",
        "{promoted}"
    );
    ensure!(
        cli.line("promote --from staging")
            .await?
            .contains("Nothing to change")
    );

    let before = (cli.json(&["releases"]).await?, cluster.frontends());
    app.append(
        "fleet.yml",
        "    scale: {count: 3, memory: 64}\ngenerate: [KEY]\n",
    )?;
    let plan = cli.line("deploy --dry-run").await?;
    for text in [
        "web: 2 -> 3 frontends",
        "variables added: KEY",
        "+    scale:",
        "It fits",
        "lose their quorum",
    ] {
        ensure!(plan.contains(text), "{plan}");
    }
    app.replace("fleet.yml", "memory: 64", "memory: 9000000")?;
    cli.expect_failure(3, &["too little free memory"], &["deploy", "--dry-run"])
        .await?;
    cli.expect_failure(2, &["ascending"], &["deploy", "--canary", "50,5"])
        .await?;
    ensure!(before == (cli.json(&["releases"]).await?, cluster.frontends()));
    ensure!(
        cli.ok(&["cluster", "status"])
            .await?
            .stderr
            .contains("would not survive the loss of node")
    );
    cluster.end()
}
