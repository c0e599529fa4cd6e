//! `./dev demo` starts three nodes on this machine and releases an app three times under constant
//! load. Meanwhile it kills processes and doubles the load to show autoscaling. Then it deploys an
//! app with a Dockerfile. It prints the result of each step, and fails if any request failed.

#![allow(clippy::print_stdout, reason = "the table is what this program is for")]

#[path = "fleet-demo/table.rs"]
mod table;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::history::History;
use fleet_cluster_tests::images::{self, Project, Registry};
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::sampler::Sampler;
use fleet_cluster_tests::scaling::{self, Counts};
use fleet_cluster_tests::surge::Surge;
use fleet_cluster_tests::workload::{Load, Running};
use fleet_cluster_tests::{binaries, census, faults, wait};

use self::table::Table;

/// Requests per second, through both ingresses together.
const RATE: u32 = 200;

/// The minimum number of requests that the demo sends.
const REQUESTS: usize = 10_000;

const SURVIVORS: [Role; 4] = [Role::Holder, Role::Control, Role::Ingress, Role::Frontend];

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
    let outcome = tokio::select! {
        outcome = demo(&arguments) => outcome,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(cause) => {
            println!("\nthe demo failed: {cause:#}");
            ExitCode::FAILURE
        }
    }
}

async fn demo(arguments: &Arguments) -> Result<()> {
    let mut table = Table::start();
    let mut cluster = Cluster::start(3).await?;
    table.row("start three nodes", "all vote, all are ready");
    let mut shop = Shop::create(cluster.path())?;
    let (first, second) = publish(&cluster, &mut shop, &mut table).await?;

    // One of the two ingresses is on the node of the leader, which is killed later.
    let leader = cluster.leader().await?;
    let other = (leader + 1) % 3;
    let load = app::traffic(
        vec![cluster.nodes[leader].http(), cluster.nodes[other].http()],
        RATE,
    )
    .start();
    load.more(RATE as usize).await?;
    table.row(
        "start the load",
        &format!("{RATE} requests per second through two ingresses"),
    );

    load_beside(&cluster, &shop, &second, &mut table).await?;
    let there = switch(&cluster, &second).await?;
    table.row("activate the second release", &there.told());
    let back = switch(&cluster, &first).await?;
    table.row("roll back to the first", &back.told());
    ensure!(
        back.started == 0,
        "the rollback started {} processes",
        back.started
    );

    kill_agent(&mut cluster, other, &load, &mut table).await?;
    kill_leader(&cluster, &second, &mut table).await?;
    replace_ingress(&cluster, other, &load, &mut table).await?;
    promote(&cluster, &mut shop, &first, &mut table).await?;
    surge(&cluster, &load, &mut table).await?;

    let missing = REQUESTS.saturating_sub(load.so_far().sent());
    if missing > 0 {
        load.more_within(missing, Duration::from_secs(120)).await?;
    }
    let history = load.stop().await?;
    table.row(
        "stop the load",
        &format!("{} requests sent", history.sent()),
    );
    container(&cluster, &mut table).await?;
    table.end();
    summary(&history, &back);
    let verdict = verdict(&history);
    if arguments.keep && verdict.is_ok() {
        explain(&cluster, &shop)?;
        cluster.keep();
    } else {
        // Unlike a kill, this removes the firewall rules for containers.
        for node in &mut cluster.nodes {
            node.stop().await?;
        }
        cluster.end()?;
        println!("nothing was left behind: no process, no directory");
    }
    verdict
}

async fn publish(
    cluster: &Cluster,
    shop: &mut Shop,
    table: &mut Table,
) -> Result<(String, String)> {
    let cli = cluster.cli.in_dir(&shop.repository.dir);
    cli.ok(&["apps", "create", app::APP]).await?;
    let mut names = Vec::new();
    for number in 1..=2 {
        let name = shop.version(&number.to_string())?;
        app::create_release(&cli, &name).await?;
        names.push(name);
    }
    let [first, second] = names.as_slice() else {
        anyhow::bail!("two releases were to be made")
    };
    table.row(
        "make two releases",
        &format!("{first} and {second}, from two commits"),
    );
    app::load(&cli, first).await?;
    table.row("load the first", "its frontends are healthy");
    app::activate(&cli, first).await?;
    table.row("activate the first", "it answers through every ingress");
    Ok((first.clone(), second.clone()))
}

async fn load_beside(cluster: &Cluster, shop: &Shop, name: &str, table: &mut Table) -> Result<()> {
    app::load(&cluster.cli.in_dir(&shop.repository.dir), name).await?;
    table.row("load the second beside it", "healthy, without traffic");
    Ok(())
}

/// The cost of one traffic switch.
struct Switch {
    confirmed: Duration,
    entries: u64,
    started: usize,
}

