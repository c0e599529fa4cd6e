//! `./dev demo` starts three nodes on this machine and releases an app three times under constant
//! load. Meanwhile it kills processes and doubles the load to show autoscaling. Then it kills the
//! node of a database, deploys `examples/orders` under load, protects the cluster and kills the node
//! of that app's files. It prints the result of each step,
//! and fails if a request failed or a job was lost.
//!
//! *The load* is the demo's requests, and is unrelated to loading a release.

#![allow(clippy::print_stdout, reason = "the output is the result")]

#[path = "fleet-demo/containers.rs"]
mod containers;
#[path = "fleet-demo/table.rs"]
mod table;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::history::History;
use fleet_cluster_tests::load_chart::LoadChart;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::sampler::{self, Sampler};
use fleet_cluster_tests::scaling::{self, CountSampler};
use fleet_cluster_tests::workload::RunningLoad;
use fleet_cluster_tests::{binaries, faults, process_tracker, wait};
use tokio::signal::unix::{SignalKind, signal};

use self::table::Table;

const PLAN: &str = "\
The demo starts three nodes on this machine and deploys an app. Ctrl-C ends it and cleans up. After that come:
  1. releases, a rollback, killed processes and autoscaling, all under load
  2. the failover of PostgreSQL (needs root)
  3. an app with a Dockerfile, and the loss of the node with its files (needs root)
Each part takes one to three minutes.
";

/// Requests per second, through both ingresses together.
const RATE: u32 = 200;

/// The minimum number of requests that the demo sends.
const REQUESTS: usize = 10_000;

/// The processes that must keep running when the agent of their node is killed.
const SURVIVORS: [Role; 5] = [
    Role::Supervisor,
    Role::Control,
    Role::Ingress,
    Role::Gateway,
    Role::Frontend,
];

/// Releases an app three times on three nodes, under load and while processes are killed.
#[derive(Parser)]
#[command(name = "fleet-demo")]
struct Arguments {
    /// Leave the cluster running at the end and print how to use it
    #[arg(long)]
    keep: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match demo_until_signal(&arguments).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(cause) => {
            println!("\nthe demo failed: {cause:#}");
            ExitCode::FAILURE
        }
    }
}

/// A signal drops the cluster, which ends its nodes.
async fn demo_until_signal(arguments: &Arguments) -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::select! {
        outcome = Box::pin(demo(arguments)) => outcome,
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
        _ = hangup.recv() => bail!("the terminal was closed"),
    }
}

async fn demo(arguments: &Arguments) -> Result<()> {
    println!("{PLAN}");
    let mut table = Table::start();
    let mut cluster = Cluster::start(3).await?;
    table.row("start three nodes", "all nodes vote and are ready");
    let mut shop = Shop::create(cluster.path())?;
    let (first, second) = create_two_releases(&cluster, &mut shop, &mut table).await?;

    // One of the two ingresses is on the node of the leader, which is killed later.
    let leader = cluster.leader().await?;
    let other = (leader + 1) % 3;
    let load = app::traffic(
        vec![cluster.nodes[leader].http(), cluster.nodes[other].http()],
        RATE,
    )
    .start();
    load.wait_for_requests(RATE as usize).await?;
    table.row(
        "start the load",
        &format!("{RATE} requests per second through two ingresses"),
    );

    load_second(&cluster, &shop, &second, &mut table).await?;
    let forward = switch(&cluster, &second).await?;
    table.row("activate the second release", &forward.describe());
    let rollback = switch(&cluster, &first).await?;
    table.row("roll back to the first", &rollback.describe());
    ensure!(
        rollback.started_processes == 0,
        "the rollback started {} processes",
        rollback.started_processes
    );

    kill_agent(&mut cluster, other, &load, &mut table).await?;
    kill_leader(&cluster, &second, &mut table).await?;
    replace_ingress(&cluster, other, &load, &mut table).await?;
    promote(&cluster, &mut shop, &first, &mut table).await?;
    surge(&cluster, &load, &mut table).await?;

    let remaining = REQUESTS.saturating_sub(load.so_far().sent());
    if remaining > 0 {
        load.wait_for_requests_within(remaining, Duration::from_secs(120))
            .await?;
    }
    let history = load.stop().await?;
    table.row(
        "stop the load",
        &format!("{} requests sent", history.sent()),
    );
    containers::database(&mut cluster, &mut table).await?;
    containers::orders(&mut cluster, &mut table).await?;
    table.end();
    summary(&history, &rollback);
    let result = check_history(&history);
    if arguments.keep && result.is_ok() {
        print_usage(&cluster, &shop)?;
        let link = cluster.cli.line("dashboard").await?;
        println!("\nThe dashboard (`fleet dashboard` prints a new link):\n\n  {link}");
        cluster.keep();
    } else {
        // Stops the nodes gracefully, because killing them would leave the firewall rules for
        // containers behind.
        for node in &mut cluster.nodes {
            node.stop().await?;
        }
        cluster.end()?;
        println!("all processes and directories were removed");
    }
    result
}

