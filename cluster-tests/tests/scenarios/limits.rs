//! One node at its limits: variables, user ids, large reports, and 1,000 frontends.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::{Cli, REFUSED};
use fleet_cluster_tests::cluster::{Cluster, DOMAIN};
use fleet_cluster_tests::faults::print_recovery;
use fleet_cluster_tests::netns::Lan;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::repository::Repository;
use fleet_cluster_tests::{faults, programs, wait, workload};
use fleet_proto::v1::ProcessStatus;

const APP: &str = "limits";

/// Creates an app with one service, whose keys are `service` in YAML flow style. Returns a `fleet`
/// client that runs in the app's directory.
async fn create_app(cluster: &Cluster, service: &str) -> Result<Cli> {
    let mut repository = Repository::create(&cluster.path().join(APP))?;
    repository.write("fleet.yml", &format!("services:\n  web: {{{service}}}\n"))?;
    repository.write("index.html", "hello")?;
    repository.commit("First")?;
    let cli = cluster.cli.in_dir(&repository.dir);
    cli.ok(&["apps", "create", APP]).await?;
    Ok(cli)
}

/// Waits until `count` frontends are healthy, not counting `except`, and returns their ids.
async fn wait_for_healthy(
    cluster: &Cluster,
    count: usize,
    except: &BTreeSet<String>,
) -> Result<BTreeSet<String>> {
    let api = cluster.api(0)?;
    wait::until_within("healthy frontends", Duration::from_secs(300), async || {
        let all = api.frontends(APP).await?.into_iter();
        let running = all.filter(|frontend| frontend.status() == ProcessStatus::Running);
        let ids = &running.map(|frontend| frontend.id).collect::<BTreeSet<_>>() - except;
        ensure!(ids.len() == count, "{} of {count}", ids.len());
        Ok(ids)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_up_to_the_size_limit_reach_the_frontends_and_more_is_refused() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    // Ten frontends with these variables exceed the default message size of gRPC when they are sent
    // to the worker.
    let cli = create_app(&cluster, "command: [sleep, '1000'], scale: {count: 10}").await?;
    let value = "x".repeat(1020);
    let lines: Vec<_> = (0..500).map(|n| format!("V{n:03}={value}")).collect();
    let file = cluster.path().join("variables");
    std::fs::write(&file, lines.join("\n"))?;
    cli.with_stdin(&file).ok(&["env", "set"]).await?;
    let longer = format!("V000={value}x");
    let expected_messages = ["512001 bytes", "512000", "fleet env unset"];
    cli.expect_failure(REFUSED, &expected_messages, &["env", "set", &longer])
        .await?;
    ensure!(cli.ok(&["env"]).await?.stdout.lines().eq(&lines));

    cli.ok(&["deploy"]).await?;
    let frontends = cluster.nodes[0].frontends();
    let values: Vec<_> = frontends
        .iter()
        .filter_map(|f| f.variable("V499"))
        .collect();
    ensure!(values == vec![value; 10], "{} values", values.len());
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_fails_with_the_remedy_when_user_ids_run_out() -> Result<()> {
    // Only the initial user namespace maps all 4294967295 user ids.
    let uid_map = std::fs::read_to_string("/proc/self/uid_map")?;
    if !rustix::process::geteuid().is_root() || !uid_map.contains("4294967295") {
        fleet_testing::skip("frontends have their own user ids only under the machine's root");
        return Ok(());
    }
    let mut cluster = Cluster::start(1).await?;
    let node = &mut cluster.nodes[0];
    let first = *node.frontend_uids.start();
    node.frontend_uids = first..=first + 1;
    node.stop().await?;
    node.start().await?;
    cluster.wait_until_ready().await?;
    let cli = create_app(&cluster, "command: sleep 1000, scale: {count: 5}").await?;
    let expected_messages = ["all 2 user ids", "frontend_uids"];
    cli.expect_failure(1, &expected_messages, &["deploy"])
        .await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_reports_larger_than_a_raft_log_entry_are_recorded() -> Result<()> {
    const COUNT: usize = 30;
    let mut cluster = Cluster::start(1).await?;
    // The report of a failure contains the frontend's last output. 20 lines of 400 invalid bytes
    // become 24 KB of replacement characters there.
    let command = r#"head -c 8000 /dev/zero | tr "\0" "\377" | fold -b -w 400; exec sleep 1000"#;
    let service = format!("command: '{command}', scale: {{count: {COUNT}}}");
    create_app(&cluster, &service)
        .await?
        .ok(&["deploy"])
        .await?;
    let before = wait_for_healthy(&cluster, COUNT, &BTreeSet::new()).await?;

    // The frontends are killed while no agent runs, so the next agent reports all failures in its
    // first message.
    let node = &mut cluster.nodes[0];
    faults::kill(node, Role::Agent).await?;
    let supervisor = node.process(Role::Supervisor)?;
    for frontend in node.frontends() {
        if frontend.parent == supervisor.pid {
            frontend.kill()?;
            faults::wait_for_exit(&frontend).await?;
        }
    }
    let began = Instant::now();
    node.start().await?;
    wait_for_healthy(&cluster, COUNT, &before).await?;
    print_recovery(&format!("{COUNT} frontends fail at once"), began);
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_harness_removes_the_cgroups_of_a_node_that_is_off() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let mut cgroups = wait::until("the node's cgroups", async || node.cgroups()).await?;
    // Ignores cgroups that systemd has delegated: systemd removes those, not the harness.
    cgroups.retain(|cgroup| !cgroup.to_string_lossy().contains(".slice"));
    if cgroups.is_empty() {
        fleet_testing::skip("the node has no cgroups of its own");
    }
    faults::power_off(node).await?;
    cluster.end()?;
    ensure!(!cgroups.iter().any(|cgroup| cgroup.exists()), "{cgroups:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_thousand_frontends_run_on_one_node() -> Result<()> {
    const COUNT: usize = 1000;
    if !Lan::available() {
        return Ok(());
    }
    if programs::installed("busybox").is_none() {
        fleet_testing::skip("busybox is not installed");
        return Ok(());
    }
    // In its own network namespace, the node can use any port.
    let mut cluster = Cluster::start_in_namespaces(1).await?;
    let node = &mut cluster.nodes[0];
    node.frontend_ports = 2000..=3999;
    node.frontend_uids = 1_900_002_000..=1_900_003_999;
    node.stop().await?;
    node.start().await?;
    cluster.wait_until_ready().await?;
    let service = "command: busybox httpd -f -p $PORT, port: 8000, scale: {count: 1}";
    let cli = create_app(&cluster, service).await?;
    cli.ok(&["deploy"]).await?;
    let began = Instant::now();
    let mut scale = cli.spawn(&["scale", "web", "--count", &COUNT.to_string()])?;
    let none = BTreeSet::new();
    let ids = wait_for_healthy(&cluster, COUNT, &none).await?;
    println!(
        "{COUNT} frontends are healthy after {:.1?}",
        began.elapsed()
    );
    scale.kill().await?;

    // A new supervisor and a new agent take over all frontends without restarting them.
    let mut before = cluster.frontends();
    let supervisor = cluster.nodes[0].process(Role::Supervisor)?;
    before.retain(|process| process.parent == supervisor.pid);
    ensure!(before.len() == COUNT, "{} processes", before.len());
    faults::kill(&cluster.nodes[0], Role::Agent).await?;
    faults::kill(&cluster.nodes[0], Role::Supervisor).await?;
    cluster.nodes[0].start().await?;
    cluster.wait_until_ready().await?;
    let host = format!("web.prod.{APP}.{DOMAIN}");
    for _ in 0..COUNT {
        let response = workload::get(cluster.nodes[0].http(), &host, "/").await;
        ensure!(response.body() == Some("hello"), "{:?}", response.outcome);
    }
    ensure!(wait_for_healthy(&cluster, COUNT, &none).await? == ids);
    ensure!(before.iter().all(|process| process.is_alive()));

    cluster.nodes[0].stop().await?;
    ensure!(!before.iter().any(|process| process.is_alive()));
    cluster.end()
}
