//! `./dev bench overload`: what real servers serve in time during a spike, behind each proxy.
//!
//! Each proxy and load has a server of its own, and all run at once. The apps sleep instead of computing,
//! so they do not take capacity from each other.

mod plot;
mod servers;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use self::servers::{App, Servers};
use super::{Certificate, load, standalone};
use crate::{binaries::binaries, cluster::Cluster, programs::KillOnDrop, workload};

/// The requests per second that each server can serve.
const CAPACITY: f64 = 20.0;
const LOADS: [f64; 4] = [0.9, 1.5, 3.0, 10.0];
/// The seconds at which the spike begins and ends, and at which the run ends. The other load is 0.5.
const SECONDS: [f64; 3] = [5.0, 45.0, 65.0];
const PATIENCE: Duration = Duration::from_secs(10);
const NORMAL_LATENCY: f64 = 0.3;
const MAXCONNS: [u32; 3] = [2, 4, 16];

#[derive(Clone, Copy)]
struct Outcome {
    /// The responses that visitors got during the spike, as a share of the capacity.
    served: f64,
    /// The seconds from the end of the spike to the last request that was slow or failed.
    recovery: f64,
}

/// For fleet, the best haproxy and nginx, the outcome of each load.
type Outcomes = [Vec<Outcome>; 3];

pub async fn measure(plot: Option<&Path>, mut print: impl FnMut(String)) -> Result<()> {
    crate::process::raise_file_limit()?;
    print(format!(
        "overload: share of the capacity served in time, and seconds until the latency is normal (of {})",
        SECONDS[2] - SECONDS[1]
    ));
    print(
        "| Server | Load | fleet | haproxy, best `maxconn` | nginx |\n|---|---:|---:|---:|---:|"
            .to_owned(),
    );
    let (mut cluster, mut all) = (Cluster::start(1).await?, Vec::new());
    for (name, app) in [
        ("gunicorn", App::Gunicorn),
        ("php-fpm", App::Php),
        ("Node", App::Node),
    ] {
        let outcomes = compare(&mut cluster, app).await?;
        for (index, load) in LOADS.iter().enumerate() {
            let cells = outcomes.each_ref().map(|it| {
                format!(
                    "{:.0} %, {:.1} s",
                    it[index].served * 100.0,
                    it[index].recovery
                )
            });
            print(format!("| {name} | {load} | {} |", cells.join(" | ")));
        }
        all.push((name, outcomes));
    }
    plot.map(|it| std::fs::write(it, plot::draw(&all)))
        .transpose()?;
    cluster.end()
}

async fn compare(cluster: &mut Cluster, app: App) -> Result<Outcomes> {
    let (mut servers, mut apps, mut proxies) = (Servers::new(cluster)?, Vec::new(), Vec::new());
    for number in 0..LOADS.len() {
        apps.push(standalone::app(number, servers.app(app).await?));
        let mut row = vec![cluster.nodes[0].http(), servers.behind_nginx(app).await?];
        for maxconn in MAXCONNS {
            row.push(servers.behind_haproxy(app, maxconn).await?);
        }
        proxies.push(row);
    }
    let fleetd = Command::new(binaries()?.fleetd);
    let _ingress = KillOnDrop(
        standalone::start_with(cluster, fleetd, &Certificate::new()?, apps)
            .await?
            .0,
    );
    let rows = proxies
        .iter()
        .enumerate()
        .map(|(number, row)| join_all(row.iter().map(|it| visit(*it, number))));
    let mut outcomes = Outcomes::default();
    for row in join_all(rows).await {
        outcomes[0].push(row[0]);
        outcomes[1].extend(row[2..].iter().max_by(|a, b| a.served.total_cmp(&b.served)));
        outcomes[2].push(row[1]);
    }
    Ok(outcomes)
}

async fn visit(proxy: SocketAddr, number: usize) -> Outcome {
    let (start, spike) = (Instant::now(), SECONDS[0]..SECONDS[1]);
    let (mut second, mut visits) = (0.0, JoinSet::new());
    while second < SECONDS[2] {
        let at = start + Duration::from_secs_f64(second);
        sleep_until(at).await;
        visits.spawn(async move {
            let response = timeout_at(
                at + PATIENCE,
                workload::get(proxy, &load::host(number), "/"),
            )
            .await;
            let is_served = response.is_ok_and(|it| it.succeeded());
            (
                second,
                if is_served {
                    at.elapsed().as_secs_f64()
                } else {
                    f64::INFINITY
                },
            )
        });
        second += 1.0
            / CAPACITY
            / if spike.contains(&second) {
                LOADS[number]
            } else {
                0.5
            };
    }
    // Collecting the results would delay the last visitors of the other runs.
    sleep_until(start + Duration::from_secs_f64(SECONDS[2] + 1.0)).await;
    let visits = visits.join_all().await;
    let served = visits
        .iter()
        .filter(|(at, latency)| spike.contains(&(at + latency)));
    let slow = visits
        .iter()
        .filter(|(_, latency)| *latency > NORMAL_LATENCY);
    Outcome {
        served: served.count() as f64 / CAPACITY / (spike.end - spike.start),
        recovery: slow.map(|(at, _)| at - spike.end).fold(0.0, f64::max),
    }
}
