//! Whitelists of the fake node, which validates nothing. `allow` and `revoke` record their network
//! in the `environment` field of the call.

use fleet_proto::v1::*;
use tonic::{Request, Response};

use super::Fake;
use super::services::{RpcResult, new_call};

fn whitelist(name: &str) -> Whitelist {
    let (rules, environments) = match name {
        "allow-all" => (vec!["0.0.0.0/0", "::/0"], vec!["shop/qa"]),
        "office" => (vec!["10.0.0.0/8", "192.0.2.7/32"], vec!["shop/prod"]),
        _ => (Vec::new(), Vec::new()),
    };
    Whitelist {
        name: name.to_owned(),
        rules: rules.into_iter().map(str::to_owned).collect(),
        most_rules: 50,
        read_only: name == "allow-all",
        environments: environments.into_iter().map(str::to_owned).collect(),
        created: Some(Instant {
            unix_ms: 1_433_814_925_000,
        }),
    }
}

fn response(name: &str, rule: &str) -> Response<WhitelistResponse> {
    Response::new(WhitelistResponse {
        receipt: Some(Receipt::default()),
        whitelist: Some(whitelist(name)),
        rule: rule.to_owned(),
    })
}

#[tonic::async_trait]
impl whitelists_server::Whitelists for Fake {
    async fn create(&self, request: Request<WhitelistRequest>) -> RpcResult<WhitelistResponse> {
        self.record(
            &request,
            new_call("create", &request.get_ref().request_id, "", ""),
        )?;
        Ok(response(&request.get_ref().name, ""))
    }

    async fn list(&self, _: Request<ListWhitelistsRequest>) -> RpcResult<ListWhitelistsResponse> {
        Ok(Response::new(ListWhitelistsResponse {
            whitelists: ["allow-all", "guests", "office"].map(whitelist).to_vec(),
        }))
    }

    async fn get(&self, request: Request<GetWhitelistRequest>) -> RpcResult<WhitelistResponse> {
        Ok(response(&request.get_ref().name, ""))
    }

    async fn allow(&self, request: Request<WhitelistRuleRequest>) -> RpcResult<WhitelistResponse> {
        let message = request.get_ref();
        self.record(
            &request,
            new_call("allow", &message.request_id, "", &message.network),
        )?;
        // Returns a single address in CIDR form, as a real node does.
        Ok(response(&message.name, &format!("{}/32", message.network)))
    }

    async fn revoke(&self, request: Request<WhitelistRuleRequest>) -> RpcResult<WhitelistResponse> {
        let message = request.get_ref();
        self.record(
            &request,
            new_call("revoke", &message.request_id, "", &message.network),
        )?;
        Ok(response(&message.name, &message.network))
    }

    async fn destroy(&self, request: Request<WhitelistRequest>) -> RpcResult<WhitelistResponse> {
        self.record(
            &request,
            new_call("destroy", &request.get_ref().request_id, "", ""),
        )?;
        Ok(Response::new(WhitelistResponse {
            receipt: Some(Receipt::default()),
            ..WhitelistResponse::default()
        }))
    }
}
