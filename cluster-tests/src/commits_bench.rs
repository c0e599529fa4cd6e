//! `./dev bench commits`: CPU time per commit, compared with etcd.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fleet_proto::v1;
use futures::future::try_join_all;
use tonic::transport::Endpoint;

use crate::api::Api;
use crate::app::{self, Shop};
use crate::cluster::Cluster;
use crate::etcd::{self, Etcd, SecureEtcd};
use crate::ingress_bench::median;
use crate::process::{Process, Role};
use crate::wait;

const IN_FLIGHT: [usize; 4] = [1, 16, 64, 256];
const ROUNDS: usize = 5;
const RUN: Duration = Duration::from_secs(2);
const IDLE: Duration = Duration::from_secs(10);

/// Enough commits to fill the event history and the cache of responses to repeated requests, so
/// that each measured commit also evicts an entry.
const WARM_UP_COMMITS: u32 = 10_000;

const ETCD_DEFAULTS: etcd::Timers = etcd::Timers {
    heartbeat_ms: 100,
    election_ms: 1_000,
};

/// Measures and prints the rows whose name, such as "leader 16", ends with `filter`.
pub async fn measure(etcd: &Path, filter: &str, mut print: impl FnMut(&str)) -> Result<()> {
    // Each row has a name, the index of the node that receives the calls relative to that of the
    // leader, and the number of calls in flight.
    let rows = [("leader", 0), ("follower", 1)]
        .into_iter()
        .flat_map(|(through, offset)| {
            IN_FLIGHT.map(|calls| (format!("{through} {calls}"), offset, calls))
        });
    let rows: Vec<_> = rows.filter(|(name, ..)| name.ends_with(filter)).collect();
    ensure!(
        !rows.is_empty(),
        "no row matches {filter:?}; try 16 or 'leader 16'"
    );

    let cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    let secure = SecureEtcd::start(etcd, &cluster.path().join("secure"), ETCD_DEFAULTS).await?;
    let etcd = Etcd::start(etcd, &cluster.path().join("etcd"), ETCD_DEFAULTS).await?;
    let controls = cluster.nodes.iter().map(|node| node.process(Role::Control));
    let (controls, members) = (controls.collect::<Result<Vec<_>>>()?, etcd.processes()?);
    let (fleet_result, etcd_result) = tokio::try_join!(idle(&controls), idle(&members))?;
    print(&format!(
        "idle, % of a core: fleet {fleet_result:.1}, etcd {etcd_result:.1}"
    ));

    let api = cluster.api(cluster.leader().await?)?;
    warm_up(&controls, &api).await?;
    print("through, calls   fleet us   etcd us   ratio   fleet /s   etcd /s   with TLS us   ratio");
    for (name, offset, calls) in rows {
        let (mut fleet_result, mut etcd_result, mut secure_result) =
            (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let api = cluster.api((cluster.leader().await? + offset) % 3)?;
            fleet_result.push(run(&controls, calls, || set_limits(&api)).await?);
            let address = etcd.addresses()[(etcd.wait_until_ready().await? + offset) % 3];
            let channel = Endpoint::from_shared(format!("http://{address}"))?.connect_lazy();
            let put = || etcd::put_grpc(channel.clone(), None, random_id().into(), vec![0; 32]);
            etcd_result.push(run(&members, calls, put).await?);
            let (channel, token) = secure
                .sign_in((secure.etcd.wait_until_ready().await? + offset) % 3)
                .await?;
            let put = || {
                etcd::put_grpc(
                    channel.clone(),
                    Some(&token),
                    random_id().into(),
                    vec![0; 32],
                )
            };
            secure_result.push(run(&secure.etcd.processes()?, calls, put).await?);
        }
        let (secure_cpu, _) = medians(&secure_result);
        let ((fleet_cpu, fleet_rate), (cpu, rate)) =
            (medians(&fleet_result), medians(&etcd_result));
        print(&format!(
            "{name:<14} {fleet_cpu:>10.0} {cpu:>9.0} {:>7.2} {fleet_rate:>10.0} {rate:>9.0} {secure_cpu:>13.0} {:>7.2}",
            fleet_cpu / cpu,
            fleet_cpu / secure_cpu
        ));
    }
    drop((etcd, secure));
    cluster.end()
}

pub(crate) struct Run {
    commits: u32,
    cpu: Duration,
    elapsed: Duration,
}

/// Keeps `calls` writes in flight for [`RUN`].
pub(crate) async fn run<F: Future<Output = Result<()>>>(
    servers: &[Process],
    calls: usize,
    write: impl Fn() -> F,
) -> Result<Run> {
    let (before, began) = (cpu(servers)?, Instant::now());
    let callers = (0..calls).map(|_| async {
        let mut commits = 0;
        while began.elapsed() < RUN {
            write().await?;
            commits += 1;
        }
        anyhow::Ok(commits)
    });
    Ok(Run {
        commits: try_join_all(callers).await?.iter().sum(),
        cpu: cpu(servers)? - before,
        elapsed: began.elapsed(),
    })
}

/// Returns the CPU microseconds per commit and the commits per second.
pub(crate) fn medians(runs: &[Run]) -> (f64, f64) {
    let median_of =
        |value: fn(&Run) -> f64| median(runs.iter().map(value).collect()).unwrap_or(f64::NAN);
    (
        median_of(|run| 1e6 * run.cpu.as_secs_f64() / f64::from(run.commits)),
        median_of(|run| f64::from(run.commits) / run.elapsed.as_secs_f64()),
    )
}

/// Returns the CPU use of idle servers in percent of one core.
async fn idle(servers: &[Process]) -> Result<f64> {
    let before = cpu(servers)?;
    wait::holds_for("idleness", IDLE, async || cpu(servers).map(drop)).await?;
    Ok(100.0 * (cpu(servers)? - before).div_duration_f64(IDLE))
}

fn cpu(servers: &[Process]) -> Result<Duration> {
    servers.iter().map(Process::cpu_time).sum()
}

pub(crate) async fn set_limits(api: &Api) -> Result<()> {
    let request = v1::SetAutoscalingLimitsRequest {
        request_id: random_id(),
        app: app::APP.to_owned(),
        environment: "prod".to_owned(),
        min: 2,
        max: rand::random_range(10..100),
    };
    api.environments().set_autoscaling_limits(request).await?;
    Ok(())
}

pub(crate) fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

pub(crate) async fn warm_up(controls: &[Process], api: &Api) -> Result<()> {
    let mut commits = 0;
    while commits < WARM_UP_COMMITS {
        commits += run(controls, 256, || set_limits(api)).await?.commits;
    }
    Ok(())
}
