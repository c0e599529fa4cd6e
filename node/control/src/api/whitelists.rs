//! `fleet.v1.Whitelists`.

use fleet_model::{
    Command, Rejection, State,
    command::{AccessChange, Code},
    network::Network,
    traffic::access::{MAX_RULES, Whitelist},
};
use fleet_proto::v1::{self, whitelists_server::Whitelists};
use tonic::{Request, Status};

use super::{Api, Reply, instant, message, receipt, reply, strings};
use crate::errors::rejected;

type WhitelistReply = Reply<v1::WhitelistResponse>;

#[tonic::async_trait]
impl Whitelists for Api {
    async fn create(&self, call: Request<v1::WhitelistRequest>) -> WhitelistReply {
        let request = message(call);
        let name = request.name.as_str().into();
        let change = AccessChange::Create { name };
        self.change_whitelist(&request.request_id, &request.name, change)
            .await
    }

    async fn list(
        &self,
        call: Request<v1::ListWhitelistsRequest>,
    ) -> Reply<v1::ListWhitelistsResponse> {
        let state = self.read(message(call).stale).await?;
        let all = state.whitelists.values();
        reply(v1::ListWhitelistsResponse {
            whitelists: all.map(|one| to_api(&state, one)).collect(),
        })
    }

    async fn get(&self, call: Request<v1::GetWhitelistRequest>) -> WhitelistReply {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let whitelist = find(&state, &request.name)?;
        reply(v1::WhitelistResponse {
            whitelist: Some(to_api(&state, whitelist)),
            ..v1::WhitelistResponse::default()
        })
    }

    async fn allow(&self, call: Request<v1::WhitelistRuleRequest>) -> WhitelistReply {
        let request = message(call);
        let name = request.name.as_str().into();
        let network = Network::parse_argument(&request.network).map_err(rejected)?;
        let change = AccessChange::Allow { name, network };
        self.change_whitelist(&request.request_id, &request.name, change)
            .await
    }

    async fn revoke(&self, call: Request<v1::WhitelistRuleRequest>) -> WhitelistReply {
        let request = message(call);
        let name = request.name.as_str().into();
        let network = Network::parse_argument(&request.network).map_err(rejected)?;
        let change = AccessChange::Revoke { name, network };
        self.change_whitelist(&request.request_id, &request.name, change)
            .await
    }

    async fn destroy(&self, call: Request<v1::WhitelistRequest>) -> WhitelistReply {
        let request = message(call);
        let name = request.name.as_str().into();
        let change = AccessChange::Destroy { name };
        self.change_whitelist(&request.request_id, &request.name, change)
            .await
    }
}

impl Api {
    /// Commits `change` to the whitelist `name`, under the request id `id`. The receipt lets the
    /// client wait until every live ingress has applied the change.
    async fn change_whitelist(&self, id: &str, name: &str, change: AccessChange) -> WhitelistReply {
        let (rule, revoked) = match &change {
            AccessChange::Allow { network, .. } => (network.to_string(), None),
            AccessChange::Revoke { network, .. } => (network.to_string(), Some(*network)),
            _ => (String::new(), None),
        };
        let command = Command::Access(Box::new(change));
        let outcome = self.commit_request(id, command).await?;
        let state = self.read_after_commit().await;
        let whitelist = state.whitelists.get(name);
        let mut rules = whitelist.iter().flat_map(|whitelist| &whitelist.rules);
        let covering = revoked.and_then(|network| rules.find(|rule| rule.covers(&network)));
        let covering = covering.map(|rule| format!("the rule {rule} still allows this network"));
        reply(v1::WhitelistResponse {
            receipt: Some(v1::Receipt {
                notices: covering.into_iter().collect(),

                wait: Some(v1::WaitTarget {
                    goal: v1::WaitGoal::Routed.into(),
                    since_index: outcome.index,
                    ..v1::WaitTarget::default()
                }),
                ..receipt::new(&outcome)
            }),
            whitelist: whitelist.map(|whitelist| to_api(&state, whitelist)),
            rule,
        })
    }
}

/// Finds a whitelist by name. The error suggests similar names.
fn find<'a>(state: &'a State, name: &str) -> Result<&'a Whitelist, Status> {
    state.whitelists.get(name).ok_or_else(|| {
        let names = state.whitelists.keys().map(|name| &**name);
        let code = Code::UnknownWhitelist;
        rejected(Rejection::unknown(code, "whitelist", name, names))
    })
}

fn to_api(state: &State, whitelist: &Whitelist) -> v1::Whitelist {
    let users = state.environments_with_whitelist(&whitelist.name);
    v1::Whitelist {
        name: whitelist.name.clone(),
        rules: strings(&whitelist.rules),
        // The maximum number of rules.
        most_rules: MAX_RULES as u32,
        read_only: whitelist.read_only,
        environments: users.map(ToString::to_string).collect(),
        created: Some(instant(whitelist.created)),
    }
}
