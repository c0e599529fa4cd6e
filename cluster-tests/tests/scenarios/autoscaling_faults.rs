//! A node stops sending its load reports, or the leader is killed. The autoscaler keeps the number
//! of frontends (the count) and shows the reason. When the reports resume, the count follows the
//! load again.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::api::Api;
use fleet_cluster_tests::app::Shop;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::scaling::{
    self, CountSampler, MANIFEST, MAX, MIN, RPS, autoscaling_state,
};
use fleet_cluster_tests::{faults, wait};
use fleet_proto::v1;

const LOW_RATE: u32 = 20;
/// Requests per second that the `MIN` frontends can serve, but above their target of `RPS` each.
const MEDIUM_RATE: u32 = 250;
const HIGH_RATE: u32 = 400;

/// How long the node sends no reports. This is longer than one report can cover (10 s), and shorter
/// than the time after which the leader gives up on a worker or an ingress (15 s).
const REPORT_GAP: Duration = Duration::from_secs(12);

/// The autoscaler averages the load over a fast window of this length, and over a longer scale-down
/// window. After the load drops, a scale-down is first possible when the scale-down window no
/// longer contains a fast window with high load.
const FAST_WINDOW: Duration = Duration::from_secs(6);

/// A gap in the reports of an ingress blocks a scale-down until the gap has left the scale-down
/// window. The count must therefore stay for at least this long after the high load has left it.
const SCALE_DOWN_DELAY: Duration = Duration::from_secs(8);

/// The deadline for the count to return to the minimum, with a margin for a busy machine.
const SCALE_DOWN_DEADLINE: Duration = Duration::from_secs(120);

/// The load drops, and the agent and the ingress of one node are frozen, so they send no reports.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn missing_reports_never_lower_the_count() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy_with_manifest(&cluster, MANIFEST, "one").await?;
    let leader = cluster.leader().await?;
    let api = cluster.api(leader)?;
    let victim = (leader + 1) % 3;
    // The ingress that will be frozen gets no requests. The leader cannot know that, and must
    // assume that the missing reports contain load.
    let others: Vec<usize> = (0..3).filter(|index| *index != victim).collect();
    let load = scaling::load(&cluster, &others, LOW_RATE);
    // With `FLEET_LONG` set, the test also freezes each process alone.
    let rounds: &[&[Role]] = match long_run() {
        false => &[&[Role::Agent, Role::Ingress]],
        true => &[
            &[Role::Agent, Role::Ingress],
            &[Role::Agent],
            &[Role::Ingress],
        ],
    };
    for frozen_roles in rounds {
        let expected_count = HIGH_RATE.div_ceil(RPS);
        load.change_rate(HIGH_RATE);
        let scaled_up = wait_until_ready(&api, expected_count - 1).await?;
        load.change_rate(LOW_RATE);
        let load_dropped = Instant::now();
        // A frozen ingress loses data, because requests that are reported late cannot be assigned
        // to a time. A frozen agent does not: CPU time is a counter, so its next report covers the
        // gap. So the agent alone is frozen only when the count is about to drop.
        let loses_data = frozen_roles.contains(&Role::Ingress);
        if !loses_data {
            let until_scale_down = window(&scaled_up)?.saturating_sub(FAST_WINDOW);
            count_stays_at_least(
                &api,
                scaled_up.desired,
                until_scale_down.saturating_sub(load_dropped.elapsed()),
            )
            .await?;
        }
        let began = Instant::now();
        let node = &cluster.nodes[victim];
        let frozen: Vec<_> = frozen_roles
            .iter()
            .map(|role| faults::freeze(node, *role))
            .collect::<Result<_>>()?;
        let state_during_gap = wait_for_missing_reports(&api).await?;
        let rest = REPORT_GAP.saturating_sub(began.elapsed());
        count_stays_at_least(&api, state_during_gap.desired, rest).await?;
        drop(frozen);
        if loses_data {
            let earliest_scale_down = window(&state_during_gap)? + SCALE_DOWN_DELAY;
            count_stays_at_least(
                &api,
                state_during_gap.desired,
                earliest_scale_down.saturating_sub(load_dropped.elapsed()),
            )
            .await?;
            let state = autoscaling_state(&api).await?;
            eprintln!(
                "{frozen_roles:?} frozen: {}\nlater: {}",
                state_during_gap.next, state.next
            );
            // `state.next` is a sentence about the autoscaler's next action. The second reason
            // appears if a stall caused an election and the new leader has too few samples.
            let reasons = ["samples are missing", "collecting samples"];
            ensure!(
                reasons.iter().any(|reason| state.next.contains(reason)),
                "{}",
                state.next
            );
        }
        scaling::wait_for_desired(
            &api,
            "the count to return to the minimum",
            SCALE_DOWN_DEADLINE,
            |count| count == MIN,
        )
        .await?;
    }
    load.stop_without_failures().await?;
    cluster.end()
}

