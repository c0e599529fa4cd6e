//! Keeps a stream of reports open to every control node, so that each can answer without a leader.

use std::{collections::BTreeMap, time::Duration};

use fleet_model::status::{Report, Source};
use fleet_proto::internal::{NodeReport, node_reports_client::NodeReportsClient};
use fleet_trust::ExpectedPeer;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::{
    Code, Status,
    transport::{self, Channel},
};

use super::{INTERVAL, wire};
use crate::{config::Endpoint, trust::Trust};

/// For a connection, and for the response to a ping.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Sends what `next` returns, a report and its recipients, at every interval until dropped.
pub async fn publish(trust: &Trust, source: Source, next: impl Fn() -> (Report, Vec<Endpoint>)) {
    let latest = watch::Sender::new(NodeReport::default());
    let mut streams = BTreeMap::new();
    loop {
        let (report, targets) = next();
        streams.retain(|target, _| targets.contains(target));
        for target in targets {
            streams.entry(target.clone()).or_insert_with(|| {
                let task = keep_connected(trust.clone(), target, latest.subscribe());
                AbortOnDropHandle::new(tokio::spawn(task))
            });
        }
        latest.send_replace(wire::encode(source, report));
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn keep_connected(trust: Trust, target: Endpoint, mut latest: watch::Receiver<NodeReport>) {
    let Ok(endpoint) = transport::Endpoint::from_shared(target.uri()) else {
        return;
    };
    let endpoint = endpoint
        .connect_timeout(TIMEOUT)
        .http2_keep_alive_interval(TIMEOUT)
        .keep_alive_timeout(TIMEOUT);
    let mut channel = trust.connect_lazy(&endpoint, ExpectedPeer::Control);
    while latest.changed().await.is_ok() {
        // Version 0.1.0 lacks the service. After any other error, a new connection presents the
        // certificate that may have been renewed since.
        if let Err(status) = stream(channel.clone(), &mut latest).await
            && status.code() != Code::Unimplemented
        {
            tracing::debug!(%target, %status, "cannot send status reports");
            channel = trust.connect_lazy(&endpoint, ExpectedPeer::Control);
        }
    }
}

async fn stream(channel: Channel, latest: &mut watch::Receiver<NodeReport>) -> Result<(), Status> {
    let (sender, reports) = mpsc::channel(1);
    let feed = async {
        loop {
            // A report that cannot be sent now is superseded by the next one.
            let _ = sender.try_send(latest.borrow_and_update().clone());
            if latest.changed().await.is_err() {
                return;
            }
        }
    };
    let mut client = NodeReportsClient::new(channel);
    tokio::select! {
        ended = client.publish(ReceiverStream::new(reports)) => ended.map(drop),
        () = feed => Ok(()),
    }
}
