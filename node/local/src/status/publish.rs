//! Keeps a stream of reports open to every control node, so that each of them can report the
//! cluster's status without a leader.

use std::sync::Arc;

use fleet_model::status::{Report, Source};
use fleet_proto::internal::{NodeReport, NodeReportsEnd, node_reports_client::NodeReportsClient};
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, transport::Channel};

use super::{INTERVAL, wire};
use crate::{
    config::Endpoint,
    streams::{Connection, ControlStreams},
    trust::Trust,
};

/// At every interval, calls `next` for a report and its recipients, and sends the report. Runs
/// until dropped. `restart` is notified when a control node asks this node's agent to restart, so
/// that it runs the installed version of `fleetd`.
pub async fn publish(
    trust: &Trust,
    source: Source,
    next: impl Fn() -> (Report, Vec<Endpoint>),
    restart: Arc<Notify>,
) {
    let latest = watch::Sender::new(NodeReport::default());
    let mut streams = ControlStreams::default();
    loop {
        let (report, targets) = next();
        streams.update(trust, targets, |control| {
            keep_connected(control, latest.subscribe(), restart.clone())
        });
        latest.send_replace(wire::encode(source, report));
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn keep_connected(
    mut control: Connection,
    mut latest: watch::Receiver<NodeReport>,
    restart: Arc<Notify>,
) {
    while latest.changed().await.is_ok() {
        let result = stream(control.channel(), &mut latest).await;
        if result.as_ref().is_ok_and(|end| end.restart) {
            restart.notify_one();
        }
        control.call_ended("status", result.map(drop)).await;
    }
}

async fn stream(
    channel: Channel,
    latest: &mut watch::Receiver<NodeReport>,
) -> Result<NodeReportsEnd, Status> {
    let (sender, reports) = mpsc::channel(1);
    let feed = async {
        let mut last = None;
        loop {
            // Every second report is left out if only its measurements are new.
            let report = latest.borrow_and_update().clone();
            if last.take() != Some(essence(&report)) {
                last = Some(essence(&report));
                // A report that cannot be sent now is superseded by the next one.
                let _ = sender.try_send(report);
            }
            if latest.changed().await.is_err() {
                return;
            }
        }
    };
    let mut client = NodeReportsClient::new(channel);
    tokio::select! {
        ended = client.publish(ReceiverStream::new(reports)) => ended.map(Response::into_inner),
        () = feed => Ok(NodeReportsEnd::default()),
    }
}

fn essence(message: &NodeReport) -> (Report, bool) {
    let (_, report) = wire::decode(message.clone());
    let is_full = report.disk.is_some_and(|it| it.is_full());
    (
        Report {
            clock: Default::default(),
            disk: None,
            load: None,
            ..report
        },
        is_full,
    )
}