/// Waits until the leader reports that data is missing.
async fn wait_for_missing_reports(api: &Api) -> Result<v1::ScaledService> {
    wait::until("missing reports to be detected", async || {
        let state = autoscaling_state(api).await?;
        let mut signals = state.signals.iter();
        // `heard` is the number of sources that have reported recently.
        let incomplete = signals.any(|signal| signal.heard < signal.expected);
        ensure!(
            incomplete && state.next.contains("have reported recently"),
            "{}: {:?}",
            state.next,
            state.signals
        );
        Ok(state)
    })
    .await
}

/// Returns the length of the scale-down window. The API shows it as the window of the latency
/// measurement.
fn window(service: &v1::ScaledService) -> Result<Duration> {
    let mut signals = service.signals.iter();
    let latency = signals.find(|signal| signal.name == "latency");
    let window = latency.context("no latency is shown")?.window_seconds;
    Ok(Duration::from_secs(window.into()))
}

async fn count_stays_at_least(api: &Api, count: u32, span: Duration) -> Result<()> {
    wait::holds_for(&format!("a desired count of {count}"), span, async || {
        // During an election there is no response, and no scale-down either.
        let Ok(state) = autoscaling_state(api).await else {
            return Ok(());
        };
        ensure!(state.desired >= count, "{}: {}", state.desired, state.next);
        Ok(())
    })
    .await
}

/// The leader is killed during a scale-up. The next leader starts without samples, and must neither
/// repeat nor undo a change of the count.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_new_leader_neither_repeats_nor_undoes_a_step() -> Result<()> {
    // If the test machine stalls, the load generator's next burst causes another scale-up.
    wait::retry_if_paused(kill_leader_during_scale_up).await
}

#[allow(clippy::print_stderr, reason = "part of a test's output")]
async fn kill_leader_during_scale_up() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy_with_manifest(&cluster, MANIFEST, "one").await?;

    let counts = CountSampler::watch(cluster.apis()?);
    let load = scaling::load(&cluster, &[0, 1, 2], LOW_RATE);
    load.wait_for_requests(2 * LOW_RATE as usize).await?;
    load.change_rate(MEDIUM_RATE);
    let leader = cluster.leader().await?;
    let api = cluster.api(leader)?;
    scaling::wait_for_desired(
        &api,
        "the count to begin to grow",
        wait::DEFAULT_DEADLINE,
        |count| count > MIN,
    )
    .await?;
    let killed = faults::kill(&cluster.nodes[leader], Role::Control).await?;
    let next = wait::until("another leader", async || {
        let next = cluster.leader().await?;
        let moved = next != leader || control_was_restarted(&cluster, leader, killed.pid);
        ensure!(moved, "the killed process is still reported as leader");
        Ok(next)
    })
    .await?;
    load.change_rate(HIGH_RATE);
    let api = cluster.api(next)?;
    let expected_count = HIGH_RATE.div_ceil(RPS);
    wait_until_ready(&api, expected_count - 1).await?;
    faults::wait_for_replacement(&cluster.nodes[leader], &killed).await?;
    cluster.wait_until_ready().await?;

    let state = autoscaling_state(&api).await?;
    let history = load.stop().await?;
    let steps = scaling::steps(&counts.stop().await?);
    eprintln!("{steps:?}\n{}\n{history}", lines(&state));
    ensure!(history.failed() == 0, "{history}");
    ensure!(steps.is_sorted(), "the count decreased: {steps:?}");
    let peak_count = steps.last().context("there are no samples")?;
    // One extra frontend is within the autoscaler's tolerance. A repeated scale-up would add more.
    ensure!(*peak_count <= (expected_count + 1).min(MAX), "{steps:?}");
    let mut changes: Vec<_> = state.decisions.iter().filter(|d| d.from != d.to).collect();
    changes.reverse();
    for pair in changes.windows(2) {
        ensure!(pair[0].to == pair[1].from, "{}", lines(&state));
    }
    cluster.end()
}

async fn wait_until_ready(api: &Api, count: u32) -> Result<v1::ScaledService> {
    wait::until(&format!("{count} frontends"), async || {
        let state = autoscaling_state(api).await?;
        ensure!(
            state.ready >= count,
            "{} are ready: {}",
            state.ready,
            state.next
        );
        Ok(state)
    })
    .await
}

fn control_was_restarted(cluster: &Cluster, node: usize, pid: i32) -> bool {
    let control = cluster.nodes[node].process(Role::Control);
    control.is_ok_and(|process| process.pid != pid)
}

fn lines(service: &v1::ScaledService) -> String {
    let lines = service.decisions.iter().map(|d| d.line.as_str());
    lines.collect::<Vec<_>>().join("\n")
}
