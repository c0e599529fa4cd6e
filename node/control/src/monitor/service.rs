//! `fleet.internal.NodeReports`, over which the agent and the control process of each node stream
//! their status reports to this control node.

use std::sync::Arc;

use fleet_local::status::wire;
use fleet_model::{ids::NodeId, status::Source, time::Millis};
use fleet_proto::internal::{
    NodeReport, NodeReportsEnd,
    node_reports_server::{NodeReports, NodeReportsServer},
};
use tonic::{Request, Response, Status, Streaming};

use crate::{
    auth::access_control::{calling_node, not_a_member},
    context::Context,
    context::status_reports::{Monitor, now},
};

/// Enough for a leader that reports a problem of each of 2,000 nodes.
const MAX_REPORT_BYTES: usize = 256 * 1024;

pub(crate) struct Service(Arc<Context>);

pub(crate) fn service(context: Arc<Context>) -> NodeReportsServer<Service> {
    NodeReportsServer::new(Service(context)).max_decoding_message_size(MAX_REPORT_BYTES)
}

#[tonic::async_trait]
impl NodeReports for Service {
    async fn publish(
        &self,
        request: Request<Streaming<NodeReport>>,
    ) -> Result<Response<NodeReportsEnd>, Status> {
        let (node, monitor) = (NodeId(calling_node(&request)?.name.node), &self.0.monitor);
        let mut reports = request.into_inner();
        let mut guard = StreamGuard {
            monitor,
            node,
            last: None,
        };
        while let Some(message) = reports.message().await? {
            // The node may have been removed, and access control checks only the start of a stream.
            if !self.0.state.borrow().is_authorized_peer(node) {
                return Err(not_a_member(&self.0.local_state(), node));
            }
            let ((source, report), now) = (wire::decode(message), now());
            if let Some(load) = report.load {
                self.0.observations.record_load(node, load);
            }
            monitor.lock().receive(node, source, report, now);
            guard.last = Some((source, now));
            if source == Source::Agent && monitor.take_restart(node) {
                return Ok(Response::new(NodeReportsEnd { restart: true }));
            }
        }
        Ok(Response::new(NodeReportsEnd::default()))
    }
}

/// Removes the last report of a stream when the stream ends, also if the server cancels the call.
struct StreamGuard<'a> {
    monitor: &'a Monitor,
    node: NodeId,
    /// The sender and the arrival time of the last report.
    last: Option<(Source, Millis)>,
}

impl Drop for StreamGuard<'_> {
    fn drop(&mut self) {
        if let Some((source, received)) = self.last {
            self.monitor.lock().disconnect(self.node, source, received);
        }
    }
}
