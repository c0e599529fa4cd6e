//! `fleet.v1.Dashboard`.

use fleet_model::{
    cluster::node::Role,
    command::{TeamChange, TokenChange},
    network::Network,
    rules::dashboard,
    team::DashboardSettings,
};
use fleet_proto::v1::{self, dashboard_server::Dashboard};
use tonic::Request;

use super::{Api, Reply, message, receipt, reply, request_id, strings};
use crate::{
    errors::{failed_precondition, rejected},
    urls,
};

#[tonic::async_trait]
impl Dashboard for Api {
    async fn open(
        &self,
        call: Request<v1::OpenDashboardRequest>,
    ) -> Reply<v1::OpenDashboardResponse> {
        let (id, state) = (
            request_id(&message(call).request_id)?,
            self.quorum_read().await?,
        );
        if dashboard::networks(&state).is_empty() {
            let hint =
                "an admin can open it: fleet dashboard allow all, or fleet dashboard allow NETWORK";
            return Err(failed_precondition(
                "NOT_READY",
                "the dashboard is closed",
                hint,
            ));
        }
        if state.nodes_with(Role::Ingress).next().is_none() {
            let hint = "add a node with the role ingress: fleet node token create";
            return Err(failed_precondition(
                "NOT_READY",
                "no ingress serves the dashboard",
                hint,
            ));
        }
        let (me, secret) = (self.principal(&state)?, self.new_secret(&state, &id.0));
        let code = me.sign_in_code(secret.digest(), self.now());
        let mut receipt = receipt::new(&self.commit(&id, TokenChange::Issue(code).into()).await?);
        let (url, host) = (
            urls::dashboard(&state.cluster.domain, &self.config().settings),
            dashboard::host(&state.cluster.domain),
        );
        if url.starts_with("https:") && !dashboard::has_certificate(&state) {
            receipt.notices.push(format!(
                "{host} has a self-signed certificate, so the browser will warn; to order one: \
                 fleet cert add dashboard --acme --domain {host}"
            ));
        }
        reply(v1::OpenDashboardResponse {
            receipt: Some(receipt),
            link: format!("{url}/#code={}", secret.0),
            invitation: secret.invitation(&state),
            url,
        })
    }

    async fn get_networks(
        &self,
        call: Request<v1::GetDashboardNetworksRequest>,
    ) -> Reply<v1::DashboardNetworks> {
        let state = self.read(message(call).stale).await?;
        reply(v1::DashboardNetworks {
            networks: strings(dashboard::networks(&state)),
        })
    }

    async fn set_networks(
        &self,
        call: Request<v1::SetDashboardNetworksRequest>,
    ) -> Reply<v1::ChangeResponse> {
        let request = message(call);
        let networks = request
            .networks
            .iter()
            .map(|it| Network::parse_argument(it));
        let networks = networks.collect::<Result<_, _>>().map_err(rejected)?;
        self.change(
            &request.request_id,
            TeamChange::SetDashboard(DashboardSettings { networks }),
        )
        .await
    }
}
