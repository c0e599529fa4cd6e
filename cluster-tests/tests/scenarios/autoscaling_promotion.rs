//! A release is promoted while the load grows. The rollout and the autoscaler do not interfere, the
//! number of frontends stays within its bounds, and no request fails.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::scaling::{self, CountSampler, MANIFEST, MIN, RPS, autoscaling_state};
use fleet_cluster_tests::wait;

/// In requests per second.
const LOW_RATE: u32 = 20;
/// More requests per second than the autoscaling target (`RPS` per frontend) allows for two
/// frontends, but within their capacity, so that no requests queue at the frontends that are being
/// stopped.
const HIGH_RATE: u32 = 250;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_release_goes_live_while_the_count_grows() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let sources = Shop::deploy_with_manifest(&cluster, MANIFEST, "one").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    // Shortens the time for which the new release is watched for failures to 3 s.
    let guard = ["env", "guard", "prod", "3", "-a", app::APP];
    cli.ok(&guard).await?;
    // Changing a variable creates the release that is promoted below.
    cli.ok(&["env", "set", "TURN=two", "-a", app::APP]).await?;

    let counts = CountSampler::watch(cluster.apis()?);
    let load = scaling::load(&cluster, &[0, 1, 2], LOW_RATE);
    load.wait_for_requests(2 * LOW_RATE as usize).await?;

    let api = cluster.api(0)?;
    load.change_rate(HIGH_RATE);
    scaling::wait_for_desired(
        &api,
        "the count to begin to grow",
        wait::DEFAULT_DEADLINE,
        |count| count > MIN,
    )
    .await?;
    let began = Instant::now();
    let promote = ["releases", "promote", "-a", app::APP, "--wait"];
    let output = cli.ok(&promote).await?;
    let finished = Instant::now();

    let expected_count = HIGH_RATE.div_ceil(RPS);
    wait::until("the count to follow", async || {
        let now = autoscaling_state(&api).await?;
        ensure!(
            now.ready >= expected_count,
            "{} are ready: {}",
            now.ready,
            now.next
        );
        Ok(())
    })
    .await?;
    let sample = wait::until("a sample after the rollout", async || {
        let samples = counts.so_far();
        let mut later = samples.iter().filter(|count| count.at > finished);
        let after = later.find(|count| !count.rolling).copied();
        after.context("all samples still show the rollout")
    })
    .await?;
    let history = load.stop().await?;
    let samples = counts.stop().await?;
    eprintln!("{output}\n{:?}\n{history}", scaling::steps(&samples));
    ensure!(history.failed() == 0, "{history}");
    let rolling: Vec<_> = samples.iter().filter(|count| count.rolling).collect();
    ensure!(!rolling.is_empty(), "no sample shows the rollout");
    // At least half of the initial frontends stay healthy, regardless of the scale-up.
    let before = samples.iter().rev().find(|count| count.at < began);
    let before = before
        .context("there is no sample before the rollout")?
        .healthy;
    let minimum = rolling.iter().map(|count| count.healthy).min();
    ensure!(
        minimum >= Some(before.div_ceil(2)),
        "{minimum:?} of {before} were healthy"
    );
    // The rollout does not lower the desired count.
    let peak = |until: Instant| {
        let earlier = samples.iter().filter(|count| count.at <= until);
        earlier.map(|count| count.desired).max()
    };
    let after = sample.desired;
    ensure!(
        Some(after) >= peak(began),
        "the desired count is {after} after the rollout"
    );
    cluster.end()
}
