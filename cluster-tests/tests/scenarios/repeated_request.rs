//! A request that is repeated with the same id, through another node or after a leader change,
//! returns the first result and changes nothing. A different request with that id is an error.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::faults;
use fleet_cluster_tests::process::Role;
use fleet_proto::v1::{self, nodes_client::NodesClient, trust_client::TrustClient};
use prost::Message as _;
use tonic::{Code, Status};

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_request_takes_effect_once() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    Shop::deploy(&cluster, "one").await?;
    let request = v1::SetAutoscalingLimitsRequest {
        request_id: "limits-once".to_owned(),
        app: app::APP.to_owned(),
        environment: "prod".to_owned(),
        min: 2,
        max: 7,
    };
    let first = set_limits(&cluster, 0, &request).await?;
    ensure!(!first.repeated_request && !first.unchanged, "{first:?}");

    // Another client changes the value meanwhile. The repeated request must not undo that.
    app::set_limits(&cluster.cli, 2, 9).await?;
    let second = set_limits(&cluster, 1, &request).await?;
    ensure!(second.repeated_request, "{second:?}");
    ensure!(second.log_index == first.log_index, "{first:?} {second:?}");

    let leader = cluster.leader().await?;
    let killed = faults::kill(&cluster.nodes[leader], Role::Control).await?;
    faults::wait_for_replacement(&cluster.nodes[leader], &killed).await?;
    cluster.wait_until_ready().await?;
    let third = set_limits(&cluster, 2, &request).await?;
    ensure!(third.log_index == first.log_index, "{first:?} {third:?}");
    let description = cluster.api(0)?.environment(app::APP, "prod").await?;
    ensure!(
        description.autoscaling_max == 9,
        "the repeated request took effect"
    );

    let different = v1::SetAutoscalingLimitsRequest { max: 8, ..request };
    let mut environments = cluster.api(1)?.environments();
    expect_reused_id(environments.set_autoscaling_limits(different).await)?;
    the_method_is_part_of_the_request(&cluster).await?;
    a_retry_with_another_raft_command_is_recognised(&cluster).await?;
    cluster.end()
}

fn expect_reused_id<T: std::fmt::Debug>(response: Result<T, Status>) -> Result<()> {
    let status = response.err().context("a reused id was accepted")?;
    let reason = v1::ErrorDetail::decode(status.details())?.reason;
    ensure!(
        status.code() == Code::InvalidArgument && reason == "REQUEST_ID_REUSED",
        "{status:?}"
    );
    Ok(())
}

async fn the_method_is_part_of_the_request(cluster: &Cluster) -> Result<()> {
    let mut nodes = NodesClient::new(cluster.api(0)?.channel());
    let request = v1::ChangeNodeRequest {
        request_id: "vote".to_owned(),
        node: "1".to_owned(),
        undo: false,
    };
    nodes.promote(request.clone()).await?;
    expect_reused_id(nodes.demote(request).await)
}

/// Each attempt to create a join token generates a new random token, so the Raft commands differ.
/// With the same request id, they still count as the same request.
async fn a_retry_with_another_raft_command_is_recognised(cluster: &Cluster) -> Result<()> {
    for (node, repeated) in [(0, false), (1, true), (2, true)] {
        let request = v1::CreateTokenRequest {
            request_id: "token".to_owned(),
            ..Default::default()
        };
        let mut trust = TrustClient::new(cluster.api(node)?.channel());
        let receipt = trust.create_token(request).await?.into_inner().receipt;
        ensure!(receipt.context("no receipt")?.repeated_request == repeated);
    }
    Ok(())
}

async fn set_limits(
    cluster: &Cluster,
    through: usize,
    request: &v1::SetAutoscalingLimitsRequest,
) -> Result<v1::Receipt> {
    let mut environments = cluster.api(through)?.environments();
    let response = environments.set_autoscaling_limits(request.clone()).await?;
    response.into_inner().receipt.context("no receipt")
}
