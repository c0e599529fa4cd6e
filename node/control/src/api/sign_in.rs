//! `fleet.v1.SignIn`. Nothing is committed for a caller that has proved nothing.

use fleet_model::{
    command::TokenChange,
    ids::RequestId,
    team::{Token, TokenKind},
};
use fleet_proto::{
    LOGIN_PATH,
    v1::{self, sign_in_server::SignIn},
};
use tonic::{Code, Request};

use super::{Api, Reply, access_tokens, message, or_empty, reply, request_id};
use crate::{
    auth::tokens::Secret,
    errors::{rejected, with_reason},
    identity::ci,
    workers::exec::random_id,
};

#[tonic::async_trait]
impl SignIn for Api {
    async fn describe(
        &self,
        _: Request<v1::DescribeSignInRequest>,
    ) -> Reply<v1::DescribeSignInResponse> {
        let state = self.quorum_read().await?;
        let url = state
            .team
            .providers
            .values()
            .next()
            .map(|it| format!("{}{LOGIN_PATH}", it.cluster_url));
        let providers = state.team.providers.iter().map(|(name, it)| {
            (
                name.to_string(),
                format!("{}{LOGIN_PATH}/{name}/dashboard", it.cluster_url),
            )
        });
        reply(v1::DescribeSignInResponse {
            providers: providers.collect(),
            audience: ci::audience(&state),
            url: or_empty(url),
        })
    }

    async fn redeem(&self, call: Request<v1::RedeemRequest>) -> Reply<v1::IssuedToken> {
        let request = message(call);
        let (id, state) = (request_id(&request.request_id)?, self.quorum_read().await?);
        let secret = self.new_secret(&state, &format!("{} {}", request.secret, id.0));
        // A retry finds the login, and no invitation.
        if state.token(&secret.digest()).is_none() {
            let invitation = Secret(request.secret).digest();
            let (token, _) = state
                .invitation(&invitation, self.now())
                .map_err(rejected)?;
            let call = self.signed_in_as(token.user.clone(), &format!("name={}", request.name));
            let change = TokenChange::Redeem {
                invitation,
                login: secret.digest(),
                name: request.name,
            };
            call.submit(&id, &change.into()).await?;
        }
        self.issued(secret).await
    }

    async fn exchange(&self, call: Request<v1::ExchangeRequest>) -> Reply<v1::IssuedToken> {
        let (id_token, state) = (message(call).id_token, self.quorum_read().await?);
        let job = ci::verify(&state, &id_token).await.map_err(|reason| {
            self.set_detail(&reason);
            if state.team.ci_rules().next().is_some() {
                self.note_refusal();
            }
            let message = format!("the cluster does not trust this CI job: {reason}");
            with_reason(
                Code::Unauthenticated,
                "UNAUTHENTICATED",
                message,
                "an admin can check the rules: fleet trust list",
            )
        })?;
        // Without the signature, of which one token can have several.
        let secret = self.new_secret(&state, id_token.rsplit_once('.').unwrap_or_default().0);
        let mut robots = job.robots.into_iter();
        let mut token = Token::new(
            TokenKind::Ci,
            robots.next().unwrap_or_default(),
            secret.digest(),
            self.now(),
        );
        token.subjects = robots.collect();
        let call = self.signed_in_as(token.user.clone(), &job.description);
        call.submit(
            &RequestId(random_id().into()),
            &TokenChange::Issue(token).into(),
        )
        .await?;
        self.issued(secret).await
    }
}

impl Api {
    async fn issued(&self, secret: Secret) -> Reply<v1::IssuedToken> {
        let token = self
            .read_after_commit()
            .await
            .token(&secret.digest())
            .map(access_tokens::to_api);
        reply(v1::IssuedToken {
            secret: secret.0,
            token,
            receipt: None,
        })
    }
}
