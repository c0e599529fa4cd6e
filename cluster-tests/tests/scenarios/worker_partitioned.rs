//! A node is partitioned from the other nodes, but not from its clients. It stops its singleton (a
//! service that must never run twice) before a replacement can start elsewhere, and keeps its other
//! frontends running. After the partition, the frontends that were replaced are drained. No request
//! through the other ingresses fails, even if it was in flight to the partitioned node, because all
//! requests are idempotent. Once its ingress has noticed the partition, the partitioned node serves
//! every request with its own frontends.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::lifetimes::{self, LifetimeWatcher};
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::netns::{Fault, Lan};
use fleet_cluster_tests::process::{self, Process};
use fleet_cluster_tests::workload::RunningLoad;
use fleet_cluster_tests::{faults, wait};
use fleet_proto::v1;

/// The manifest of `examples/shop` with the singleton service `clock`.
pub(crate) const MANIFEST: &str = "\
services:
  www:
    command: [/usr/bin/python3, -I, -B, shop.py]
    port: 8000
    health: /health
  clock:
    command: [/usr/bin/python3, -I, -B, shop.py]
    port: 8002
    health: /health
    scale: 1
    singleton: true
";

/// Requests per second of each load.
const RATE: u32 = 50;

/// A worker is considered lost after 15 s, and its frontends are replaced.
const WORKER_LOST_AFTER: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
async fn a_singleton_never_runs_twice() -> Result<()> {
    if !Lan::available() {
        return Ok(());
    }
    let cluster = Cluster::start_in_namespaces(3).await?;
    Shop::deploy_with_manifest(&cluster, MANIFEST, "one").await?;
    app::set_limits(&cluster.cli, 3, 10).await?;
    wait_for_healthy(&cluster, "www", 3, wait::DEFAULT_DEADLINE).await?;

    let lifetimes = LifetimeWatcher::watch(cluster.dirs(), "clock");
    let clock = wait_for_healthy(&cluster, "clock", 1, wait::DEFAULT_DEADLINE)
        .await?
        .remove(0);
    let victim = cluster.index_of(&clock.node)?;
    let others: Vec<usize> = (0..3).filter(|index| *index != victim).collect();
    let www = processes_on(&cluster, victim, "www");
    ensure!(!www.is_empty(), "www does not run on node{}", victim + 1);
    let load = |ingresses: &[usize]| {
        app::traffic(
            ingresses.iter().map(|i| cluster.nodes[*i].http()).collect(),
            RATE,
        )
    };
    let (other_nodes_traffic, victim_traffic) = (load(&others).start(), load(&[victim]).start());
    other_nodes_traffic.wait_for_requests(100).await?;
    victim_traffic.wait_for_requests(100).await?;

    let lan = cluster.lan()?;
    let fault = Fault::partition(lan, &cluster.nodes, [&[victim], &others])?;
    let seconds = if long_run() { 60 } else { 24 };
    let frontends_moved = async {
        let victim_name = wait_until_moved(&cluster, &others, "clock", 1, &clock.node).await?;
        wait_until_moved(&cluster, &others, "www", 3, &victim_name).await?;
        check_serves_alone(&victim_traffic).await
    };
    // The partition lasts until the frontends have moved and at least `seconds` have passed.
    let (moved, waited) = tokio::join!(
        frontends_moved,
        wait_for_requests(&other_nodes_traffic, seconds * RATE as usize)
    );
    moved.and(waited)?;
    ensure!(
        www.iter().all(Process::is_alive),
        "www was stopped on the partitioned node"
    );
    let during_partition = victim_traffic.so_far();
    let lost_packets = fault.heal(lan).await?;
    let healed_at = Instant::now();

    cluster.wait_until_ready().await?;
    for process in &www {
        faults::wait_for_exit(process).await?;
    }
    wait_for_healthy(&cluster, "www", 3, wait::DEFAULT_DEADLINE).await?;
    wait_for_healthy(&cluster, "clock", 1, wait::DEFAULT_DEADLINE).await?;
    other_nodes_traffic.wait_for_requests(100).await?;
    victim_traffic.wait_for_requests(100).await?;
    let (other_nodes_traffic, victim_traffic) = (
        other_nodes_traffic.stop().await?,
        victim_traffic.stop().await?,
    );
    let lifetimes = lifetimes.stop()?;
    let gap = lifetimes::shortest_gap(&lifetimes)?.context("the singleton was never replaced")?;
    eprintln!("{lost_packets} packets lost in {seconds} s; {lifetimes:?}, {gap:?} apart");
    eprintln!(
        "through the others: {other_nodes_traffic}\nthrough the partitioned node: {during_partition}"
    );
    ensure!(
        other_nodes_traffic.failed() == 0,
        "through the others: {other_nodes_traffic}"
    );
    let after = victim_traffic.since(healed_at);
    ensure!(after.failed() == 0, "after the network was healed: {after}");
    check_drained(&cluster, www.len()).await?;
    cluster.end()
}

