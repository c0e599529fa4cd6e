//! An outage reaches every surface of those who may see its app, and no other.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use fleet_cluster_tests::{binaries::source_root, cluster::Cluster, wait};
use serde_json::Value;
use tokio::sync::watch;

use super::{invite, prints, project, refused, servers};

const KEY: &str = "down:shop/prod:web";
const DEADLINE: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_is_listed_sent_and_hidden_from_other_apps() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (cli, inbox) = (&cluster.cli, Arc::new(watch::Sender::new(Vec::new())));
    let received = inbox.clone();
    let url = servers::http(move |_, request| {
        received
            .send_modify(|all| all.push(format!("{} {}", request.uri().path(), request.body())));
        let is_first = received
            .borrow()
            .iter()
            .filter(|it| it.starts_with("/busy"))
            .count()
            == 1;
        match request.uri().path() {
            "/gone" => (410, Value::Null),
            "/busy" if is_first => (429, Value::Null),
            _ => (200, Value::Null),
        }
    })
    .await?;
    let count = |path: &str, text: &str| {
        inbox
            .borrow()
            .iter()
            .filter(|it| it.starts_with(path) && it.contains(text))
            .count()
    };

    // The app runs as long as this server answers with 200.
    let is_up = watch::Sender::new(true);
    let status = is_up.subscribe();
    let gate =
        servers::http(move |_, _| (if *status.borrow() { 200 } else { 503 }, Value::Null)).await?;
    let manifest = format!(
        "services: {{web: {{scale: 1, command: [/bin/sh, -c, 'while curl -sf {gate}; do sleep 1; done; exit 7']}}}}"
    );
    let shop = project(&cluster, "shop", &manifest).await?;
    shop.cli.line("env guard prod 0").await?;
    shop.cli.line("deploy").await?;
    project(&cluster, "blog", "services: {}").await?;
    let (blogger, _) = invite(&cluster, "blogger", "admin", "blog").await?;
    for arguments in ["/all", "/blog --scope blog", "/gone", "/busy"] {
        cli.line(&format!("notifications add {url}{arguments}"))
            .await?;
    }
    refused(
        cli,
        &format!("notifications heartbeat {url}/gone"),
        &["410", "nothing was changed"],
    )
    .await?;
    cli.line(&format!("notifications heartbeat {url}/beat"))
        .await?;
    cli.line("status --check").await?;

    is_up.send_replace(false);
    wait::until_within("the message", DEADLINE, async || {
        ensure!(
            count("/all", KEY) == 1 && count("/busy", KEY) == 2,
            "{:?}",
            inbox.borrow()
        );
        prints(cli, "problems", &[KEY, "is added again"]).await
    })
    .await?;
    prints(cli, "status", &["web has no healthy frontend"]).await?;
    let gauge = r#"fleet_problem{kind="DOWN",severity="critical",app="shop",environment="prod",subject="web"}"#;
    ensure!(cluster.nodes[0].control_metric(gauge).await? == 1);
    cli.expect_failure(1, &["fleet problems"], &["status", "--check"])
        .await?;
    for line in ["problems", "status --check", "why", "events -a blog"] {
        let output = prints(&blogger, line, &[]).await?;
        ensure!(!output.contains("shop"), "{output}");
    }
    let muted = blogger.run(&["problems", "mute", KEY]).await?;
    let unknown = blogger
        .run(&["problems", "mute", "down:shoq/prod:web"])
        .await?;
    ensure!(
        muted.code != 0 && muted.stderr == unknown.stderr.replace("shoq", "shop"),
        "{muted}"
    );
    refused(&blogger, "problems mute backup-failed", &["admin"]).await?;
    cli.line(&format!("problems mute {KEY} --for 2h")).await?;
    prints(cli, "problems", &["muted until"]).await?;
    run_remedies(&cluster).await?;

    shop.write(
        "fleet.yml",
        "services: {web: {scale: 1, command: [/bin/sleep, '600']}}",
    )?;
    shop.cli.line("deploy").await?;
    wait::until_within("the end, and a second heartbeat", DEADLINE, async || {
        ensure!(
            count("/all", "Resolved: web") == 1 && count("/beat", "") > 1,
            "{:?}",
            inbox.borrow()
        );
        Ok(())
    })
    .await?;
    ensure!(
        [
            count("/all", "shop"),
            count("/blog", "shop"),
            count("/gone", "shop")
        ] == [2, 0, 1],
        "{:?}",
        inbox.borrow()
    );
    cluster.end()
}

/// Each scrape evaluates the list, which reads values that each commit writes.
#[tokio::test(flavor = "multi_thread")]
async fn scrapes_during_commits_do_not_block_the_control_process() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let commit = async {
        for number in 0..60 {
            cluster.cli.line(&format!("node moves {number}")).await?;
            cluster.cli.line("why").await?;
        }
        anyhow::Ok(())
    };
    let scrape = async || loop {
        cluster.nodes[0]
            .control_metric("fleet_control_applied_index")
            .await?;
    };
    tokio::select! {
        ended = commit => ended?,
        failed = scrape() => return failed,
        failed = scrape() => return failed,
    }
    cluster.end()
}

/// Runs the command of every kind of problem.
async fn run_remedies(cluster: &Cluster) -> Result<()> {
    let table = std::fs::read_to_string(source_root().join("model/src/team/problem/kinds.rs"))?;
    let commands = BTreeSet::from_iter(table.split('"').filter_map(|it| it.strip_prefix("fleet ")));
    ensure!(commands.len() > 10, "{commands:?}");
    for command in commands {
        let line = command
            .replace("{flags}", "-e prod -a shop")
            .replace("{subject}", &cluster.nodes[0].name);
        cluster.cli.line(&line).await?;
    }
    Ok(())
}
