//! `fleet.v1.Keys`: the SSH keys of users, and the cluster's SSH host key.

use std::collections::BTreeSet;

use fleet_manifest::text::without_mark;
use fleet_model::{Command, cluster::ssh::SshKey, command::KeyChange, rules::permission::Need};
use fleet_proto::v1::{self, keys_server::Keys};
use fleet_ssh::PublicKey;
use tonic::Request;

use super::{Api, Reply, instant, message, receipt, reply, resolve, strings};
use crate::{
    auth::ssh_host_key::host_key,
    errors::{invalid_field, rejected},
};

#[tonic::async_trait]
impl Keys for Api {
    async fn add(&self, call: Request<v1::AddKeyRequest>) -> Reply<v1::AddKeyResponse> {
        let request = message(call);
        let public = PublicKey::parse(&without_mark(&request.public_key)).map_err(|error| {
            invalid_field(
                "public_key",
                error.to_string(),
                "use a .pub file of ssh-keygen; ssh-keygen -i converts other formats",
            )
        })?;
        let state = self.quorum_read().await?;
        let mut environments = BTreeSet::new();
        for text in &request.environments {
            let (app, name) = text.split_once('/').unwrap_or(("", text));
            let key = resolve::environment(&state, app, name)?;
            fleet_model::rules::reference::environment(&state, &key).map_err(rejected)?;
            environments.insert(key);
        }
        let user = self.owner(&request.user)?;
        let warning = match &user {
            Some(user) => super::access_tokens::no_grant_warning(&state, user, None),
            None => (!state.team.users.is_empty()).then(|| "the key belongs to no user, so no role limits it; to change that, add it with --user".to_owned()),
        };
        let change = KeyChange::Add(SshKey {
            user: user.clone(),
            name: request.name,
            public_key: public.openssh,
            fingerprint: public.fingerprint,
            shell: !request.no_shell,
            push: !request.no_push,
            environments: (!environments.is_empty()).then_some(environments),
            ..SshKey::default()
        });
        let command = Command::Key(change);
        let mut receipt = self
            .commit_for_receipt(&request.request_id, command)
            .await?;
        receipt::warn(&mut receipt, warning);
        reply(v1::AddKeyResponse {
            receipt: Some(receipt),
            user: super::or_empty(user),
        })
    }

    async fn list(&self, call: Request<v1::ListKeysRequest>) -> Reply<v1::ListKeysResponse> {
        let state = self.read(message(call).stale).await?;
        let mut keys: Vec<_> = state.ssh_keys.values().map(to_api).collect();
        keys.sort_by(|a, b| a.name.cmp(&b.name));
        reply(v1::ListKeysResponse { keys })
    }

    async fn describe(
        &self,
        call: Request<v1::DescribeKeyRequest>,
    ) -> Reply<v1::DescribeKeyResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let key = state.ssh_key_named(&request.name).map_err(rejected)?;
        reply(v1::DescribeKeyResponse {
            key: Some(to_api(key)),
        })
    }

    async fn remove(&self, call: Request<v1::RemoveKeyRequest>) -> Reply<v1::RemoveKeyResponse> {
        let request = message(call);
        if !self.is_cluster_admin() {
            let state = self.quorum_read().await?;
            let is_own = state
                .ssh_key_named(&request.name)
                .map_err(rejected)?
                .user
                .as_ref()
                == Some(&self.user);
            self.require(if is_own {
                Need::SignIn
            } else {
                Need::CLUSTER_ADMIN
            })?;
        }
        let command = Command::Key(KeyChange::Remove { name: request.name });
        let outcome = self.commit_request(&request.request_id, command).await?;
        let receipt = Some(receipt::new(&outcome));
        reply(v1::RemoveKeyResponse { receipt })
    }

    async fn host(&self, _: Request<v1::HostKeyRequest>) -> Reply<v1::HostKeyResponse> {
        let key = host_key(&self.cluster_key());
        reply(v1::HostKeyResponse {
            public_key: key.public_openssh(),
            fingerprint: key.fingerprint(),
        })
    }
}

fn to_api(key: &SshKey) -> v1::SshKey {
    v1::SshKey {
        name: key.name.clone(),
        public_key: key.public_key.clone(),
        fingerprint: key.fingerprint.clone(),
        user: super::or_empty(key.user.as_ref()),
        shell: key.shell,
        push: key.push,
        all_environments: key.environments.is_none(),
        environments: strings(key.environments.iter().flatten()),
        created: Some(instant(key.created)),
    }
}
