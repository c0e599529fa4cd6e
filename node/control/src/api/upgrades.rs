//! `fleet.v1.Upgrades`, which `fleet cluster upgrade` calls to move one node after the other to the
//! `fleetd` binary that is installed on it. It does so by restarting the node's agent.

use std::{collections::BTreeMap, time::Duration};

use fleet_local::status::INTERVAL;
use fleet_model::{
    State,
    ids::NodeId,
    status::{Source, Upgrade, UpgradeStep, UpgradeView},
};
use fleet_proto::v1::{self, next_upgrade_step_response::Step, upgrades_server::Upgrades};
use tokio::time::{sleep, timeout};
use tonic::Request;

use super::{Api, Reply, message, or_empty, reply, resolve};
use crate::errors::unavailable;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[tonic::async_trait]
impl Upgrades for Api {
    async fn next_step(
        &self,
        call: Request<v1::NextUpgradeStepRequest>,
    ) -> Reply<v1::NextUpgradeStepResponse> {
        let request = message(call);
        self.wait_for_new_reports(&self.local_state()).await;
        let state = self.quorum_read().await?;
        let report = |node, source| self.monitor().report(node, source);
        let ingress = |node| self.observations().is_ingress_connected(node);
        let view = UpgradeView {
            leader: self.id(),
            problems: &self.node_problems(),
            report: &report,
            has_ingress: &ingress,
        };
        let restarted = Some(NodeId(request.restarted_node_id)).filter(|id| id.0 > 0);
        let step = match view.next(&state, restarted) {
            UpgradeStep::Done => None,
            UpgradeStep::Wait(condition) => Some(Step::Wait(condition)),
            UpgradeStep::Stop(reason) => Some(Step::Stop(reason)),
            UpgradeStep::Restart(id, installed_version) => Some(Step::Restart(v1::NodeUpgrade {
                node_id: id.0,
                name: resolve::node_name(&state, id),
                running_version: or_empty(report(id, Source::Agent).map(|r| r.build)),
                installed_version,
            })),
        };
        reply(v1::NextUpgradeStepResponse { step })
    }

    async fn restart_node(
        &self,
        call: Request<v1::RestartNodeRequest>,
    ) -> Reply<v1::RestartNodeResponse> {
        let (node, monitor) = (NodeId(message(call).node_id), self.monitor());
        let report = monitor.report(node, Source::Agent);
        let report = report.ok_or_else(|| unavailable("the node's agent does not report"))?;
        // `Installed`: the agent runs another binary than the installed one. In all other states,
        // this call does nothing.
        if let Upgrade::Installed(_) = report.upgrade {
            let delivered = timeout(3 * INTERVAL, monitor.request_restart(node)).await;
            if !matches!(delivered, Ok(Ok(()))) {
                return Err(unavailable("the node's agent does not report"));
            }
        }
        reply(v1::RestartNodeResponse {})
    }
}

impl Api {
    /// Waits until each agent has sent another status report, so that a `fleetd` binary that was
    /// installed before this call is known. If an agent does not report in time, this returns
    /// anyway, and `UpgradeView::next` decides how to continue.
    async fn wait_for_new_reports(&self, state: &State) {
        let received = |node| self.monitor().last_agent_report(node);
        let nodes = state.nodes.keys().copied();
        let mut last_received: BTreeMap<_, _> = nodes.map(|node| (node, received(node))).collect();
        let all_new = async {
            while !last_received.is_empty() {
                sleep(POLL_INTERVAL).await;
                last_received.retain(|node, before| received(*node) == *before);
            }
        };
        let _ = timeout(INTERVAL * 3 / 2, all_new).await;
    }
}
