//! Two of three control processes are frozen with SIGSTOP. Every ingress keeps serving. Once the
//! loss of the quorum is detected, commands are refused as unavailable within two seconds. They
//! work again when one process resumes.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults, wait};
use fleet_proto::v1;

/// The time within which a command must be refused.
const REFUSAL_DEADLINE: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
async fn the_data_plane_keeps_serving() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    let load = app::traffic(cluster.ingresses(), 100).start();
    load.wait_for_requests(100).await?;

    // The leader and one follower are frozen. Commands go to the third node.
    let leader = cluster.leader().await?;
    let (second, remaining) = ((leader + 1) % 3, (leader + 2) % 3);
    let first_frozen = faults::freeze(&cluster.nodes[leader], Role::Control)?;
    let second_frozen = faults::freeze(&cluster.nodes[second], Role::Control)?;

    let api = cluster.api(remaining)?;
    wait::until("the status Unavailable", async || {
        let sent = Instant::now();
        let mut environments = api.environments();
        let response = environments.set_protected(protect("without-quorum")).await;
        let code = response.err().map(|status| status.code());
        let took = sent.elapsed();
        ensure!(code == Some(tonic::Code::Unavailable), "{code:?}");
        ensure!(took <= REFUSAL_DEADLINE, "refused only after {took:?}");
        Ok(())
    })
    .await?;
    let cli = cluster.cli_to(&[remaining]);
    let protect = ["env", "prod", "protected", "ON", "-a", app::APP];
    cli.wait_until_unreachable(&protect).await?;
    load.wait_for_requests(500).await?;

    // A stale read still works.
    cli.ok(&["env", "describe", "prod", "-a", app::APP, "--stale"])
        .await?;

    first_frozen.thaw();
    cli.retry(&["env", "prod", "protected", "ON", "-a", app::APP])
        .await?;
    second_frozen.thaw();
    cluster.wait_until_ready().await?;
    cluster.wait_for_equal_states(3).await?;
    load.stop_without_failures().await?;
    cluster.end()
}

fn protect(request: &str) -> v1::SwitchRequest {
    v1::SwitchRequest {
        request_id: request.to_owned(),
        app: app::APP.to_owned(),
        environment: "prod".to_owned(),
        on: true,
    }
}
