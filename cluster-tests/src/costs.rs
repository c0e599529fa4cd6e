//! `./dev bench costs`: compares the costs that do not depend on the load of the machine with their
//! record in docs/benchmarks.md.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};

use crate::binaries::{binaries, source_root};
use crate::callgrind::Callgrind;
use crate::cluster::Cluster;
use crate::commits_bench::set_limits;
use crate::programs::KillOnDrop;
use crate::{app, idle_bench, ingress_bench, planning, wait};

const TOLERANCE: f64 = 1.1;

/// Fails if a cost has grown by 10 %.
pub async fn check(print: impl Fn(&str)) -> Result<()> {
    let record = std::fs::read_to_string(source_root().join("docs/benchmarks.md"))?;
    let mut cluster = idle_bench::start(1).await?;
    let memory = idle_bench::of(&cluster)
        .await?
        .values()
        .map(|it| it.memory_mb)
        .sum();
    cluster.cli.ok(&["apps", "create", app::APP]).await?;
    let costs = [
        (
            "Size of `fleetd`, in MB",
            binaries()?.fleetd.metadata()?.len() as f64 / 1e6,
        ),
        ("Memory of an idle node, in MB", memory),
        (
            "Instructions per request",
            ingress_bench::instructions(&mut cluster).await?,
        ),
        (
            "Instructions per commit",
            commit_instructions(&cluster).await?,
        ),
        (
            "Instructions per plan",
            planning::in_large_cluster("100")? as f64,
        ),
        (
            "Instructions per placement",
            planning::in_large_cluster("placement")? as f64,
        ),
    ];
    cluster.end()?;
    for (name, value) in costs {
        print(&format!("{name}: {value:.0}"));
    }
    costs
        .iter()
        .try_for_each(|(name, value)| compare(&record, name, *value))
}

/// The node of `cluster` must be stopped.
async fn commit_instructions(cluster: &Cluster) -> Result<f64> {
    let (callgrind, api) = (Callgrind::new()?, cluster.api(0)?);
    let settings = cluster.nodes[0].dir.join("run/settings.toml");
    let control = KillOnDrop(
        callgrind
            .fleetd()?
            .args(["control", "--config"])
            .arg(settings)
            .stderr(Stdio::null())
            .spawn()?,
    );
    wait::until("the first commit", async || set_limits(&api).await).await?;
    let work = async |count| {
        for _ in 0..count {
            // The first ones can time out while valgrind translates the code.
            wait::until("a commit", async || set_limits(&api).await).await?;
        }
        Ok(())
    };
    callgrind.count(control, work).await
}

fn compare(record: &str, name: &str, value: f64) -> Result<()> {
    let cell = record.lines().find_map(|line| {
        line.strip_prefix(&format!("| {name} | "))?
            .split(' ')
            .next()
    });
    let recorded: f64 = cell
        .with_context(|| format!("no record of: {name}"))?
        .replace(',', "")
        .parse()?;
    ensure!(
        value < recorded * TOLERANCE,
        "{name}: grown from {recorded} to {value:.0}; reduce it, or change docs/benchmarks.md"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_growth_of_ten_percent_and_a_missing_record_fail() {
        let passes = |name, value| super::compare("| Size | 1,000 | 900 |", name, value).is_ok();
        assert!(passes("Size", 1_099.0) && !passes("Size", 1_101.0) && !passes("Other", 1.0));
    }
}
