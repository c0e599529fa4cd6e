//! The reports of a node stop, or the leader is killed. The autoscaler holds the count and shows
//! the reason. When the reports resume, the count follows the load again.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::api::Api;
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::scaling::{self, Counts, MANIFEST, MAX, MIN, RPS, described};
use fleet_cluster_tests::{faults, wait};
use fleet_proto::v1;

const CALM: u32 = 20;
/// Above the target of two frontends, but within their capacity.
const MANY: u32 = 250;
const CROWD: u32 = 400;

/// The gap between two reports. It is longer than a report can cover (10 s), and shorter than the
/// time after which a worker is lost and an ingress is ignored (15 s).
const SILENCE: Duration = Duration::from_secs(12);

/// The length of the fast window. After the load drops, a scale-down is first possible when the
/// slow window no longer contains a fast window with high load.
const FAST: Duration = Duration::from_secs(6);

/// The missing data of an ingress blocks a scale-down until it has left the window. So the count is
/// still held this long after the high load has left the window, which would not happen without the
/// gap.
const PUT_OFF: Duration = Duration::from_secs(8);

/// Includes a margin for a busy machine.
const BACK_WITHIN: Duration = Duration::from_secs(120);

/// The load drops while the agent and the ingress of one node are frozen.
#[tokio::test(flavor = "multi_thread")]
async fn silence_lowers_nothing() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy_with_manifest(&cluster, MANIFEST, "one").await?;
    let leader = cluster.leader().await?;
    let api = cluster.api(leader)?;
    let mute = (leader + 1) % 3;
    // The ingress that will be frozen gets no requests. The leader cannot know that, and must
    // assume that it misses some.
    let others: Vec<usize> = (0..3).filter(|index| *index != mute).collect();
    let load = scaling::load(&cluster, &others, CALM);
    // The long run also freezes each process alone.
    let rounds: &[&[Role]] = match long_run() {
        false => &[&[Role::Agent, Role::Ingress]],
        true => &[
            &[Role::Agent, Role::Ingress],
            &[Role::Agent],
            &[Role::Ingress],
        ],
    };
    for silent in rounds {
        let wanted = CROWD.div_ceil(RPS);
        load.change_rate(CROWD);
        let crowded = reached(&api, wanted - 1).await?;
        load.change_rate(CALM);
        let gone = Instant::now();
        // CPU time is a counter, so the next report of an agent covers the gap. The agent is
        // therefore frozen when the count would drop. The requests that an ingress reports late
        // cannot be assigned to a time.
        let lossy = silent.contains(&Role::Ingress);
        if !lossy {
            let calm = window(&crowded)?.saturating_sub(FAST);
            stays(&api, crowded.desired, calm.saturating_sub(gone.elapsed())).await?;
        }
        let began = Instant::now();
        let node = &cluster.nodes[mute];
        let frozen: Vec<_> = silent
            .iter()
            .map(|role| faults::freeze(node, *role))
            .collect::<Result<_>>()?;
        let held = unheard(&api).await?;
        let rest = SILENCE.saturating_sub(began.elapsed());
        stays(&api, held.desired, rest).await?;
        drop(frozen);
        if lossy {
            let put_off = window(&held)? + PUT_OFF;
            stays(&api, held.desired, put_off.saturating_sub(gone.elapsed())).await?;
            let now = described(&api).await?;
            eprintln!("{silent:?} silent: {}\nlater: {}", held.next, now.next);
            // If a stall caused an election, the new leader has not filled its windows yet.
            let why = ["missing in the window", "the windows are not filled yet"];
            ensure!(why.iter().any(|why| now.next.contains(why)), "{}", now.next);
        }
        scaling::wanted(&api, "the count to come back", BACK_WITHIN, |count| {
            count == MIN
        })
        .await?;
    }
    load.stop_without_failures().await?;
    cluster.end()
}