/// Creates two releases, activates the first, and returns the names of both.
async fn create_two_releases(
    cluster: &Cluster,
    shop: &mut Shop,
    table: &mut Table,
) -> Result<(String, String)> {
    let cli = cluster.cli.in_dir(&shop.repository.dir);
    cli.ok(&["apps", "create", app::APP]).await?;
    let mut names = Vec::new();
    for number in 1..=2 {
        let name = shop.commit_version(&number.to_string())?;
        app::create_release(&cli, &name).await?;
        names.push(name);
    }
    let [first, second] = names.as_slice() else {
        anyhow::bail!("expected two releases")
    };
    table.row(
        "create two releases",
        &format!("{first} and {second}, from two commits"),
    );
    app::load(&cli, first).await?;
    table.row("load the first", "its frontends are healthy");
    app::activate(&cli, first).await?;
    let (host, ingress) = (app::host("www"), cluster.nodes[0].http());
    let result = format!("it is live: curl -H 'Host: {host}' http://{ingress}/version");
    table.row("activate the first", &result);
    Ok((first.clone(), second.clone()))
}

async fn load_second(cluster: &Cluster, shop: &Shop, name: &str, table: &mut Table) -> Result<()> {
    app::load(&cluster.cli.in_dir(&shop.repository.dir), name).await?;
    table.row("load the second beside it", "healthy, without traffic");
    Ok(())
}

struct Switch {
    confirmed_after: Duration,
    log_entries: u64,
    started_processes: usize,
}

impl Switch {
    fn describe(&self) -> String {
        format!(
            "last ingress confirmed after {:.0?}; {} log entries, {} processes started",
            self.confirmed_after, self.log_entries, self.started_processes
        )
    }
}

async fn switch(cluster: &Cluster, release: &str) -> Result<Switch> {
    let api = cluster.api(cluster.leader().await?)?;
    let mut tracker = process_tracker::ProcessTracker::default();
    tracker.record(&cluster.frontends());
    let before = api.status().await?.committed_index;
    let confirmed_after = api
        .activate_until_confirmed(app::APP, "prod", release)
        .await?;
    let log_entries = api.status().await?.committed_index - before;
    tracker.record(&cluster.frontends());
    Ok(Switch {
        confirmed_after,
        log_entries,
        started_processes: tracker.started().len(),
    })
}

async fn kill_agent(
    cluster: &mut Cluster,
    index: usize,
    load: &RunningLoad,
    table: &mut Table,
) -> Result<()> {
    let before = cluster.processes(&SURVIVORS);
    faults::kill(&cluster.nodes[index], Role::Agent).await?;
    load.wait_for_requests(RATE as usize).await?;
    process_tracker::ensure_unchanged(&before, &cluster.processes(&SURVIVORS))
        .context("other processes exited with the agent")?;
    let name = cluster.nodes[index].name.clone();
    let result = format!("{} other processes keep running, same pids", before.len());
    table.row(&format!("kill -9 the agent of {name}"), &result);
    cluster.nodes[index].start().await?;
    cluster.wait_until_ready().await?;
    process_tracker::ensure_unchanged(&before, &cluster.processes(&SURVIVORS))
        .context("the agent did not adopt the same processes")?;
    table.row("start it again", "it adopted them, same pids");
    Ok(())
}

