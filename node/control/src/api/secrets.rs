//! `fleet.v1.Secrets`.

use std::sync::Arc;

use fleet_local::trust::OPERATOR_TOKEN_PURPOSE;
use fleet_model::{
    command::{NewOperatorToken, Rotation},
    ids::RequestId,
    time::Millis,
};
use fleet_proto::v1::{self, secrets_server::Secrets};
use fleet_trust::ClusterKey;
use tonic::{Request, Status};

use super::{Api, Reply, message, or_empty, receipt, reply, request_id};
use crate::{
    auth::{authority, rotation, tokens::Secret},
    context::Context,
};

/// The time for replacing the operator token wherever it is stored.
const GRACE: Millis = Millis::seconds(3_600);

#[tonic::async_trait]
impl Secrets for Api {
    async fn rotate_operator_token(
        &self,
        call: Request<v1::RotateOperatorTokenRequest>,
    ) -> Reply<v1::RotateSecretResponse> {
        let request = message(call);
        let grace = if request.now { Millis(0) } else { GRACE };
        let rotation = Rotation::OperatorToken(operator_token(&self.cluster_key()), grace);
        let mut response = self
            .rotate(self.cluster()?, &request_id(&request.request_id)?, rotation)
            .await?;
        response.ca_fingerprint.clear();
        let notice = "the old token works for another hour; if it has leaked: fleet cluster token rotate --now";
        response
            .receipt
            .get_or_insert_default()
            .notices
            .extend((!request.now).then(|| notice.to_owned()));
        reply(response)
    }

    async fn rotate_cluster_key(
        &self,
        call: Request<v1::RotateClusterKeyRequest>,
    ) -> Reply<v1::RotateSecretResponse> {
        let request = message(call);
        let (id, context) = (request_id(&request.request_id)?, self.cluster()?);
        let (state, key) = (self.quorum_read().await?, ClusterKey::generate());
        let authority = request
            .compromised
            .then(|| authority::generate(&key, &state))
            .transpose()?;
        let rotation = Rotation::ClusterKey {
            id: key.id(),
            stored_on: match state.cached_responses.contains_key(&id) {
                true => [].into(),
                false => rotation::distribute(context, &state, &key).await?,
            },
            replacements: authority.map(|(authority, _)| (operator_token(&key), authority)),
        };
        let mut response = self.rotate(context, &id, rotation).await?;
        let receipt = response.receipt.get_or_insert_default();
        let warning = "new backup files need the new key for their certificates and passwords; save it: fleet cluster key export FILE";
        receipt::warn(receipt, Some(warning.to_owned()));
        if request.compromised {
            receipt.notices.extend(AFTER_COMPROMISE.map(Into::into));
        } else {
            (response.operator_token, response.ca_fingerprint) = Default::default();
        }
        reply(response)
    }

    async fn export_cluster_key(
        &self,
        _: Request<v1::ExportClusterKeyRequest>,
    ) -> Reply<v1::ExportClusterKeyResponse> {
        adopt(self.cluster()?).await?;
        reply(v1::ExportClusterKeyResponse {
            keys: self.cluster_key().reveal(),
        })
    }
}

const AFTER_COMPROMISE: [&str; 5] = [
    "all tokens are revoked, and clients need the new CA fingerprint",
    "the SSH host key, deploy keys and webhook secrets have changed: fleet key host, fleet config publickey, fleet config webhook",
    "if the key comes from a systemd credential, replace that too; see docs/reference/security.md",
    "look for what an intruder has added: fleet audit, fleet node list, fleet user list, fleet key list, fleet sso list",
    "replace variables, database passwords, certificates, the recovery key and all passwords of other services yourself",
];

impl Api {
    /// It uses `context`, because a rotation can end the credential of its own caller.
    async fn rotate(
        &self,
        context: &Arc<Context>,
        id: &RequestId,
        rotation: Rotation,
    ) -> Result<v1::RotateSecretResponse, Status> {
        let outcome = self.commit(id, rotation.into()).await?;
        let state = context
            .quorum_read()
            .await
            .map_err(|error| Status::deadline_exceeded(error.to_string()))?;
        adopt(context).await?;
        Ok(v1::RotateSecretResponse {
            receipt: Some(receipt::new(&outcome)),
            operator_token: or_empty(rotation::operator_token(context, &state)),
            ca_fingerprint: or_empty(authority::fingerprints(&state).last().map(|(_, it)| it)),
        })
    }
}

async fn adopt(context: &Context) -> Result<(), Status> {
    rotation::adopt(context)
        .await
        .map_err(|error| Status::internal(format!("{error:#}")))
}

fn operator_token(key: &ClusterKey) -> NewOperatorToken {
    let secret = Secret::random();
    NewOperatorToken {
        digest: secret.digest(),
        sealed: key.seal(OPERATOR_TOKEN_PURPOSE, secret.0.as_bytes()).into(),
    }
}
