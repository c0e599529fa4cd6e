//! Calls from the log API to one or all workers.

use std::time::Duration;

use fleet_model::{State, cluster::node::Role, ids::NodeId};
use futures::future::join_all;
use tonic::{Status, transport::Channel};

use crate::{api::Api, api::Reply, leader::logs::call};

/// Shorter than the 5 s that clients wait for a unary call.
const TIMEOUT: Duration = Duration::from_secs(4);

pub(super) async fn channel(api: &Api, node: NodeId) -> Result<Channel, Status> {
    let channel = api.workers().channel(node).await;
    channel.map_err(|_| Status::unavailable("not connected"))
}

/// Returns the name of each worker with its response, or the reason why there is none.
pub(super) async fn call_all<T, F>(
    api: &Api,
    state: &State,
    send: impl Fn(Channel) -> F,
) -> Vec<(String, Result<T, String>)>
where
    F: Future<Output = Reply<T>>,
{
    let mut calls = Vec::new();
    for node in state.nodes_with(Role::Worker) {
        let request = async { send(channel(api, node.id).await?).await };
        calls.push(async { (node.name.clone(), call(TIMEOUT, request).await) });
    }
    join_all(calls).await
}
