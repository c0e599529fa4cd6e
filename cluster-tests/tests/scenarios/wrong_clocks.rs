//! Wall clocks that are ahead or behind or that jump, and machines that were suspended.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::clocks::{self, DAY, MINUTE};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::faults::print_recovery;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::writes::Writes;
use fleet_cluster_tests::{faults, wait};

#[tokio::test(flavor = "multi_thread")]
async fn clock_steps_lose_no_write_and_no_request() -> Result<()> {
    if !clocks::available() {
        return Ok(());
    }
    let cluster = Cluster::start_with_clocks(3).await?;
    let mut shop = Shop::deploy(&cluster, "one").await?;
    let load = app::traffic(cluster.ingresses(), 200).start();
    let mut writes = Writes::default();

    for (fault, offsets) in [
        ("clocks 30 days ahead", [30 * DAY; 3]),
        ("clocks 50 minutes behind", [-50 * MINUTE; 3]),
        ("clocks differ by a day", [DAY, 50 * MINUTE, -20 * MINUTE]),
    ] {
        set_clocks(&cluster, &mut writes, &offsets).await?;
        load.wait_for_requests(100).await?;
        let corrected_at = Instant::now();
        set_clocks(&cluster, &mut writes, &[0; 3]).await?;
        print_recovery(fault, corrected_at);
    }

    // To its processes, a suspended machine resumes with a wall clock that is ahead of the
    // monotonic one.
    let leader = cluster.leader().await?;
    let frozen = faults::freeze(&cluster.nodes[leader], Role::Control)?;
    clocks::set(&cluster.nodes[leader], 480 * MINUTE)?;
    load.wait_for_requests(400).await?;
    frozen.thaw();
    let resumed_at = Instant::now();
    set_clocks(&cluster, &mut writes, &[480 * MINUTE; 3]).await?;
    print_recovery("leader suspended", resumed_at);

    // Kills a leader whose clock is ahead, so the next leader finds timestamps from the future in
    // the log.
    let leader = cluster.leader().await?;
    let mut offsets = [0; 3];
    offsets[leader] = 50 * MINUTE;
    set_clocks(&cluster, &mut writes, &offsets).await?;
    faults::kill(&cluster.nodes[leader], Role::Control).await?;
    let killed_at = Instant::now();
    set_clocks(&cluster, &mut writes, &[0; 3]).await?;
    print_recovery("leader with a clock ahead killed", killed_at);

    cluster.wait_until_ready().await?;
    app::go_live(&cluster.cli, &mut shop, "two").await?;
    load.wait_for_requests(100).await?;
    load.stop_without_failures().await?;
    writes.check(&cluster.cli).await?;
    cluster.wait_for_equal_states(3).await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn frontends_are_replaced_after_a_start_with_a_log_from_the_future() -> Result<()> {
    if !clocks::available() {
        return Ok(());
    }
    let cluster = Cluster::start_with_clocks(1).await?;
    let mut writes = Writes::default();
    set_clocks(&cluster, &mut writes, &[30 * DAY]).await?;
    Shop::deploy(&cluster, "one").await?;
    let before = cluster.frontends();

    let frozen = faults::freeze(&cluster.nodes[0], Role::Control)?;
    clocks::set(&cluster.nodes[0], 0)?;
    frozen.process.kill()?;
    let corrected_at = Instant::now();
    let victim = before.first().context("no frontend runs")?;
    victim.kill()?;
    wait::until_true("a replacement for the frontend", async || {
        let running = cluster.frontends();
        running.len() == before.len() && !running.contains(victim)
    })
    .await?;
    set_clocks(&cluster, &mut writes, &[0]).await?;
    print_recovery("start with a log 30 days ahead", corrected_at);
    writes.check(&cluster.cli).await?;
    cluster.end()
}

/// Sets the clock of each node to the real time plus its offset in seconds, and sends commands
/// until one is stamped with the time of the leader's clock.
async fn set_clocks(cluster: &Cluster, writes: &mut Writes, offsets: &[i64]) -> Result<()> {
    for (node, offset) in cluster.nodes.iter().zip(offsets) {
        clocks::set(node, *offset)?;
    }
    wait::until("the leader's time in the log", async || {
        writes.write(&cluster.cli).await?;
        let leader = cluster.leader().await?;
        let events = cluster.api(leader)?.events().await?;
        let newest = events.iter().max_by_key(|event| event.log_index);
        let at = newest.and_then(|event| event.at).context("no event")?;
        let real = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let expected = real.saturating_add_signed(offsets[leader]);
        // The tolerance of 600 s is half the smallest difference between two offsets in these
        // tests.
        let error = expected.abs_diff(at.unix_ms / 1_000);
        ensure!(error < 600, "the newest event is off by {error} s");
        Ok(())
    })
    .await
}