impl Switch {
    fn told(&self) -> String {
        format!(
            "last ingress confirmed after {:.0?}; {} log entries, {} processes started",
            self.confirmed, self.entries, self.started
        )
    }
}

async fn switch(cluster: &Cluster, release: &str) -> Result<Switch> {
    let api = cluster.api(cluster.leader().await?)?;
    let mut census = census::Census::default();
    census.take(&cluster.frontends());
    let before = api.status().await?.committed_index;
    let confirmed = api
        .activate_until_confirmed(app::APP, "prod", release)
        .await?;
    let entries = api.status().await?.committed_index - before;
    census.take(&cluster.frontends());
    Ok(Switch {
        confirmed,
        entries,
        started: census.started().len(),
    })
}

async fn kill_agent(
    cluster: &mut Cluster,
    index: usize,
    load: &Running,
    table: &mut Table,
) -> Result<()> {
    let before = cluster.processes(&SURVIVORS);
    faults::kill(&cluster.nodes[index], Role::Agent).await?;
    load.more(RATE as usize).await?;
    census::unchanged(&before, &cluster.processes(&SURVIVORS))
        .context("the agent took others with it")?;
    let name = cluster.nodes[index].name.clone();
    let told = format!("{} other processes live on, same pids", before.len());
    table.row(&format!("kill -9 the agent of {name}"), &told);
    cluster.nodes[index].start().await?;
    cluster.ready().await?;
    census::unchanged(&before, &cluster.processes(&SURVIVORS))
        .context("they were not adopted as they were")?;
    table.row("start it again", "it adopted them, same pids");
    Ok(())
}

async fn kill_leader(cluster: &Cluster, release: &str, table: &mut Table) -> Result<()> {
    // The new release must start one more frontend, so the activation is still running when the
    // leader is killed.
    scale(cluster, 3).await?;
    table.row("scale the active release to three", "healthy");

    let (cli, leader) = (&cluster.cli, cluster.leader().await?);
    let node = &cluster.nodes[leader];
    let ingress = node.process(Role::Ingress)?;
    cli.ok(&["env", "prod", "activate", release, "-a", app::APP])
        .await?;
    let killed = faults::kill(node, Role::Control).await?;
    cluster.activated(app::APP, "prod", release).await?;
    ensure!(
        ingress.is_alive(),
        "the ingress of {} ended with its control process",
        node.name
    );
    let told = format!(
        "node {} leads, the activation is complete",
        cluster.leader().await? + 1
    );
    table.row(
        &format!("kill -9 the leader, {}, mid-activation", node.name),
        &told,
    );
    faults::replaced(node, &killed).await?;
    cluster.ready().await?;
    cluster.agreed_state(3).await?;
    table.row("wait for its return", "equal state hashes on all nodes");
    Ok(())
}

async fn replace_ingress(
    cluster: &Cluster,
    index: usize,
    load: &Running,
    table: &mut Table,
) -> Result<()> {
    let node = &cluster.nodes[index];
    let before = node.process(Role::Ingress)?;
    cluster.local(node).ok(&["node", "replace-ingress"]).await?;
    faults::gone(&before).await?;
    let after = node.process(Role::Ingress)?;
    load.more(RATE as usize).await?;
    let told = format!("process {} took over from {}", after.pid, before.pid);
    table.row(&format!("replace the ingress of {}", node.name), &told);
    Ok(())
}

/// Replaces the active release with a third one in a rolling update.
async fn promote(cluster: &Cluster, shop: &mut Shop, idle: &str, table: &mut Table) -> Result<()> {
    let name = shop.version("3")?;
    let cli = cluster.cli.in_dir(&shop.repository.dir);
    cli.ok(&["env", "prod", "unload", idle, "-a", app::APP, "--wait"])
        .await?;
    table.row("unload the first", "only the active release is left");
    scale(cluster, PROMOTED).await?;
    table.row("scale the active release to six", "healthy");
    cli.ok(&["build", "-a", app::APP]).await?;
    table.row("build a third", &name);

    let sampler = Sampler::start(cluster.apis()?, app::APP, "www");
    cli.ok(&["releases", "promote", "-a", app::APP]).await?;
    let samples = sampler.stop().await?;
    let healthy = samples.iter().map(|sample| sample.healthy).min();
    let total = samples.iter().map(|sample| sample.total).max();
    let (healthy, total) = healthy.zip(total).context("nobody answered a sampler")?;
    // The default deployment bounds are 50 % and 200 % of the six frontends.
    ensure!(healthy >= 3, "only {healthy} frontends were healthy");
    ensure!(total <= 12, "there were {total} frontends at once");
    table.row(
        "promote it: roll over, and 30 s of guard",
        &format!(
            "{healthy} healthy at least (3), {total} in all at most (12), {} samples",
            samples.len()
        ),
    );
    Ok(())
}

