//! An ingress without requests. It keeps only the version of its table, so each session begins with a whole one.

use std::time::Duration;

use fleet_local::{config::Node, leader::Backoff};
use fleet_proto::internal::{
    self as wire, ingress_order::Routes, ingress_report::Report,
    ingress_sessions_client::IngressSessionsClient,
};
use prost::Message;
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, transport::Channel};

use crate::counts::Counters;

/// The start of a `RouteTable`.
#[derive(Message)]
struct Table {
    #[prost(uint64, tag = "1")]
    version: u64,
}

/// The start of a `RouteDelta`.
#[derive(Message)]
struct Delta {
    #[prost(uint64, tag = "1")]
    base: u64,
    #[prost(uint64, tag = "2")]
    version: u64,
}

pub(crate) async fn session(
    node: &Node,
    channel: Channel,
    counters: &Counters,
    backoff: &mut Backoff,
) -> Result<(), Status> {
    let (reports, stream) = mpsc::unbounded_channel();
    let send = |report| {
        drop(reports.send(wire::IngressReport {
            report: Some(report),
        }))
    };
    send(Report::Hello(wire::IngressHello {
        cluster_id: node.identity.cluster_id.clone(),
        node_id: node.identity.node_id,
        supports_tls_and_balancers: true,
        supports_canaries_and_sign_in: true,
        ..Default::default()
    }));
    let mut client = IngressSessionsClient::new(channel).max_decoding_message_size(64 << 20);
    let mut orders = client
        .session(UnboundedReceiverStream::new(stream))
        .await?
        .into_inner();
    counters.lock().sessions += 1;
    backoff.reset();
    let (mut seconds, mut status) = (
        interval(Duration::from_secs(1)),
        wire::IngressStatus::default(),
    );
    seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            order = orders.message() => {
                let Some(order) = order? else { return Ok(()) };
                counters.lock().routes.add(&order);
                let version = next_version(status.applied_generation, order.routes);
                status.applied_generation = version.ok_or_else(|| Status::internal("invalid routes"))?;
            }
            _ = seconds.tick() => {}
        }
        status.sequence += 1;
        send(Report::Status(status.clone()));
    }
}

fn next_version(current: u64, routes: Option<Routes>) -> Option<u64> {
    match routes {
        None => Some(current),
        Some(Routes::Full(bytes)) => Some(Table::decode(bytes).ok()?.version),
        Some(Routes::Delta(bytes)) => Some(
            Delta::decode(bytes)
                .ok()
                .filter(|it| it.base == current)?
                .version,
        ),
    }
}