/// Waits until the leader reports that data is missing.
async fn unheard(api: &Api) -> Result<v1::ScaledService> {
    wait::until("the silence to be noticed", async || {
        let now = described(api).await?;
        let mut signals = now.signals.iter();
        let deaf = signals.any(|signal| signal.heard < signal.expected);
        ensure!(
            deaf && now.next.contains("heard of lately"),
            "{}: {:?}",
            now.next,
            now.signals
        );
        Ok(now)
    })
    .await
}

/// Returns the scale-down window. The informational latency signal uses the same window.
fn window(service: &v1::ScaledService) -> Result<Duration> {
    let mut signals = service.signals.iter();
    let latency = signals.find(|signal| signal.name == "latency");
    let window = latency.context("no latency is shown")?.window_seconds;
    Ok(Duration::from_secs(window.into()))
}

async fn stays(api: &Api, count: u32, span: Duration) -> Result<()> {
    wait::holds_for(&format!("{count} wanted"), span, async || {
        // During an election there is no response, and no scale-down either.
        let Ok(now) = described(api).await else {
            return Ok(());
        };
        ensure!(now.desired >= count, "{}: {}", now.desired, now.next);
        Ok(())
    })
    .await
}

/// The leader is killed during a scale-up. The next leader starts without samples, and must neither
/// repeat nor undo a step.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_neither_repeats_nor_takes_back() -> Result<()> {
    // After a pause of the machine, the generator sends a burst that would cause another scale-up.
    wait::undisturbed(another_leader).await
}

#[allow(clippy::print_stderr, reason = "the steps are worth reading")]
async fn another_leader() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy_with_manifest(&cluster, MANIFEST, "one").await?;

    let counts = Counts::watch(cluster.apis()?);
    let load = scaling::load(&cluster, &[0, 1, 2], CALM);
    load.more(2 * CALM as usize).await?;
    load.change_rate(MANY);
    let leader = cluster.leader().await?;
    let api = cluster.api(leader)?;
    scaling::wanted(
        &api,
        "the count to begin to grow",
        wait::GENEROUS,
        |count| count > MIN,
    )
    .await?;
    let killed = faults::kill(&cluster.nodes[leader], Role::Control).await?;
    let next = wait::until("another leader", async || {
        let next = cluster.leader().await?;
        let moved = next != leader || faults_replaced(&cluster, leader, killed.pid);
        ensure!(moved, "it is still the one that was killed");
        Ok(next)
    })
    .await?;
    load.change_rate(CROWD);
    let api = cluster.api(next)?;
    let wanted = CROWD.div_ceil(RPS);
    reached(&api, wanted - 1).await?;
    faults::replaced(&cluster.nodes[leader], &killed).await?;
    cluster.ready().await?;

    let now = described(&api).await?;
    let history = load.stop().await?;
    let steps = scaling::steps(&counts.stop().await?);
    eprintln!("{steps:?}\n{}\n{history}", lines(&now));
    ensure!(history.failed() == 0, "{history}");
    ensure!(steps.is_sorted(), "it went back: {steps:?}");
    let top = steps.last().context("nobody saw a count")?;
    // One extra frontend is within the tolerance. A repeated step would exceed it.
    ensure!(*top <= (wanted + 1).min(MAX), "{steps:?}");
    let mut changes: Vec<_> = now.decisions.iter().filter(|d| d.from != d.to).collect();
    changes.reverse();
    for two in changes.windows(2) {
        ensure!(two[0].to == two[1].from, "{}", lines(&now));
    }
    cluster.end()
}

async fn reached(api: &Api, count: u32) -> Result<v1::ScaledService> {
    wait::until(&format!("{count} frontends"), async || {
        let now = described(api).await?;
        ensure!(now.ready >= count, "{} are ready: {}", now.ready, now.next);
        Ok(now)
    })
    .await
}

fn faults_replaced(cluster: &Cluster, node: usize, pid: i32) -> bool {
    let now = cluster.nodes[node].process(Role::Control);
    now.is_ok_and(|process| process.pid != pid)
}

fn lines(service: &v1::ScaledService) -> String {
    let lines = service.decisions.iter().map(|d| d.line.as_str());
    lines.collect::<Vec<_>>().join("\n")
}
