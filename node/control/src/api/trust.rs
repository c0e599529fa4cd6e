//! `fleet.v1.Trust`: the tokens with which nodes join, and the rotation of the cluster's CA, which
//! the code calls an authority.

use std::collections::BTreeSet;

use fleet_model::{
    Command,
    cluster::node::Role,
    cluster::trust::{TOKEN_TTL, Token},
    command::{NewToken, TrustChange},
    rules::permission::Need,
    time::Millis,
};
use fleet_proto::v1::{self, NodeRole, trust_server::Trust};
use fleet_trust::{CertificateDer, Fingerprint, JoinToken, certificates_to_pem};
use tonic::Request;

use super::{
    Api, Reply, instant, message,
    nodes::{role_of, roles_to_api},
    receipt, reply, request_id,
};
use crate::{
    auth::authority::{digest, fingerprints, generate},
    errors::unavailable,
};

#[tonic::async_trait]
impl Trust for Api {
    async fn create_token(
        &self,
        call: Request<v1::CreateTokenRequest>,
    ) -> Reply<v1::CreateTokenResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let state = self.quorum_read().await?;
        let mut roles: BTreeSet<Role> = request.roles().filter_map(role).collect();
        if roles.is_empty() {
            roles = Role::ALL.into();
        }
        // A control node gets the operator token and the cluster key.
        if roles.contains(&Role::Control) {
            self.require(Need::SignIn)?;
        }
        // The token contains the fingerprint of the newest CA, because during a rotation the old CA
        // is trusted only temporarily.
        let (_, authority) = fingerprints(&state)
            .last()
            .ok_or_else(|| unavailable("this cluster has no authority yet"))?;
        let role_names = roles.iter().map(|role| role.as_str().to_owned()).collect();
        let token = JoinToken::generate(role_names, authority);
        let new = NewToken {
            id: token.id.as_str().into(),
            digest: digest(token.secret()),
            roles,
            uses: request.uses.max(1),
            ttl: match request.ttl_ms {
                0 => TOKEN_TTL,
                millis => Millis(millis),
            },
        };
        let command = Command::Trust(Box::new(TrustChange::CreateToken(new)));
        let outcome = self.commit(&id, command).await?;
        let state = self.quorum_read().await?;
        let stored = state.trust.tokens.get(token.id.as_str());
        reply(v1::CreateTokenResponse {
            about: stored.map(|stored| to_api(&token.id, stored)),
            // Empty on a retry, because the token of the first request was stored instead of this
            // one.
            token: match stored {
                Some(_) => token.reveal(),
                None => String::new(),
            },
            receipt: Some(receipt::new(&outcome)),
        })
    }

    async fn list_tokens(
        &self,
        call: Request<v1::ListTokensRequest>,
    ) -> Reply<v1::ListTokensResponse> {
        let state = self.read(message(call).stale).await?;
        let tokens = state.trust.tokens.iter();
        reply(v1::ListTokensResponse {
            tokens: tokens.map(|(id, token)| to_api(id, token)).collect(),
        })
    }

    async fn revoke_token(
        &self,
        call: Request<v1::RevokeTokenRequest>,
    ) -> Reply<v1::RevokeTokenResponse> {
        let request = message(call);
        let revoke = TrustChange::RevokeToken {
            id: request.id.into(),
        };
        let command = Command::Trust(Box::new(revoke));
        let outcome = self.commit_request(&request.request_id, command).await?;
        let receipt = Some(receipt::new(&outcome));
        reply(v1::RevokeTokenResponse { receipt })
    }

    async fn list_authorities(
        &self,
        call: Request<v1::ListAuthoritiesRequest>,
    ) -> Reply<v1::ListAuthoritiesResponse> {
        let state = self.read(message(call).stale).await?;
        let authorities = state.trust.authorities.values().map(|authority| {
            let certificate = CertificateDer::from(authority.certificate.to_vec());
            v1::CaCertificate {
                pem: certificates_to_pem([&certificate]),
                fingerprint: Fingerprint::of(&certificate).to_string(),
            }
        });
        reply(v1::ListAuthoritiesResponse {
            authorities: authorities.collect(),
        })
    }

    async fn rotate_authority(
        &self,
        call: Request<v1::RotateAuthorityRequest>,
    ) -> Reply<v1::RotateAuthorityResponse> {
        let id = request_id(&message(call).request_id)?;
        let state = self.quorum_read().await?;
        let (authority, _) = generate(&self.cluster_key(), &state)?;
        let command = Command::Trust(Box::new(TrustChange::Rotate { authority }));
        let outcome = self.commit(&id, command).await?;
        let state = self.quorum_read().await?;
        let newest = fingerprints(&state).last();
        reply(v1::RotateAuthorityResponse {
            receipt: Some(receipt::new(&outcome)),
            authority: newest.map_or(String::new(), |(_, fingerprint)| fingerprint.to_string()),
        })
    }
}

fn to_api(id: &str, token: &Token) -> v1::JoinToken {
    v1::JoinToken {
        id: id.to_owned(),
        roles: roles_to_api(&token.roles),
        uses: token.uses,
        expires: Some(instant(token.expires)),
        made: Some(instant(token.created)),
    }
}

fn role(role: NodeRole) -> Option<Role> {
    Role::ALL.into_iter().find(|known| role_of(*known) == role)
}
