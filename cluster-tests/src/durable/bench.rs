//! The database rows of `./dev bench failover`. The compared systems alternate.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};

use super::{Database, Writers, peers::Pair, programs};
use crate::{
    cluster::Cluster,
    etcd::{Etcd, Timers},
    failover::FailoverTimes,
    images::Registry,
    programs::installed,
};

/// A trial takes about two minutes.
const MAX_TRIALS: usize = 5;
/// The rows of 10 s, the interval at which Patroni renews its lease.
const ROWS_PER_LOOP: usize = 500;

pub async fn measure(trials: usize, print: impl Fn(&str)) -> Result<()> {
    if let Err(reason) = super::check_machine() {
        print(&format!("  (no database rows: {reason})"));
        return Ok(());
    }
    let mut cluster = Cluster::start(3).await?;
    let registry = Registry::start().await?;
    let image = registry.add_base("postgres:15")?;
    let database = Database::deploy(
        &cluster,
        &format!("image: '{image}', options: {{durable: true}}"),
    )
    .await?;
    let trials = trials.min(MAX_TRIALS);
    print(&format!(
        "PostgreSQL: the longest pause of a writer on a third node, {trials} trials"
    ));
    for row in pauses(&mut cluster, &database, trials).await? {
        print(&row.to_string());
    }
    cluster.end()
}

async fn pauses(
    cluster: &mut Cluster,
    database: &Database,
    trials: usize,
) -> Result<[FailoverTimes; 4]> {
    let timers = Timers {
        heartbeat_ms: 100,
        election_ms: 1_000,
    };
    let etcd = Etcd::start(
        &installed("etcd").context("etcd is not installed")?,
        &cluster.path().join("etcd"),
        timers,
    )
    .await?;

    let mut rows = [
        ("fleet", "the primary's node is killed"),
        ("fleet", "the primary's node falls silent"),
        ("fleet", "switchover"),
        ("Patroni", "the primary's node is killed"),
    ]
    .map(|(name, fault)| FailoverTimes::new(name, fault));
    for trial in 0..trials {
        let writers = Database::writers(cluster);
        for (fault, row) in rows[..3].iter_mut().enumerate() {
            cluster.wait_until_ready().await?;
            let roles = database.until_protected(cluster).await?;
            let (third, node) = (
                3 - roles.primary - roles.standby,
                &mut cluster.nodes[roles.primary],
            );
            writers.progress(third, 50).await?;
            let (start, mut paused) = (Instant::now(), Vec::new());
            match fault {
                0 => super::kill(node).await?,
                1 => paused = super::pause(node)?,
                _ => drop(database.app.cli.line("resources switchover main").await?),
            }
            writers.progress(third, 10).await?;
            row.times.push(writers.longest_pause(third, start));
            drop(paused);
            if fault == 0 {
                node.start().await?;
            }
        }
        database.check(&writers).await?;
        drop(writers);
        // A killed primary does not always return as a standby, so each trial has a new pair.
        let patroni = Pair::patroni(&etcd, &format!("trial{trial}")).await?;
        // The kills are spread evenly over Patroni's loop.
        rows[3]
            .times
            .push(kill_patroni(&patroni, ROWS_PER_LOOP * (trial + 1) / trials).await?);
    }
    Ok(rows)
}

async fn kill_patroni(pair: &Pair, rows_before: usize) -> Result<Duration> {
    let (primary, url) = (pair.until_replicating().await?, pair.primary_url());
    let writers = Writers::start(std::iter::once(move || {
        let mut psql = Command::new(programs().join("psql"));
        psql.arg(&url);
        Some(psql)
    }));
    writers.progress(0, rows_before).await?;
    let start = Instant::now();
    pair.kill(primary);
    writers.progress(0, 10).await?;

    Ok(writers.longest_pause(0, start))
}
