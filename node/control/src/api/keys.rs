//! `fleet.v1.Keys`.

use std::{collections::BTreeSet, sync::Arc};

use fleet_model::{Command, command::KeyChange, ssh::SshKey};
use fleet_proto::v1::{self, keys_server::Keys};
use fleet_ssh::PublicKey;
use tonic::{Request, Response, Status};

use super::{actor, instant, message, request_id, resolve};
use crate::{
    Context,
    refusal::{invalid_field, refused, rejected, unread},
    ssh,
};

pub(crate) struct Api(pub(super) Arc<Context>);

#[tonic::async_trait]
impl Keys for Api {
    async fn add(
        &self,
        request: Request<v1::AddKeyRequest>,
    ) -> Result<Response<v1::AddKeyResponse>, Status> {
        let asked = message(request);
        let public = PublicKey::parse(&asked.public_key).map_err(|error| {
            invalid_field(
                "public_key",
                error.to_string(),
                "use a .pub file of ssh-keygen; ssh-keygen -i converts other formats",
            )
        })?;
        let state = self.0.read(false).await.map_err(unread)?;
        let mut environments = BTreeSet::new();
        for text in &asked.environments {
            let (app, name) = text.split_once('/').unwrap_or(("", text));
            environments.insert(resolve::environment(&state, app, name)?);
        }
        let change = KeyChange::Add(SshKey {
            name: asked.name,
            public_key: public.openssh,
            fingerprint: public.fingerprint,
            shell: !asked.no_shell,
            push: !asked.no_push,
            environments: (!environments.is_empty()).then_some(environments),
            ..SshKey::default()
        });
        let receipt = Some(self.commit(&asked.request_id, change).await?);
        Ok(Response::new(v1::AddKeyResponse { receipt }))
    }

    async fn list(
        &self,
        request: Request<v1::ListKeysRequest>,
    ) -> Result<Response<v1::ListKeysResponse>, Status> {
        let state = self.0.read(message(request).stale).await.map_err(unread)?;
        let mut keys: Vec<_> = state.ssh_keys.values().map(shown).collect();
        keys.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Response::new(v1::ListKeysResponse { keys }))
    }

    async fn describe(
        &self,
        request: Request<v1::DescribeKeyRequest>,
    ) -> Result<Response<v1::DescribeKeyResponse>, Status> {
        let asked = message(request);
        let state = self.0.read(asked.stale).await.map_err(unread)?;
        let key = state.ssh_key_named(&asked.name).map_err(|r| rejected(&r))?;
        Ok(Response::new(v1::DescribeKeyResponse {
            key: Some(shown(key)),
        }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveKeyRequest>,
    ) -> Result<Response<v1::RemoveKeyResponse>, Status> {
        let asked = message(request);
        let change = KeyChange::Remove { name: asked.name };
        let receipt = Some(self.commit(&asked.request_id, change).await?);
        Ok(Response::new(v1::RemoveKeyResponse { receipt }))
    }

    async fn host(
        &self,
        _: Request<v1::HostKeyRequest>,
    ) -> Result<Response<v1::HostKeyResponse>, Status> {
        let key = ssh::host_key(&self.0)?;
        Ok(Response::new(v1::HostKeyResponse {
            public_key: key.public_openssh(),
            fingerprint: key.fingerprint(),
        }))
    }
}

impl Api {
    async fn commit(&self, request: &str, change: KeyChange) -> Result<v1::Receipt, Status> {
        let (id, command) = (request_id(request)?, Command::Key(change));
        let done = self.0.ask(&id, &actor(), &command).await.map_err(refused)?;
        Ok(v1::Receipt {
            log_index: done.index,
            repeated_request: done.repeated,
            ..v1::Receipt::default()
        })
    }
}

fn shown(key: &SshKey) -> v1::SshKey {
    v1::SshKey {
        name: key.name.clone(),
        public_key: key.public_key.clone(),
        fingerprint: key.fingerprint.clone(),
        shell: key.shell,
        push: key.push,
        all_environments: key.environments.is_none(),
        environments: key
            .environments
            .iter()
            .flatten()
            .map(ToString::to_string)
            .collect(),
        created: Some(instant(key.created)),
    }
}
