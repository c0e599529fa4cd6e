//! `node token`: join tokens.

use fleet_proto::v1::trust_client::TrustClient;
use fleet_proto::v1::{CreateTokenRequest, ListTokensRequest, RevokeTokenRequest};

use super::{api_role, millis};
use crate::args::TokenVerb;
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::{CreatedTokenView, TokenList};

pub(super) async fn run(session: &mut Session, verb: TokenVerb) -> Result {
    match verb {
        TokenVerb::Create { roles, ttl, uses } => {
            let request = CreateTokenRequest {
                request_id: request_id(),
                roles: roles.into_iter().map(api_role).collect(),
                // For `ttl_ms` and `uses`, 0 selects the default.
                ttl_ms: ttl.map_or(0, millis),
                uses: uses.unwrap_or_default(),
            };
            let response = session.write(TrustClient::create_token, request).await?;
            // The cluster stores only a hash, so the response to a retry lacks the token.
            if response.token.is_empty() {
                return Err(Failure::failed(
                    "the token was created, but the response with its secret was lost",
                )
                .hint("revoke it and create another: fleet node token list"));
            }
            let view = CreatedTokenView::from(&response);
            session.console.print(&view, CreatedTokenView::text)
        }
        TokenVerb::List => {
            let stale = session.globals.stale;
            let response = session.read(TrustClient::list_tokens, ListTokensRequest { stale });
            let list = TokenList::new(&response.await?.tokens);
            session.console.print(&list, TokenList::text)
        }
        TokenVerb::Revoke { id } => {
            let request = RevokeTokenRequest {
                request_id: request_id(),
                id: id.clone(),
            };
            session.write(TrustClient::revoke_token, request).await?;
            let text = format!("Join token {id} is revoked");
            session.console.print_field("token", id, &text)
        }
    }
}
