//! `./dev bench images`. docs/benchmarks.md describes the measurements.

mod bulk;
mod density;
mod deploy;
mod requests;

use anyhow::{Result, ensure};

use crate::cluster::Cluster;
use crate::images::{Project, Registry};

/// The base image of `examples/nginx`.
pub const BASE: &str = "nginx:stable";

const NAMES: [&str; 4] = ["deploy", "requests", "bulk", "density"];

/// Runs the measurements whose name contains `filter`, each in a new cluster.
pub async fn measure(filter: &str, mut print: impl FnMut(&str)) -> Result<()> {
    let selected_names: Vec<_> = NAMES
        .into_iter()
        .filter(|name| name.contains(filter))
        .collect();
    ensure!(
        !selected_names.is_empty(),
        "no measurement matches {filter:?}; choose from: {}",
        NAMES.join(", ")
    );
    for name in selected_names {
        let mut cluster = Cluster::start(1).await?;
        let registry = Registry::start_mirror(&cluster, BASE).await?;
        let app = Project::example(&cluster, "nginx").await?;
        let lines = match name {
            "deploy" => deploy::measure(&mut cluster, &registry, &app).await?,
            "requests" => requests::measure(&mut cluster, &app).await?,
            "bulk" => bulk::measure(&mut cluster, &registry).await?,
            _ => density::measure(&cluster, &app).await?,
        };
        print(&format!("{name}: {}", lines.join("\n  ")));
        cluster.end()?;
    }
    Ok(())
}

/// Adds a node with the label `role=run`, so that a manifest can place a service on it.
async fn add_second_node(cluster: &mut Cluster) -> Result<()> {
    cluster.join_one().await?;
    cluster.wait_until_ready().await?;
    let label = ["node", "labels", "set", &cluster.nodes[1].name, "role=run"];
    cluster.cli.ok(&label).await.map(drop)
}

fn median(samples: impl IntoIterator<Item = f64>) -> f64 {
    crate::ingress_bench::median(samples.into_iter().collect()).unwrap_or(f64::NAN)
}
