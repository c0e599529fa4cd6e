//! Start time and disk use of many containers of one image on one node.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::Result;

use super::median;
use crate::cluster::Cluster;
use crate::images::Project;
use crate::programs::run;

const CONTAINERS: usize = 50;
const ROUNDS: usize = 5;

pub(super) async fn measure(cluster: &Cluster, app: &Project) -> Result<Vec<String>> {
    let worker = cluster.nodes[0].dir.join("worker");
    // Unpacks the layers, which would otherwise count towards the first start.
    app.deploy().await?;
    // `first` and `last` are the start times of the first and of the last container.
    let first = start_time(app, 1).await?;
    let one = disk_use(&worker.join("layers"))? + disk_use(&worker.join("containers"))?;
    let last = start_time(app, CONTAINERS).await?;
    let all = disk_use(&worker.join("layers"))? + disk_use(&worker.join("containers"))?;
    Ok(vec![
        format!("{CONTAINERS} containers of one image on one node, median of {ROUNDS}"),
        format!(
            "fleet scale until healthy: first {first:.2} s, last {last:.2} s ({:.2} x)",
            last / first
        ),
        format!("disk: {one:.1} MB with one, {all:.1} MB with all"),
    ])
}

/// Returns the median time in seconds to scale from `number - 1` to `number` containers.
async fn start_time(app: &Project, number: usize) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        app.scale(number - 1).await?;
        let began = Instant::now();
        app.scale(number).await?;
        times.push(began.elapsed().as_secs_f64());
    }
    Ok(median(times))
}

/// Returns the size of a directory in MB.
fn disk_use(directory: &Path) -> Result<f64> {
    let line = run(Command::new("du")
        .args(["--summarize", "--block-size=1"])
        .arg(directory))?;
    Ok(line.split('\t').next().unwrap_or_default().parse::<f64>()? / 1e6)
}
