//! An ingress without requests. It keeps only the version of its table, so each session begins with a whole one.

use std::{io::Read as _, time::Duration};

use fleet_local::{config::Node, leader::Backoff};
use fleet_proto::internal::{
    self as wire, ingress_order::Routes, ingress_report::Report,
    ingress_sessions_client::IngressSessionsClient,
};
use prost::encoding::{WireType, decode_key, decode_varint};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, transport::Channel};

use crate::counts::Counters;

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
        supports_compression: true,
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
                let version = next_version(status.applied_generation, order);
                status.applied_generation = version.ok_or_else(|| Status::internal("invalid routes"))?;
            }
            _ = seconds.tick() => {}
        }
        status.sequence += 1;
        send(Report::Status(status.clone()));
    }
}

/// Reads only the versions, with which both messages begin.
fn next_version(current: u64, order: wire::IngressOrder) -> Option<u64> {
    let Some(Routes::Full(bytes) | Routes::Delta(bytes)) = &order.routes else {
        return Some(current);
    };
    let (mut plain, mut start) = (Vec::new(), &**bytes);
    if order.is_compressed {
        let decoder = zstd::Decoder::with_buffer(start).ok()?;
        decoder.take(32).read_to_end(&mut plain).ok()?;
        start = &plain;
    }
    // A field with the value 0 is absent.
    let mut fields = [0; 2];
    while let Ok((tag @ 1..=2, WireType::Varint)) = decode_key(&mut start) {
        fields[tag as usize - 1] = decode_varint(&mut start).ok()?;
    }
    match order.routes {
        Some(Routes::Delta(_)) => (fields[0] == current).then_some(fields[1]),
        _ => Some(fields[0]),
    }
}