/// The ingress of the partitioned node still has its last route table, in which only the local
/// frontends are reachable. Requests that were in flight when the partition began may have failed.
async fn check_serves_alone(load: &RunningLoad) -> Result<()> {
    let finished = load.next_requests(5 * RATE as usize).await?;
    ensure!(finished.failed() == 0, "during the partition: {finished}");
    Ok(())
}

async fn wait_for_requests(load: &RunningLoad, requests: usize) -> Result<()> {
    let deadline = Duration::from_secs(requests as u64 / u64::from(RATE)) + wait::DEFAULT_DEADLINE;
    load.wait_for_requests_within(requests, deadline).await
}

/// Waits until a service has `count` healthy frontends outside the node `excluded_node`, and
/// returns `excluded_node`. Queries the first of `nodes` that responds.
pub(crate) async fn wait_until_moved(
    cluster: &Cluster,
    nodes: &[usize],
    service: &str,
    count: usize,
    excluded_node: &str,
) -> Result<String> {
    let what = format!("{service} away from {excluded_node}");
    wait::until_within(
        &what,
        WORKER_LOST_AFTER + wait::DEFAULT_DEADLINE,
        async || {
            for index in nodes {
                let Ok(all) = cluster.api(*index)?.frontends(app::APP).await else {
                    continue;
                };
                let healthy = running(&all, service)
                    .filter(|frontend| frontend.node != excluded_node)
                    .count();
                ensure!(healthy == count, "{healthy} of {count}");
                return Ok(excluded_node.to_owned());
            }
            anyhow::bail!("no node responds")
        },
    )
    .await
}

pub(crate) async fn wait_for_healthy(
    cluster: &Cluster,
    service: &str,
    count: usize,
    within: Duration,
) -> Result<Vec<v1::Process>> {
    wait::until_within(&format!("{count} of {service}"), within, async || {
        let leader = cluster.leader().await?;
        let all = cluster.api(leader)?.frontends(app::APP).await?;
        let of_service: Vec<_> = all
            .iter()
            .filter(|frontend| frontend.service == service)
            .collect();
        let healthy: Vec<_> = running(&all, service).cloned().collect();
        ensure!(
            healthy.len() == count && of_service.len() == count,
            "{of_service:?}"
        );
        Ok(healthy)
    })
    .await
}

fn running<'a>(all: &'a [v1::Process], service: &'a str) -> impl Iterator<Item = &'a v1::Process> {
    let healthy = v1::ProcessStatus::Running;
    all.iter()
        .filter(move |frontend| frontend.service == service && frontend.status() == healthy)
}

pub(crate) fn processes_on(cluster: &Cluster, node: usize, service: &str) -> Vec<Process> {
    let all = cluster.nodes[node].frontends();
    let is_of_service = |process: &Process| process.variable("SERVICE").as_deref() == Some(service);
    process::with_role(&all, process::Role::Frontend)
        .into_iter()
        .filter(is_of_service)
        .collect()
}

/// Checks the events: at least `replaced_count` frontends left routing, and as many stopped idle.
async fn check_drained(cluster: &Cluster, replaced_count: usize) -> Result<()> {
    let leader = cluster.leader().await?;
    let events = cluster.api(leader)?.events().await?;
    let count_events = |words: &str| {
        let texts = events.iter().filter(|event| event.text.contains(words));
        texts.filter(|event| event.text.starts_with("www-")).count()
    };
    let unrouted_count = count_events("no longer gets requests (its replacement is healthy)");
    let stopped = count_events("is stopping (it has no requests left)");
    ensure!(
        unrouted_count >= replaced_count && stopped >= replaced_count,
        "of {replaced_count} replaced frontends, {unrouted_count} left routing and {stopped} were stopped"
    );
    Ok(())
}
