//! The load grows twentyfold and falls again. The number of frontends (the count) follows within
//! its bounds, and the latency returns to its earlier level. Only load shedding fails a request.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::history::History;
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::scaling::{
    self, CountSampler, MANIFEST, MAX, MIN, RPS, autoscaling_state,
};
use fleet_cluster_tests::wait;

/// The total load in requests per second. `RPS` is the autoscaler's target for one frontend.
const LOW_RATE: u32 = 20;
const HIGH_RATE: u32 = 400;

/// The share of the requests of the spike that the ingress may shed. The `MIN` frontends serve 320
/// of the 400 requests per second, so 20 % are too many even before the count grows. This is twice
/// that, for a busy machine.
const MAX_SHED_PERCENT: usize = 40;

/// The autoscaler considers at most one minute of load before it scales down, and waits ten seconds
/// between changes.
const SCALE_DOWN_DEADLINE: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread")]
async fn the_count_follows_the_load() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy_with_manifest(&cluster, MANIFEST, "one").await?;

    let counts = CountSampler::watch(cluster.apis()?);
    let load = scaling::load(&cluster, &[0, 1, 2], LOW_RATE);
    load.wait_for_requests(2 * LOW_RATE as usize).await?;
    let baseline = load.so_far().percentile(0.95);

    let load_raised_at = Instant::now();
    load.change_rate(HIGH_RATE);
    let expected_count = HIGH_RATE.div_ceil(RPS);
    let api = cluster.api(0)?;
    let ready = wait::until("the count to follow", async || {
        let state = autoscaling_state(&api).await?;
        // The autoscaler tolerates 10 % more load than the target, so it may stop one frontend
        // short of `expected_count`.
        ensure!(
            state.ready + 1 >= expected_count,
            "{} are ready: {}",
            state.ready,
            state.next
        );
        Ok(state.ready)
    })
    .await?;
    let took = load_raised_at.elapsed();
    // Retries, because the requests that queued before the scale-up are served first.
    let recovered_p95 = wait::until("low latency", async || {
        let recent = load.next_requests(HIGH_RATE as usize).await?;
        ensure!(recent.failed() == 0, "{recent}");
        let p95 = recent.percentile(0.95);
        // The limit is 2.5 times the latency without queueing, with a margin for a busy machine.
        ensure!(
            p95 < baseline * 5 / 2 + Duration::from_millis(50),
            "95 % within {p95:?}"
        );
        Ok(p95)
    })
    .await?;
    let spike = load_raised_at..Instant::now();
    if long_run() {
        // The count does not drop while the high load lasts.
        let high_load_duration = Duration::from_secs(180);
        wait::holds_for("the count", high_load_duration, async || {
            let state = autoscaling_state(&api).await?;
            ensure!(
                state.desired + 1 >= expected_count,
                "the desired count is {}: {}",
                state.desired,
                state.next
            );
            Ok(())
        })
        .await?;
    }

    load.change_rate(LOW_RATE);
    wait::until_within(
        "the count to return to the minimum",
        SCALE_DOWN_DEADLINE,
        async || {
            let state = autoscaling_state(&api).await?;
            ensure!(
                state.desired == MIN,
                "the desired count is {}: {}",
                state.desired,
                state.next
            );
            ensure!(state.ready == MIN, "{} are ready", state.ready);
            Ok(())
        },
    )
    .await?;
    load.wait_for_requests(LOW_RATE as usize).await?;
    let history = load.stop().await?;
    let samples = counts.stop().await?;
    let first_scale_up = samples
        .iter()
        .find(|count| count.at > load_raised_at && count.desired > MIN);
    let reaction = first_scale_up.context("no sample shows a scale-up")?.at - load_raised_at;
    // The desired counts in order, without repetitions.
    let steps = scaling::steps(&samples);
    eprintln!(
        "{steps:?}; scaled up after {reaction:.1?}, {ready} ready after {took:.1?}, then 95 % \
         within {recovered_p95:.1?}\n{history}"
    );
    expect_only_shedding(&history, &spike)?;
    let peak_count = steps.iter().copied().max().unwrap_or_default();
    ensure!(
        (expected_count - 1..=MAX).contains(&peak_count),
        "{steps:?}"
    );
    // The count rises once and falls once. An oscillating count would change direction more often.
    let direction_changes = steps.windows(3).filter(|three| {
        let (before, after) = (three[0].cmp(&three[1]), three[1].cmp(&three[2]));
        before != after
    });
    ensure!(direction_changes.count() == 1, "{steps:?}");
    check_decision_log(&cluster, peak_count).await?;
    cluster.end()
}

/// Every change of the count appears with its measurements in the log of the release and in the
/// events.
async fn check_decision_log(cluster: &Cluster, peak_count: u32) -> Result<()> {
    // Queries a follower, to check that not only the leader can return the decisions.
    let api = cluster.api((cluster.leader().await? + 1) % 3)?;
    let state = autoscaling_state(&api).await?;
    let changes: Vec<_> = state.decisions.iter().filter(|d| d.to != d.from).collect();
    ensure!(changes.iter().any(|d| d.to == peak_count), "{changes:?}");
    ensure!(changes.first().is_some_and(|d| d.to == MIN), "{changes:?}");
    let log = api.log(app::APP, "prod", "autoscaling-logs").await?;
    let events = api.events().await?;
    for change in changes {
        let line = change.line.as_str();
        ensure!(line.contains(" requests "), "{line:?} names no signal");
        ensure!(line.contains("bounds 2 to 10"), "{line:?} names no bounds");
        let logged = log.iter().any(|logged| logged.text.contains(line));
        ensure!(logged, "{line:?} is missing in {log:?}");
        let in_events = events.iter().any(|event| event.text.contains(line));
        ensure!(in_events, "{line:?} is missing in the events");
    }
    Ok(())
}

/// The ingress refuses requests if new frontends take over 5 s, as they can on a busy machine.
fn expect_only_shedding(history: &History, spike: &Range<Instant>) -> Result<()> {
    for it in &history.exchanges {
        let is_shed = |why: String| why.contains("status 503") && spike.contains(&it.sent);
        ensure!(it.failure().is_none_or(is_shed), "{history}");
    }
    let exchanges = history.exchanges.iter();
    let sent = exchanges
        .filter(|exchange| spike.contains(&exchange.sent))
        .count();
    ensure!(
        history.failed() * 100 <= sent * MAX_SHED_PERCENT,
        "over {MAX_SHED_PERCENT} % of the {sent} requests of the spike were shed: {history}"
    );
    Ok(())
}
