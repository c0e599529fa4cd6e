//! The restarts of an upgrade.

use fleet_proto::v1::next_upgrade_step_response::Step;
use fleet_proto::v1::*;
use tonic::{Request, Response, Status};

use super::Fake;

#[tonic::async_trait]
impl upgrades_server::Upgrades for Fake {
    async fn next_step(
        &self,
        _: Request<NextUpgradeStepRequest>,
    ) -> Result<Response<NextUpgradeStepResponse>, Status> {
        let script = self.script.lock().unwrap();
        let step = script.nodes_to_restart.first().map(|&node_id| {
            Step::Restart(NodeUpgrade {
                node_id,
                ..NodeUpgrade::default()
            })
        });
        Ok(Response::new(NextUpgradeStepResponse { step }))
    }

    async fn restart_node(
        &self,
        request: Request<RestartNodeRequest>,
    ) -> Result<Response<RestartNodeResponse>, Status> {
        let nodes = &mut self.script.lock().unwrap().nodes_to_restart;
        nodes.retain(|&node| node != request.get_ref().node_id);
        Ok(Response::new(RestartNodeResponse::default()))
    }
}
