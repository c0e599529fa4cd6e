//! Promotions to releases that are broken in eight ways. Each is refused or rolled back with a
//! specific error, and the environment returns to its previous state. No request fails, unless the
//! fault appears only after the release has taken over.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::REFUSED;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;
use fleet_proto::v1::EnvironmentDescription;

/// The manifest of `examples/shop` with fast health checks, so that faults are detected quickly.
const MANIFEST: &str = "\
services:
  www:
    command: [/usr/bin/python3, -I, -B, shop.py]
    port: 8000
    health: {path: /health, interval: 1, timeout: 1, grace: 4}
";

/// The variables that make the example app misbehave, and the texts that the error must contain.
/// `|` separates alternatives.
const FAULTS: [(&[&str], &[&str]); 3] = [
    (
        &["FAIL=never-listen"],
        &[
            "within 4 s of its start",
            "is not going to listen because FAIL is set",
        ],
    ),
    // If the sandbox restricts ports, the frontend cannot bind another port at all.
    (
        &["FAIL=wrong-port"],
        &["within 4 s of its start|permission denied"],
    ),
    (&["FAIL=unhealthy"], &["within 4 s of its start", "500"]),
];

/// Faults that appear after the release has taken over. Requests may fail until the rollback, so
/// these run without load.
const LATE_FAULTS: [(&[&str], &[&str]); 3] = [
    (&["FAIL=flap"], &["unhealthy", "status 500"]),
    (
        &["FAIL=crash", "FAIL_AFTER_MS=3000"],
        &["exited with status 70", "crashes because FAIL is set"],
    ),
    (
        &["FAIL=crash", "FAIL_AFTER_MS=13000"],
        &[
            "after the switch to the new release",
            "exited with status 70",
        ],
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn each_fault_is_refused_or_rolled_back_with_a_specific_error() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut sources = Shop::deploy_with_manifest(&cluster, MANIFEST, "good").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    let api = cluster.api(0)?;
    let before = api.environment(app::APP, "prod").await?;
    let load = app::traffic(cluster.ingresses(), 50).start();

    for (variables, expected) in FAULTS {
        let mut words = vec!["env", "set"];
        words.extend(variables);
        words.extend(["--replace", "-a", app::APP]);
        cli.ok(&words).await?;
        expect_rollback(&cluster, &cli, variables[0], expected, &before).await?;
    }

    let failing_step =
        format!("{MANIFEST}    initContainer: {{command: 'echo no schema; exit 3'}}\n");
    sources.repository.write("fleet.yml", &failing_step)?;
    sources.commit_version("init")?;
    cli.ok(&["env", "set", "FAIL=", "--replace", "-a", app::APP])
        .await?;
    cli.ok(&["build", "-a", app::APP]).await?;
    let expected = ["init step exited with status 3", "no schema"];
    expect_rollback(&cluster, &cli, "init", &expected, &before).await?;

    let with_required_variable = format!("environment: [SECRET_KEY]\n{MANIFEST}");
    sources
        .repository
        .write("fleet.yml", &with_required_variable)?;
    sources.commit_version("variable")?;
    let expected_messages = [
        "needs variables that are not set: SECRET_KEY",
        "fleet env set SECRET_KEY=",
    ];
    let deploy_output = cli
        .expect_failure(REFUSED, &expected_messages, &["deploy", "-a", app::APP])
        .await?;
    ensure!(
        !deploy_output.stdout.contains("Uploading"),
        "{deploy_output}"
    );
    cli.ok(&["build", "-a", app::APP]).await?;
    cli.expect_failure(
        REFUSED,
        &expected_messages,
        &["releases", "promote", "-a", app::APP],
    )
    .await?;
    wait_for_previous_state(&cluster, &before).await?;

    load.stop_without_failures().await?;

    sources.repository.write("fleet.yml", MANIFEST)?;
    sources.commit_version("late")?;
    cli.ok(&["build", "-a", app::APP]).await?;
    for (variables, expected) in LATE_FAULTS {
        let mut words = vec!["env", "set"];
        words.extend(variables);
        words.extend(["--replace", "-a", app::APP]);
        cli.ok(&words).await?;
        expect_rollback(&cluster, &cli, variables[0], expected, &before).await?;
    }
    expect_typed_rollbacks(&cli, FAULTS.len() + 1 + LATE_FAULTS.len()).await?;
    cluster.end()
}

/// A program must find each rollback by its type, without reading the text.
async fn expect_typed_rollbacks(cli: &fleet_cluster_tests::cli::Cli, count: usize) -> Result<()> {
    let events = cli
        .ok(&["events", "--limit", "10000", "-o", "json"])
        .await?
        .json()?;
    let events = events.as_array().context("no list")?.iter();
    let rollbacks = Vec::from_iter(events.filter(|event| event["type"] == "deploy.rolled_back"));
    ensure!(rollbacks.len() == count, "{rollbacks:?}");
    for event in rollbacks {
        let fields = &event["fields"];
        ensure!(fields["release"] == event["subject"], "{event}");
        ensure!(
            fields["to"].is_string() && fields["reason"].is_string(),
            "{event}"
        );
    }
    Ok(())
}

async fn expect_rollback(
    cluster: &Cluster,
    cli: &fleet_cluster_tests::cli::Cli,
    fault: &str,
    expected: &[&str],
    before: &EnvironmentDescription,
) -> Result<()> {
    // Retries if the test machine froze for a while, which makes a health check time out and so
    // hides the injected fault.
    wait::retry_if_paused(async || {
        let output = cli.run(&["releases", "promote", "-a", app::APP]).await?;
        let restored = wait_for_previous_state(cluster, before).await;
        ensure!(output.code == 1, "{fault}: exit code 1 expected: {output}");
        for words in expected {
            ensure!(
                words.split('|').any(|words| output.stderr.contains(words)),
                "{fault}: no {words:?} in {output}"
            );
        }
        restored.with_context(|| fault.to_owned())
    })
    .await
}

/// Waits until the release from `before` is the only one that runs, with as many frontends as
/// before.
async fn wait_for_previous_state(cluster: &Cluster, before: &EnvironmentDescription) -> Result<()> {
    let api = cluster.api(0)?;
    wait::until("the previous state of the environment", async || {
        let now = api.environment(app::APP, "prod").await?;
        let releases = |description: &EnvironmentDescription| {
            let loaded_releases = description.releases.iter();
            loaded_releases
                .map(|r| (r.name.clone(), r.active, r.frontends))
                .collect::<Vec<_>>()
        };
        ensure!(
            releases(&now) == releases(before),
            "{:?} instead of {:?}",
            releases(&now),
            releases(before)
        );
        Ok(())
    })
    .await
}