async fn kill_leader(cluster: &Cluster, release: &str, table: &mut Table) -> Result<()> {
    // An activation first scales `release` to the count of the active release. It thus has to start
    // one more frontend, so the activation is still running when the leader is killed.
    scale(cluster, 3).await?;
    table.row("scale the active release to three", "healthy");

    let (cli, leader) = (&cluster.cli, cluster.leader().await?);
    let node = &cluster.nodes[leader];
    let ingress = node.process(Role::Ingress)?;
    cli.ok(&["env", "prod", "activate", release, "-a", app::APP])
        .await?;
    let killed = faults::kill(node, Role::Control).await?;
    cluster.wait_until_active(app::APP, "prod", release).await?;
    ensure!(
        ingress.is_alive(),
        "the ingress of {} ended with its control process",
        node.name
    );
    let result = format!(
        "node {} leads, the activation is complete",
        cluster.leader().await? + 1
    );
    table.row(
        &format!("kill -9 the leader, {}, mid-activation", node.name),
        &result,
    );
    faults::wait_for_replacement(node, &killed).await?;
    cluster.wait_until_ready().await?;
    cluster.wait_for_equal_states(3).await?;
    table.row("wait for its restart", "equal state hashes on all nodes");
    Ok(())
}

async fn replace_ingress(
    cluster: &Cluster,
    index: usize,
    load: &RunningLoad,
    table: &mut Table,
) -> Result<()> {
    let node = &cluster.nodes[index];
    let before = node.process(Role::Ingress)?;
    cluster
        .cli_on(node)
        .ok(&["node", "replace-ingress"])
        .await?;
    faults::wait_for_exit(&before).await?;
    let after = node.process(Role::Ingress)?;
    load.wait_for_requests(RATE as usize).await?;
    let result = format!("process {} took over from {}", after.pid, before.pid);
    table.row(&format!("replace the ingress of {}", node.name), &result);
    Ok(())
}

/// Replaces the active release with a third one in a rolling update. The update ends with a guard
/// period, in which a failure would roll it back.
async fn promote(
    cluster: &Cluster,
    shop: &mut Shop,
    inactive_release: &str,
    table: &mut Table,
) -> Result<()> {
    let name = shop.commit_version("3")?;
    let cli = cluster.cli.in_dir(&shop.repository.dir);
    cli.ok(&[
        "env",
        "prod",
        "unload",
        inactive_release,
        "-a",
        app::APP,
        "--wait",
    ])
    .await?;
    table.row("unload the first", "only the active release is left");
    scale(cluster, PROMOTED_FRONTENDS).await?;
    table.row("scale the active release to six", "healthy");
    cli.ok(&["build", "-a", app::APP]).await?;
    table.row("build a third", &name);

    let sampler = Sampler::start(cluster.apis()?, app::APP, "www");
    cli.ok(&["releases", "promote", "-a", app::APP]).await?;
    let samples = sampler.stop().await?;
    let (healthy, total) = sampler::extremes(&samples)?;
    // By default, at least 50 % of the six frontends stay healthy and at most 200 % exist.
    ensure!(healthy >= 3, "only {healthy} frontends were healthy");
    ensure!(total <= 12, "there were {total} frontends at once");
    table.row(
        "promote it: rolling update, 30 s guard",
        &format!(
            "at least {healthy} healthy (limit 3), at most {total} in total (limit 12), {} samples",
            samples.len()
        ),
    );
    Ok(())
}

/// The number of frontends that the rolling update in [`promote`] replaces.
const PROMOTED_FRONTENDS: u32 = 6;

/// The target of requests per second per frontend: the normal load needs four frontends, the
/// doubled load eight. With a lower target, the last frontend would make so little difference that
/// the autoscaler would not add it.
const TARGET_RPS: u32 = 50;

