//! Ingresses are killed under load. New connections wait in the backlog of the listening socket,
//! which the supervisor keeps open, so only requests inside the killed process may fail.
//!
//! Each of the three ingresses is killed once. With `FLEET_LONG=1` each is killed four times, and
//! the median recovery time must be below one second.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::faults;
use fleet_cluster_tests::history::{History, Outcome};
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::wait;
use fleet_cluster_tests::workload::{ConnectionMode, Load, RunningLoad};

/// The limit for the median recovery time.
const REPLACED_WITHIN: Duration = Duration::from_secs(1);
/// A process that has run this long is restarted without a backoff.
const BACKOFF_RESET: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn only_requests_in_flight_in_the_killed_process_fail() -> Result<()> {
    let rounds = if long_run() { 4 } else { 1 };
    let cluster = Cluster::start(3).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    let mut kills = Vec::new();
    for round in 0..rounds {
        for node in &cluster.nodes {
            kills.push(kill_under_load(&cluster, node).await?);
        }
        if round + 1 < rounds {
            let until = kills[kills.len() - cluster.nodes.len()].exited_at + BACKOFF_RESET;
            wait::until_true("the restart backoff to reset", async || {
                Instant::now() > until
            })
            .await?;
        }
    }
    // Checks that the new ingresses are connected to the leader: activating a release waits until
    // each of them confirms the new routes.
    app::go_live(&cluster.cli, &mut sources, "two").await?;
    for ingress in cluster.ingresses() {
        app::expect_version(ingress, "two").await?;
    }
    let mut times: Vec<Duration> = kills.iter().map(|kill| kill.downtime).collect();
    times.sort_unstable();
    let median = times[times.len() / 2];
    println!(
        "{} kills: serving again after {times:.0?}, median {median:.0?}",
        times.len()
    );
    // Only the long run checks the median: three samples are too few on a busy machine.
    ensure!(
        rounds == 1 || median < REPLACED_WITHIN,
        "the median is {median:?}"
    );
    cluster.end()
}

struct Kill {
    exited_at: Instant,
    /// The time from the signal to the first response to a later request.
    downtime: Duration,
}

async fn kill_under_load(cluster: &Cluster, node: &Node) -> Result<Kill> {
    let others = cluster
        .ingresses()
        .into_iter()
        .filter(|to| *to != node.http());

    let other_ingresses_load = app::traffic(others.collect(), 60).start();
    let keep_alive = app::traffic(vec![node.http()], 60).start();
    let new = app::traffic(vec![node.http()], 60).start_with(ConnectionMode::New);
    // These requests are in flight when the process is killed.
    let slow = Load {
        path: "/slow?ms=300".to_owned(),
        ..app::traffic(vec![node.http()], 20)
    };
    let slow = slow.start_with(ConnectionMode::New);
    for load in [&other_ingresses_load, &keep_alive, &new, &slow] {
        load.wait_for_requests(30).await?;
    }

    let signalled_at = Instant::now();
    let victim = faults::kill(node, Role::Ingress).await?;
    let exited_at = Instant::now();
    // This connection waits in the backlog until the new ingress accepts it.
    let first = app::get_version(node.http()).await;
    let downtime = signalled_at.elapsed();
    ensure!(first.succeeded(), "the first request: {:?}", first.outcome);
    ensure!(
        app::version_in(first.body().unwrap_or_default()) == "one",
        "the new ingress must load the routes before it accepts: {first:?}"
    );
    faults::wait_for_replacement(node, &victim).await?;
    for load in [&keep_alive, &new] {
        load.wait_for_requests(60).await?;
    }

    let other_ingresses_history = other_ingresses_load.stop().await?;
    ensure!(
        other_ingresses_history.failed() == 0,
        "through the other ingresses: {other_ingresses_history}"
    );
    for (name, load) in [("reuse", keep_alive), ("new", new), ("slow", slow)] {
        check(name, load, exited_at).await?;
    }
    Ok(Kill {
        exited_at,
        downtime,
    })
}

/// Checks that every connection succeeded, and that only requests sent before the killed process
/// exited have failed.
#[allow(clippy::print_stdout, reason = "part of a test's output")]
async fn check(name: &str, load: RunningLoad, exited_at: Instant) -> Result<()> {
    let history = load.stop().await?;
    let after_kill = history.since(exited_at);
    ensure!(
        after_kill.failed() == 0,
        "{name}, after the kill: {after_kill}"
    );
    ensure!(
        after_kill.sent() > 0,
        "{name}: no request was sent after the kill"
    );
    let not_connected = not_connected(&history);
    ensure!(
        not_connected == 0,
        "{name}: {not_connected} not connected: {history}"
    );
    println!(
        "{name:<5} {} sent, {} failed inside the killed process, {} sent again, 0 refused",
        history.sent(),
        history.failed(),
        history.resent()
    );
    Ok(())
}

/// Returns the number of requests whose connection was refused or that timed out.
fn not_connected(history: &History) -> usize {
    let outcomes = history.exchanges.iter().map(|exchange| &exchange.outcome);
    outcomes
        .filter(|outcome| match outcome {
            Outcome::Error(cause) => cause.starts_with("connecting") || cause.contains("within"),
            Outcome::Response { .. } => false,
        })
        .count()
}
