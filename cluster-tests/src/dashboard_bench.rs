//! Starts the cluster on which `node/dashboard/journeys/bench.js` measures the pages.

use anyhow::Result;

use crate::browser;
use crate::cluster::Cluster;
use crate::images::Project;

const APPS: usize = 300;
const MANIFEST: &str = "services: {web: {command: [/bin/sleep, '3600'], scale: 10}}";

pub async fn measure() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    for (node, first) in cluster.nodes.iter_mut().zip([2_000, 4_000, 6_000]) {
        node.frontend_ports = first..=first + 1_999;
        node.frontend_uids = 1_900_000_000 + u32::from(first)..=1_900_001_999 + u32::from(first);
        node.stop().await?;
        node.start().await?;
    }
    cluster.wait_until_ready().await?;
    for number in 0..APPS {
        let project = Project::create(&cluster, &format!("app{number}")).await?;
        project.write("fleet.yml", MANIFEST)?;
        project.cli.ok(&["deploy", "--no-wait"]).await?;
    }
    browser::run(&cluster, "bench.js").await?;
    cluster.end()
}
