//! Timers from a manifest and from crontabs, on real nodes whose clocks jump past the scheduled
//! time.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::{Cli, NOT_FOUND, REFUSED};
use fleet_cluster_tests::clocks::{self, DAY};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::repository::Repository;
use fleet_cluster_tests::{faults, wait};
use serde_json::Value;

const MANIFEST: &str = r#"
services:
  web: {command: sleep 3600, scale: {count: 1}}
  tasks: {command: "false", scale: {count: 0}}
timers:
  report:
    command: [sh, report.sh, "${WORD}"]
    schedule: "0 ${HOUR} * * ?"
    service: tasks
    parallelCount: 2
  alone: {command: sleep 3600, schedule: "0 0 31 2 *", service: tasks, concurrency: forbid}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn timers_run_once_when_the_leader_is_killed_at_the_scheduled_time() -> Result<()> {
    if !clocks::available() {
        return Ok(());
    }
    let cluster = Cluster::start_with_clocks(3).await?;
    let cli = deploy(&cluster).await?;
    let list = cli.ok(&["timers"]).await?.stdout;
    ensure!(
        list.contains("crontab-fe-1") && list.contains("never"),
        "{list}"
    );

    let leader = cluster.leader().await?;
    for node in &cluster.nodes {
        clocks::set(node, DAY)?;
    }
    faults::kill(&cluster.nodes[leader], Role::Control).await?;
    cluster.wait_until_ready().await?;
    // The timer, the exit status and the logged line of each job.
    let expected = [
        ("crontab-admin-1", 0, "100% admin"),
        ("crontab-fe-1", 0, "fe 0"),
        ("report", 0, "two words 0"),
        ("report", 1, "two words 1"),
    ];
    wait::until_true("the runs have ended", async || {
        let runs = history(&cli).await.unwrap_or_default();
        runs.len() >= expected.len() && runs.iter().all(|run| run["ended"].is_string())
    })
    .await?;
    let runs = history(&cli).await?;
    ensure!(runs.len() == expected.len(), "{runs:?}");
    for (run, (timer, status, line)) in runs.iter().zip(expected) {
        ensure!(
            run["timer"] == timer && run["exit_status"] == status,
            "{run}"
        );
        ensure!(run["duration_ms"].is_u64(), "{run}");
        let job = run["job"].as_str().context("no job")?;
        wait::until_true(&format!("{job} has logged {line:?} once"), async || {
            let logs = cli.ok(&["logs", job]).await;
            logs.is_ok_and(|logs| logs.stdout.matches(line).count() == 1)
        })
        .await?;
    }

    let manual = cli
        .ok(&["timers", "run", "crontab-admin-1", "--wait"])
        .await?
        .stdout;
    ensure!(
        manual.contains("complete") && manual.contains("run by"),
        "{manual}"
    );
    cli.expect_failure(
        1,
        &["fleet logs tasks-"],
        &["timers", "run", "report", "--wait"],
    )
    .await?;
    cli.expect_failure(NOT_FOUND, &["did you mean"], &["timers", "run", "reports"])
        .await?;
    cli.ok(&["timers", "run", "alone"]).await?;
    cli.expect_failure(REFUSED, &["Forbid"], &["timers", "run", "alone"])
        .await?;
    cluster.wait_for_equal_states(3).await?;
    cluster.end()
}

/// Deploys timers that are due in about twelve hours.
async fn deploy(cluster: &Cluster) -> Result<Cli> {
    let hour = (SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() / 3600 + 12) % 24;
    // For existing crontabs, fleet accepts `is-fleet-node-active`, which always succeeds, and maps
    // `/home/deploy/app/public` to the app's directory.
    let entry = format!(
        "0 {hour} * * * /usr/local/bin/is-fleet-node-active && sh /home/deploy/app/public/report.sh"
    );
    let mut repository = Repository::create(&cluster.path().join("cron"))?;
    repository.write("fleet.yml", MANIFEST)?;
    repository.write(".dockerignore", ".*\n")?;
    repository.write("report.sh", "echo \"$1 $TIMER_INDEX\"; exit $TIMER_INDEX\n")?;
    repository.write(
        ".crontab-admin",
        &format!("WHO=admin\r\n{entry} \"100\\% $WHO\"\r\n"),
    )?;
    repository.write(".crontab-fe", &format!("{entry} $(x=fe; echo ${{x}})"))?;
    repository.commit("Add timers")?;
    let cli = cluster.cli.in_dir(&repository.dir);
    cli.ok(&["apps", "create", "cron"]).await?;
    // Turns off the guard period, in which a deploy waits to see whether the new release fails.
    cli.ok(&["env", "guard", "prod", "0"]).await?;
    cli.ok(&["env", "set", "WORD=two words", &format!("HOUR={hour}")])
        .await?;
    cli.ok(&["deploy", "--wait"]).await?;
    Ok(cli)
}

async fn history(cli: &Cli) -> Result<Vec<Value>> {
    let output = cli.ok(&["timers", "history", "-o", "json"]).await?;
    Ok(serde_json::from_str(&output.stdout)?)
}
