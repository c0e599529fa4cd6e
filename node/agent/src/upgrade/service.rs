//! `fleet.internal.AgentUpgrade`, on the Unix socket of the agent. `fleetd upgrade` calls `advance`
//! until all processes of the node run the installed `fleetd`.

use std::sync::Arc;

use fleet_model::{cluster::node::Role, status::Upgrade};
use fleet_proto::internal::{
    AgentUpgradeRequest, AgentUpgradeResponse,
    agent_upgrade_server::{AgentUpgrade, AgentUpgradeServer},
};
use tonic::{Request, Response, Status};

use crate::{Agent, ready};

pub(crate) struct Service(Arc<Agent>);

pub(crate) fn service(agent: Arc<Agent>) -> AgentUpgradeServer<Service> {
    AgentUpgradeServer::new(Service(agent))
}

#[tonic::async_trait]
impl AgentUpgrade for Service {
    async fn advance(
        &self,
        call: Request<AgentUpgradeRequest>,
    ) -> Result<Response<AgentUpgradeResponse>, Status> {
        let upgrades = &self.0.upgrades;
        // Whether this is the first call of a `fleetd upgrade` command.
        let is_first = call.into_inner().first;
        if is_first {
            upgrades.check().await;
        }
        let state = upgrades.state();
        match &state {
            // Another version is installed, so the agent restarts to run it.
            Upgrade::Installed(_) => upgrades.restart.notify_one(),
            // The supervisor could not be replaced. A restarted agent tries again.
            Upgrade::Incomplete(_) if is_first => upgrades.restart.notify_one(),
            Upgrade::Failed(reason) | Upgrade::Incomplete(reason) => {
                return Err(Status::failed_precondition(reason));
            }
            Upgrade::InProgress | Upgrade::Complete => {}
        }
        let node = self.0.node.borrow().clone();
        // Require only a response from this node's control process, not a quorum, because other
        // nodes may be restarting too.
        let control_responds =
            async || match node.filter(|node| node.settings.roles.has(Role::Control)) {
                Some(node) => ready::responds(&node.trust, &node.settings.advertise).await,
                None => true,
            };
        let complete = state == Upgrade::Complete && control_responds().await;
        Ok(Response::new(AgentUpgradeResponse {
            complete,
            problems: self.0.alarms.details(),
        }))
    }
}