/// Doubles the load and waits until the autoscaler has followed.
async fn surge(cluster: &Cluster, load: &RunningLoad, table: &mut Table) -> Result<()> {
    let target_rps = TARGET_RPS.to_string();
    let settings: [&[&str]; 2] = [
        &["targets", "prod", "--cpu", "none", "--rps", &target_rps],
        &["policy", "prod", "target"],
    ];
    for setting in settings {
        let words = [&["env", "autoscaling"], setting, &["-a", app::APP]].concat();
        cluster.cli.ok(&words).await?;
    }
    scale(cluster, RATE / TARGET_RPS).await?;
    let result = format!("target: {TARGET_RPS} requests per second per frontend");
    table.row("enable autoscaling", &result);

    let counts = CountSampler::watch(cluster.apis()?);
    let began = Instant::now();
    load.wait_for_requests(STEADY_SECONDS * RATE as usize)
        .await?;
    load.change_rate(2 * RATE);
    let doubled_at = Instant::now();
    let expected_count = 2 * RATE / TARGET_RPS;
    wait::until("enough frontends for the doubled load", async || {
        let last = counts.so_far().last().copied();
        let healthy = last.map_or(0, |count| count.healthy);
        ensure!(
            healthy >= expected_count,
            "{healthy} of {expected_count} are healthy"
        );
        Ok(())
    })
    .await?;
    let took = doubled_at.elapsed();
    load.wait_for_requests(2 * STEADY_SECONDS * RATE as usize)
        .await?;
    load.change_rate(RATE);
    load.wait_for_requests(STEADY_SECONDS * RATE as usize)
        .await?;
    let observed = counts.stop().await?;
    let chart = LoadChart::between(began, Instant::now(), &load.since(began), &observed);
    let steps: Vec<String> = scaling::steps(&observed)
        .iter()
        .map(u32::to_string)
        .collect();
    table.row(
        "double the load for a while",
        &format!(
            "{} frontends, the last healthy after {:.1} s",
            steps.join(" -> "),
            took.as_secs_f64()
        ),
    );
    for line in chart.lines() {
        println!("{:>52} {line}", "");
    }
    Ok(())
}

/// Seconds of normal load before and after the surge, and of doubled load after the autoscaler has
/// followed.
const STEADY_SECONDS: usize = 5;

/// Scales the active release to `count` frontends and waits until they are healthy.
async fn scale(cluster: &Cluster, count: u32) -> Result<()> {
    app::scale(&cluster.cli, count).await?;
    app::wait_for_healthy_www(&cluster.api(0)?, count).await
}

fn summary(history: &History, rollback: &Switch) {
    println!("requests sent      {:>8}", history.sent());
    println!("requests failed    {:>8}", history.failed());
    println!(
        "sent again         {:>8}   (an idle keep-alive connection had been closed)",
        history.resent()
    );
    println!(
        "latency            {:>8.1?}   p99 {:.1?}, max {:.1?}",
        history.percentile(0.5),
        history.percentile(0.99),
        history.percentile(1.0)
    );
    println!(
        "rollback           {:>8.0?}   from the command to the last ingress",
        rollback.confirmed_after
    );
    for (cause, count) in history.failures() {
        println!("  {count} x {cause}");
    }
}

fn check_history(history: &History) -> Result<()> {
    ensure!(
        history.sent() >= REQUESTS,
        "only {} requests were sent",
        history.sent()
    );
    ensure!(
        history.failed() == 0,
        "{} requests failed",
        history.failed()
    );
    Ok(())
}

fn print_usage(cluster: &Cluster, shop: &Shop) -> Result<()> {
    let built_binaries = binaries::binaries()?;
    let bin = built_binaries
        .fleet
        .parent()
        .context("the binary has no parent directory")?;
    println!("\nThe cluster is still running. To use it:\n");
    println!("  export PATH={}:$PATH", bin.display());
    for (name, value) in cluster.cli.variables() {
        println!("  export {name}={value}");
    }
    println!("  cd {}", shop.repository.dir.display());
    println!("  fleet env describe prod");
    println!(
        "  curl -H 'Host: {}' http://{}/version",
        app::host("www"),
        cluster.nodes[0].http()
    );
    println!("\nTo stop it:\n");
    for node in &cluster.nodes {
        println!("  fleetd stop --data-dir {}", node.dir.display());
    }
    Ok(())
}
