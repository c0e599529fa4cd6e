//! `fleet.v1.Registries`.

use std::sync::Arc;

use fleet_model::{
    Command,
    command::RegistryChange,
    registry::{self, Login, Registry},
};
use fleet_proto::v1::{self, registries_server::Registries};
use tonic::{Request, Response, Status};

use super::{actor, message, request_id};
use crate::{
    Context,
    refusal::{invalid, refused, rejected, unread},
    registries,
};

pub(crate) struct Api(pub(super) Arc<Context>);

#[tonic::async_trait]
impl Registries for Api {
    async fn add(
        &self,
        request: Request<v1::AddRegistryRequest>,
    ) -> Result<Response<v1::AddRegistryResponse>, Status> {
        let asked = message(request);
        let server = server_name(&asked.server)?;
        let mirrors = asked.mirrors.iter().map(|mirror| server_name(mirror));
        let command = Command::SetRegistry(RegistryChange {
            server: server.clone(),
            login: self.login(asked.username, &asked.password)?,
            mirrors: mirrors.collect::<Result<_, _>>()?,
            insecure: asked.insecure,
        });
        let receipt = Some(self.commit(&asked.request_id, &command).await?);
        let state = self.0.afterwards().await;
        let registry = state.registries.get(&server).map(shown);
        Ok(Response::new(v1::AddRegistryResponse { receipt, registry }))
    }

    async fn list(
        &self,
        request: Request<v1::ListRegistriesRequest>,
    ) -> Result<Response<v1::ListRegistriesResponse>, Status> {
        let state = self.0.read(message(request).stale).await.map_err(unread)?;
        let registries = state.registries.values().map(shown).collect();
        Ok(Response::new(v1::ListRegistriesResponse { registries }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveRegistryRequest>,
    ) -> Result<Response<v1::RemoveRegistryResponse>, Status> {
        let asked = message(request);
        let server = server_name(&asked.server)?;
        let command = Command::RemoveRegistry { server };
        let receipt = Some(self.commit(&asked.request_id, &command).await?);
        Ok(Response::new(v1::RemoveRegistryResponse { receipt }))
    }
}

impl Api {
    fn login(&self, username: String, password: &str) -> Result<Option<Login>, Status> {
        if username.is_empty() && password.is_empty() {
            return Ok(None);
        }
        let forbidden = |c: char| c == ':' || c.is_control();
        if username.is_empty() || password.is_empty() || username.contains(forbidden) {
            return Err(invalid(
                "a login needs a password, and a user name without colons or control characters",
                "fleet registries add SERVER --username USER < password-file",
            ));
        }
        let login = registries::encrypt(&self.0, username, password);
        login
            .map(Some)
            .map_err(|error| Status::internal(format!("cannot encrypt the password: {error:#}")))
    }

    async fn commit(&self, request: &str, command: &Command) -> Result<v1::Receipt, Status> {
        let id = request_id(request)?;
        let done = self.0.ask(&id, &actor(), command).await.map_err(refused)?;
        Ok(v1::Receipt {
            log_index: done.index,
            repeated_request: done.repeated,
            ..v1::Receipt::default()
        })
    }
}

/// Checked before it is proposed, so that a password in a URL does not reach the log.
fn server_name(text: &str) -> Result<String, Status> {
    registry::server(text).map_err(|rejection| rejected(&rejection))
}

fn shown(registry: &Registry) -> v1::Registry {
    let login = registry.login.as_ref();
    v1::Registry {
        server: registry.server.clone(),
        username: login
            .map(|login| login.username.clone())
            .unwrap_or_default(),
        mirrors: registry.mirrors.clone(),
        insecure: registry.insecure,
    }
}
