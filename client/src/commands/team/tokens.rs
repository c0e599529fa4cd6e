//! `token`.

use fleet_proto::v1::{
    CreateAccessTokenRequest, ListAccessTokensRequest, RevokeAccessTokenRequest,
    access_tokens_client::AccessTokensClient,
};
use serde_json::json;

use crate::args::AccessTokenVerb;
use crate::commands::{receipt, scope};
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::output::{Time, escape};
use crate::session::Session;
use crate::view::AccessTokenList;

pub(super) async fn run(session: &mut Session, verb: AccessTokenVerb) -> Result {
    let request_id = request_id();
    match verb {
        AccessTokenVerb::List { user } => {
            let request = ListAccessTokensRequest {
                user: user.unwrap_or_default(),
                stale: session.globals.stale,
            };
            let list = AccessTokenList::new(
                &session
                    .read(AccessTokensClient::list, request)
                    .await?
                    .tokens,
            );
            session.console.print(&list, AccessTokenList::text)
        }
        AccessTokenVerb::Create { expires, .. } if expires.as_secs() == 0 => {
            Err(Failure::usage("--expires must be between 1s and 365d"))
        }
        AccessTokenVerb::Create {
            name,
            user,
            limit,
            expires,
        } => {
            let request = CreateAccessTokenRequest {
                request_id,
                name,
                user: user.unwrap_or_default(),
                role: limit.role.unwrap_or_default(),
                scope: scope::optional(session, limit.scope).await?,
                lifetime_seconds: expires.as_secs(),
            };
            let issued = session.write(AccessTokensClient::create, request).await?;
            let (token, mut receipt) = (
                issued.token.unwrap_or_default(),
                issued.receipt.unwrap_or_default(),
            );
            let expires = Time(token.expires);
            let view = json!({"token": issued.secret, "id": token.id, "expires": expires, "notices": receipt.notices});
            session
                .console
                .print(&view, |_| escape(&issued.secret) + "\n")?;
            receipt.notices.push(format!(
                "token {} is shown only now, and expires at {expires}",
                token.id
            ));
            receipt::print_notices(session, &receipt);
            Ok(())
        }
        AccessTokenVerb::Revoke { id } => {
            let message = format!("Revoked token {id}");
            let response = session
                .write(
                    AccessTokensClient::revoke,
                    RevokeAccessTokenRequest { request_id, id },
                )
                .await?;
            receipt::report(session, response.receipt, &message).await
        }
    }
}