/// The number of frontends that the promotion replaces.
const PROMOTED: u32 = 6;

/// The target of requests per second per frontend: the normal load needs four frontends, the
/// doubled load eight. With more frontends, the need for the last one would be within the
/// autoscaler's tolerance.
const EACH: u32 = 50;

/// Doubles the load and waits until the autoscaler has followed.
async fn surge(cluster: &Cluster, load: &Running, table: &mut Table) -> Result<()> {
    let each = EACH.to_string();
    let settings: [&[&str]; 2] = [
        &["targets", "prod", "--cpu", "none", "--rps", &each],
        &["policy", "prod", "target"],
    ];
    for setting in settings {
        let words = [&["env", "autoscaling"], setting, &["-a", app::APP]].concat();
        cluster.cli.ok(&words).await?;
    }
    scale(cluster, RATE / EACH).await?;
    let told = format!("{EACH} requests a second for each frontend");
    table.row("let the count follow the load", &told);

    let counts = Counts::watch(cluster.apis()?);
    let began = Instant::now();
    load.more(CALM * RATE as usize).await?;
    load.change_rate(2 * RATE);
    let doubled = Instant::now();
    let grown = 2 * RATE / EACH;
    wait::until("as many frontends as twice the load needs", async || {
        let last = counts.so_far().last().copied();
        let healthy = last.map_or(0, |count| count.healthy);
        ensure!(healthy >= grown, "{healthy} of {grown} are healthy");
        Ok(())
    })
    .await?;
    let took = doubled.elapsed();
    load.more(2 * CALM * RATE as usize).await?;
    load.change_rate(RATE);
    load.more(CALM * RATE as usize).await?;
    let seen = counts.stop().await?;
    let shown = Surge::between(began, Instant::now(), &load.since(began), &seen);
    let steps: Vec<String> = scaling::steps(&seen).iter().map(u32::to_string).collect();
    table.row(
        "double the load for a while",
        &format!(
            "{} frontends, the last healthy after {:.1} s",
            steps.join(" -> "),
            took.as_secs_f64()
        ),
    );
    for line in shown.lines() {
        println!("{:>52} {line}", "");
    }
    Ok(())
}

/// Seconds of normal load before and after the surge.
const CALM: usize = 5;

/// Scales the active release to `count` frontends and waits until they are healthy.
async fn scale(cluster: &Cluster, count: u32) -> Result<()> {
    app::scale(&cluster.cli, count).await?;
    app::wait_for_healthy_www(&cluster.api(0)?, count).await
}

/// Deploys `examples/hello`, then a change of one line under load.
async fn container(cluster: &Cluster, table: &mut Table) -> Result<()> {
    const STEP: &str = "deploy an app with a Dockerfile";
    if let Err(reason) = images::check_machine() {
        table.row(STEP, &format!("skipped: {reason}"));
        return Ok(());
    }
    let registry = Registry::start().await?;
    let hello = Project::example(cluster, "hello").await?;
    // A mirror could fall back to Docker Hub, and the demo stays on this machine.
    hello.replace("Dockerfile", "busybox", &registry.add_base("busybox")?)?;
    hello.deploy().await?;
    table.row(STEP, &format!("GET /: {}", hello.get("web", "/").await?));

    let before = images::layer_blobs(&cluster.nodes)?;
    let load = hello.load(RATE);
    hello.replace("index.html", "Hello", "Hello again")?;
    hello.deploy().await?;
    hello.expect_page("Hello again").await?;
    let history = load.stop_without_failures().await?;
    let mut new = images::layer_blobs(&cluster.nodes)?;
    new.retain(|name, _| !before.contains_key(name));
    let (bytes, sent) = (new.values().sum::<u64>(), history.sent());
    let seen = format!(
        "{} new layer of {bytes} bytes; 0 of {sent} requests failed",
        new.len()
    );
    table.row("change one line and deploy again", &seen);
    Ok(())
}

fn summary(history: &History, rollback: &Switch) {
    println!("requests sent      {:>8}", history.sent());
    println!("requests failed    {:>8}", history.failed());
    println!(
        "sent again         {:>8}   (an idle kept connection had been closed)",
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
        rollback.confirmed
    );
    for (cause, count) in history.failures() {
        println!("  {count} x {cause}");
    }
}

fn verdict(history: &History) -> Result<()> {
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

fn explain(cluster: &Cluster, shop: &Shop) -> Result<()> {
    let found = binaries::binaries()?;
    let bin = found
        .fleet
        .parent()
        .context("binaries lie in a directory")?;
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
    println!("\nTo end it:\n");
    for node in &cluster.nodes {
        println!("  fleetd stop --data-dir {}", node.dir.display());
    }
    Ok(())
}
