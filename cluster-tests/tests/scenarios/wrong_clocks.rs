//! Wall clocks that are ahead, behind, stepped or suspended.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::clocks::{self, DAY, MINUTE};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::faults::print_recovery;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::workload::Load;
use fleet_cluster_tests::{census, faults, wait};

#[tokio::test(flavor = "multi_thread")]
async fn clock_steps_lose_no_write_and_no_request() -> Result<()> {
    if !clocks::possible() {
        return Ok(());
    }
    let cluster = Cluster::start_with_clocks(3).await?;
    let mut shop = Shop::create(cluster.path())?;
    app::go_live(&cluster.cli, &mut shop, "one").await?;
    let load = Load {
        host: app::host("www"),
        path: app::VERSION_PAGE.to_owned(),
        ingresses: cluster.ingresses(),
        rate: 200,
    }
    .start();
    let mut writes = Writes::default();

    for (fault, offsets) in [
        ("clocks 30 days ahead", [30 * DAY; 3]),
        ("clocks 50 minutes behind", [-50 * MINUTE; 3]),
        ("clocks differ by a day", [DAY, 50 * MINUTE, -20 * MINUTE]),
    ] {
        writes.set_clocks(&cluster, &offsets).await?;
        load.more(100).await?;
        let corrected = Instant::now();
        writes.set_clocks(&cluster, &[0; 3]).await?;
        print_recovery(fault, corrected);
    }

    // To its processes, a suspended machine resumes with a wall clock that is ahead of the monotonic one.
    let leader = cluster.leader().await?;
    let frozen = faults::freeze(&cluster.nodes[leader], Role::Control)?;
    clocks::set(&cluster.nodes[leader], 480 * MINUTE)?;
    load.more(400).await?;
    frozen.thaw();
    let resumed = Instant::now();
    writes.set_clocks(&cluster, &[480 * MINUTE; 3]).await?;
    print_recovery("leader suspended", resumed);

    // The next leader finds a log that is ahead of its clock.
    let leader = cluster.leader().await?;
    let mut offsets = [0; 3];
    offsets[leader] = 50 * MINUTE;
    writes.set_clocks(&cluster, &offsets).await?;
    faults::kill(&cluster.nodes[leader], Role::Control).await?;
    let killed = Instant::now();
    writes.set_clocks(&cluster, &[0; 3]).await?;
    print_recovery("leader with a clock ahead killed", killed);

    cluster.ready().await?;
    app::go_live(&cluster.cli, &mut shop, "two").await?;
    load.more(100).await?;
    let history = load.stop().await?;
    ensure!(history.failed() == 0, "{history}");
    writes.check(&cluster).await?;
    cluster.agreed_state(3).await?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn frontends_are_replaced_after_a_start_with_a_log_from_the_future() -> Result<()> {
    if !clocks::possible() {
        return Ok(());
    }
    let cluster = Cluster::start_with_clocks(1).await?;
    let mut writes = Writes::default();
    writes.set_clocks(&cluster, &[30 * DAY]).await?;
    app::go_live(&cluster.cli, &mut Shop::create(cluster.path())?, "one").await?;
    let before = census::of(&cluster.dirs(), &[Role::Frontend]);

    let frozen = faults::freeze(&cluster.nodes[0], Role::Control)?;
    clocks::set(&cluster.nodes[0], 0)?;
    frozen.process.kill()?;
    let corrected = Instant::now();
    let victim = before.first().context("no frontend runs")?;
    victim.kill()?;
    wait::until_true("a replacement for the frontend", async || {
        let running = census::of(&cluster.dirs(), &[Role::Frontend]);
        running.len() == before.len() && !running.contains(victim)
    })
    .await?;
    writes.set_clocks(&cluster, &[0]).await?;
    print_recovery("start with a log 30 days ahead", corrected);
    writes.check(&cluster).await?;
    cluster.end()
}

#[derive(Default)]
struct Writes {
    attempts: usize,
    acknowledged: Vec<String>,
}

impl Writes {
    /// Sets the clocks, and writes until a write is stamped with the time of the leader's clock.
    async fn set_clocks(&mut self, cluster: &Cluster, offsets: &[i64]) -> Result<()> {
        for (node, offset) in cluster.nodes.iter().zip(offsets) {
            clocks::set(node, *offset)?;
        }
        wait::until("the leader's time in the log", wait::GENEROUS, async || {
            self.attempts += 1;
            let name = format!("write-{:04}", self.attempts);
            cluster.cli.ok(&["apps", "create", &name]).await?;
            self.acknowledged.push(name);
            let leader = cluster.leader().await?;
            let events = cluster.api(leader)?.events().await?;
            let newest = events.iter().max_by_key(|event| event.log_index);
            let at = newest.and_then(|event| event.at).context("no event")?;
            let real = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
            let expected = real.saturating_add_signed(offsets[leader]);
            // Half the smallest difference between two offsets.
            let error = expected.abs_diff(at.unix_ms / 1_000);
            ensure!(error < 600, "the newest event is off by {error} s");
            Ok(())
        })
        .await
    }

    async fn check(&self, cluster: &Cluster) -> Result<()> {
        let apps = cluster.cli.ok(&["apps"]).await?.stdout;
        for name in &self.acknowledged {
            ensure!(apps.contains(name), "{name} is lost:\n{apps}");
        }
        Ok(())
    }
}
