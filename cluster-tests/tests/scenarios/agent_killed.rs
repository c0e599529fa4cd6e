//! A node's agent is killed under load. All other processes keep running with the same pids.
//! The next agent adopts them, and no request fails.

use anyhow::Result;
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults, process_tracker};

const SURVIVORS: [Role; 5] = [
    Role::Supervisor,
    Role::Control,
    Role::Ingress,
    Role::Gateway,
    Role::Frontend,
];

#[tokio::test(flavor = "multi_thread")]
async fn other_processes_keep_running_and_the_next_agent_adopts_them() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    let load = app::traffic(cluster.ingresses(), 100).start();
    load.wait_for_requests(100).await?;

    for index in 0..cluster.nodes.len() {
        let before = cluster.processes(&SURVIVORS);
        faults::kill(&cluster.nodes[index], Role::Agent).await?;
        load.wait_for_requests(200).await?;
        process_tracker::ensure_unchanged(&before, &cluster.processes(&SURVIVORS))?;

        cluster.nodes[index].start().await?;
        cluster.wait_until_ready().await?;
        load.wait_for_requests(100).await?;
        process_tracker::ensure_unchanged(&before, &cluster.processes(&SURVIVORS))?;
    }

    // The cluster still controls the adopted frontends: it can scale the service.
    app::set_limits(&cluster.cli, 3, 10).await?;
    app::wait_for_healthy_www(&cluster.api(0)?, 3).await?;
    load.stop_without_failures().await?;
    cluster.end()
}
