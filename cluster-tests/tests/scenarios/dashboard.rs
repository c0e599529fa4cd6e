//! The pages, the JSON API and the history of metrics.

mod history;
mod json;

use anyhow::Result;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::{browser, faults, images};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn journeys_in_chromium() -> Result<()> {
    if !browser::is_installed() || images::check_machine().is_err() {
        fleet_testing::skip("this needs root, and the browser that ./dev test installs");
        return Ok(());
    }
    let cluster = Cluster::start_configured(3, "resource_packages = \"postgres\"").await?;
    browser::run(&cluster, "journeys.js").await?;
    for node in &cluster.nodes {
        faults::power_off(node).await?;
    }
    cluster.end()
}
