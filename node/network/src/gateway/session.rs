//! The sessions in which a gateway reports to every control node and receives the table of nodes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use fleet_local::{
    config::Node,
    streams::{Connection, ControlStreams},
};
use fleet_model::cluster::network::{GatewayReport, NodeTable, Path, TableChange};
use fleet_proto::internal::{GatewayStatus, gateway_sessions_client::GatewaySessionsClient};
use fleet_wire::Wire as _;
use futures::Stream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_stream::{StreamExt as _, wrappers::WatchStream};
use tonic::{Status, transport::Channel};

use super::state::Gateway;

const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// How often the addresses of the control nodes are read.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn run(gateway: Arc<Gateway>, node: Node) {
    let mut streams = ControlStreams::default();
    loop {
        streams.update(&node.trust, node.control_addresses(), |control| {
            keep_connected(gateway.clone(), control)
        });
        sleep(ADDRESS_INTERVAL).await;
    }
}

async fn keep_connected(gateway: Arc<Gateway>, mut control: Connection) {
    let mut pause = MIN_PAUSE;
    loop {
        let began = Instant::now();
        let result = session(&gateway, control.channel()).await;
        control.call_ended("gateway", result).await;
        pause = match began.elapsed() > MAX_PAUSE {
            true => MIN_PAUSE,
            false => (2 * pause).min(MAX_PAUSE),
        };
        sleep(pause).await;
    }
}

async fn session(gateway: &Gateway, channel: Channel) -> Result<(), Status> {
    // tonic polls the reports in a task of its own, which must not outlive this call.
    let (_open, closed) = tokio::sync::oneshot::channel::<()>();
    let reports = reports(gateway.report.subscribe());
    let reports = futures::StreamExt::take_until(reports, closed);
    // The table grows with the cluster, and its sender is authenticated.
    let mut client = GatewaySessionsClient::new(channel).max_decoding_message_size(usize::MAX);
    let mut orders = client.session(reports).await?.into_inner();
    let mut table = NodeTable::default();
    while let Some(order) = orders.message().await? {
        for change in &order.changes {
            table.apply(
                TableChange::decode(change).map_err(|error| Status::internal(error.to_string()))?,
            );
        }
        gateway
            .dialer
            .trust
            .connections()
            .set_cluster_size(table.nodes.len() as u32);
        gateway.change_nodes(|nodes| nodes.merge(order.index, &table));
    }
    Ok(())
}

fn reports(all: watch::Receiver<GatewayReport>) -> impl Stream<Item = GatewayStatus> {
    let mut sent = None;
    WatchStream::new(all).filter_map(move |mut report| {
        // The control nodes do not need the direct paths, whose number is the square of that of the nodes.
        report
            .probes
            .retain(|_, probe| probe.path != Some(Path::Direct));
        let report = Bytes::from(report.encode());
        (sent.replace(report.clone()) != sent).then_some(GatewayStatus { report })
    })
}
