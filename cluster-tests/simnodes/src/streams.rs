//! The gateway's session with each control node, and a worker's tunnel to each.

use std::{io, time::Duration};

use fleet_local::{
    config::Node,
    streams::{Connection, ControlStreams},
    trust::Trust,
    tunnel,
};
use fleet_model::cluster::{network::GatewayReport, node::Role};
use fleet_proto::internal::{
    self as wire,
    gateway_sessions_client::GatewaySessionsClient,
    log_forwarding_server::{LogForwarding, LogForwardingServer},
    node_caches_server::NodeCachesServer,
    node_logs_server::{NodeLogs, NodeLogsServer},
    node_volumes_server::NodeVolumesServer,
    tunnels_client::TunnelsClient,
};
use fleet_wire::Wire as _;
use futures::{StreamExt as _, stream};
use tokio::{
    io::DuplexStream,
    sync::{mpsc, oneshot},
    time::sleep,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, transport::Server};

use crate::{counts::Counters, volumes::Volumes};

const RETRY: Duration = Duration::from_millis(500);

pub(crate) async fn run(node: Node, of_gateway: Trust, counters: Counters) {
    let (mut gateways, mut tunnels) = (ControlStreams::default(), ControlStreams::default());
    let report = GatewayReport {
        address: node.settings.advertise.to_string(),
        ..Default::default()
    };
    gateways.update(&of_gateway, node.control_addresses(), |it| {
        keep_gateway(it, report.clone(), counters.clone())
    });
    let (connections, incoming) = mpsc::channel(1);
    if node.settings.roles.has(Role::Worker) {
        tunnels.update(&node.trust, node.control_addresses(), |it| {
            keep_tunnel(it, connections.clone())
        });
    }
    let server = Server::builder()
        .add_service(NodeLogsServer::new(counters.clone()))
        .add_service(LogForwardingServer::new(counters))
        .add_service(NodeVolumesServer::new(Volumes))
        .add_service(NodeCachesServer::new(Volumes));
    let _ = server
        .serve_with_incoming(ReceiverStream::new(incoming))
        .await;
}

async fn keep_gateway(mut control: Connection, report: GatewayReport, counters: Counters) {
    loop {
        let session = async {
            let (_open, closed) = oneshot::channel::<()>();
            let reports = stream::iter([wire::GatewayStatus {
                report: report.encode().into(),
            }])
            .chain(stream::pending())
            .take_until(closed);
            let mut orders = GatewaySessionsClient::new(control.channel())
                .session(reports)
                .await?
                .into_inner();
            while let Some(order) = orders.message().await? {
                counters.lock().gateway_tables.add(&order);
            }
            Ok(())
        };
        let result = session.await;
        control.call_ended("gateway", result).await;
        sleep(RETRY).await;
    }
}

async fn keep_tunnel(mut control: Connection, connections: mpsc::Sender<io::Result<DuplexStream>>) {
    loop {
        let tunnel = async {
            let (connection, outgoing, mut receiver) = tunnel::new();
            let incoming = TunnelsClient::new(control.channel()).open(outgoing).await?;
            let _ = connections.send(Ok(connection)).await;
            Ok(receiver.receive(incoming.into_inner()).await?)
        };
        let result = tunnel.await;
        control.call_ended("tunnel", result).await;
        sleep(RETRY).await;
    }
}

type Reply<T> = Result<Response<T>, Status>;

/// A simulated worker has no logs.
#[tonic::async_trait]
impl NodeLogs for Counters {
    async fn read(&self, _: Request<wire::ReadLogRequest>) -> Reply<wire::LogPage> {
        Ok(Response::new(wire::LogPage {
            at_end: true,
            ..Default::default()
        }))
    }

    async fn list_groups(&self, _: Request<wire::LogEnvironment>) -> Reply<wire::StoredLogGroups> {
        Ok(Response::new(Default::default()))
    }

    async fn set_retention(
        &self,
        request: Request<wire::LogRetention>,
    ) -> Reply<wire::LogRetentionSet> {
        self.lock().log_settings.add(request.get_ref());
        Ok(Response::new(wire::LogRetentionSet {
            accepts_changes: true,
        }))
    }
}

#[tonic::async_trait]
impl LogForwarding for Counters {
    async fn configure(
        &self,
        request: Request<wire::LogForwarders>,
    ) -> Reply<wire::LogForwardersSet> {
        self.lock().log_settings.add(request.get_ref());
        Ok(Response::new(Default::default()))
    }

    async fn report(&self, _: Request<wire::LogEnvironment>) -> Reply<wire::LogForwardingReport> {
        Ok(Response::new(Default::default()))
    }
}
