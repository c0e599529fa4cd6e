//! A node is partitioned from the other nodes, but not from its clients. It stops its singleton
//! before a replacement can start elsewhere, and keeps its other frontends running. After the
//! partition, the frontends that were replaced are drained. No request through the other ingresses
//! fails, even if it was in flight to the partitioned node, because all requests are idempotent.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::lives::{self, Lives};
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::netns::{Fault, Lan};
use fleet_cluster_tests::process::{self, Process};
use fleet_cluster_tests::workload::Load;
use fleet_cluster_tests::{faults, wait};
use fleet_proto::v1;

/// The shop with a singleton service.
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

/// A worker is considered lost after 15 s, and its frontends are replaced.
const LOST: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
async fn its_singleton_never_lives_twice() -> Result<()> {
    if !Lan::possible() {
        return Ok(());
    }
    let cluster = Cluster::start_apart(3).await?;
    Shop::deploy_with_manifest(&cluster, MANIFEST, "one").await?;
    app::limit(&cluster.cli, 3, 10).await?;
    count_of(&cluster, "www", 3, wait::GENEROUS).await?;

    let lives = Lives::watch(cluster.dirs(), "clock");
    let clock = count_of(&cluster, "clock", 1, wait::GENEROUS)
        .await?
        .remove(0);
    let victim = cluster.index_of(&clock.node)?;
    let others: Vec<usize> = (0..3).filter(|index| *index != victim).collect();
    let kept = service_on(&cluster, victim, "www");
    ensure!(!kept.is_empty(), "www does not run on node{}", victim + 1);
    let load = |ingresses: &[usize]| {
        app::traffic(
            ingresses.iter().map(|i| cluster.nodes[*i].http()).collect(),
            50,
        )
    };
    let (outside, inside) = (load(&others).start(), load(&[victim]).start());
    outside.more(100).await?;
    inside.more(100).await?;

    let lan = cluster.lan()?;
    let fault = Fault::partition(lan, &cluster.nodes, [&[victim], &others])?;
    let seconds = if long_run() { 60 } else { 24 };
    let elsewhere = async {
        let clock = replaced(&cluster, &others, "clock", 1, &clock.node).await?;
        replaced(&cluster, &others, "www", 3, &clock).await
    };
    // The partition lasts until both have finished.
    let (moved, lasted) = tokio::join!(elsewhere, lasting(&outside, seconds * 50));
    moved.and(lasted)?;
    ensure!(
        kept.iter().all(Process::is_alive),
        "www was ended on the node that was cut off"
    );
    // The partitioned node has served its clients from its own frontends.
    let alone = inside.so_far();
    let lost = fault.heal(lan).await?;
    let healed = Instant::now();

    cluster.ready().await?;
    for process in &kept {
        faults::gone(process).await?;
    }
    count_of(&cluster, "www", 3, wait::GENEROUS).await?;
    count_of(&cluster, "clock", 1, wait::GENEROUS).await?;
    outside.more(100).await?;
    inside.more(100).await?;
    let (outside, inside) = (outside.stop().await?, inside.stop().await?);
    let lives = lives.stop()?;
    let gap = lives::apart(&lives)?.context("the singleton was never replaced")?;
    eprintln!("{lost} packets lost in {seconds} s; {lives:?}, {gap:?} apart");
    eprintln!("through the others: {outside}\nthrough the one cut off: {alone}");
    ensure!(outside.failed() == 0, "through the others: {outside}");
    let after = inside.since(healed);
    ensure!(after.failed() == 0, "after the network was healed: {after}");
    drained_not_shot(&cluster, kept.len()).await?;
    cluster.end()
}

async fn lasting(load: &fleet_cluster_tests::workload::Running, requests: usize) -> Result<()> {
    let patience = Duration::from_secs(requests as u64 / 50) + wait::GENEROUS;
    load.more_within(requests, patience).await
}

/// Waits until a service has `count` healthy frontends outside the node `not`, and returns that
/// name.
pub(crate) async fn replaced(
    cluster: &Cluster,
    asked: &[usize],
    service: &str,
    count: usize,
    not: &str,
) -> Result<String> {
    let what = format!("{service} away from {not}");
    wait::until_within(&what, LOST + wait::GENEROUS, async || {
        for index in asked {
            let Ok(all) = cluster.api(*index)?.frontends(app::APP).await else {
                continue;
            };
            let there = running(&all, service).filter(|one| one.node != not).count();
            ensure!(there == count, "{there} of {count}");
            return Ok(not.to_owned());
        }
        anyhow::bail!("nobody answers")
    })
    .await
}

pub(crate) async fn count_of(
    cluster: &Cluster,
    service: &str,
    count: usize,
    within: Duration,
) -> Result<Vec<v1::Process>> {
    wait::until_within(&format!("{count} of {service}"), within, async || {
        let leader = cluster.leader().await?;
        let all = cluster.api(leader)?.frontends(app::APP).await?;
        let mine: Vec<_> = all.iter().filter(|one| one.service == service).collect();
        let healthy: Vec<_> = running(&all, service).cloned().collect();
        ensure!(healthy.len() == count && mine.len() == count, "{mine:?}");
        Ok(healthy)
    })
    .await
}

fn running<'a>(all: &'a [v1::Process], service: &'a str) -> impl Iterator<Item = &'a v1::Process> {
    let healthy = v1::ProcessStatus::Running;
    all.iter()
        .filter(move |one| one.service == service && one.status() == healthy)
}

pub(crate) fn service_on(cluster: &Cluster, node: usize, service: &str) -> Vec<Process> {
    let all = cluster.nodes[node].frontends();
    let ours = |process: &Process| process.variable("SERVICE").as_deref() == Some(service);
    process::with_role(&all, process::Role::Frontend)
        .into_iter()
        .filter(ours)
        .collect()
}

/// Each replaced frontend was first removed from routing, and stopped only when it had no requests
/// left.
async fn drained_not_shot(cluster: &Cluster, copies: usize) -> Result<()> {
    let leader = cluster.leader().await?;
    let events = cluster.api(leader)?.events().await?;
    let said = |words: &str| {
        let texts = events.iter().filter(|event| event.text.contains(words));
        texts.filter(|event| event.text.starts_with("www-")).count()
    };
    let left = said("no longer gets requests (another has taken its slot)");
    let stopped = said("is stopping (it has no requests left)");
    ensure!(
        left >= copies && stopped >= copies,
        "{left} left routing and {stopped} were stopped of {copies} that came back"
    );
    Ok(())
}
