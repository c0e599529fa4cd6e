//! `fleet.v1.Registries`: the logins and mirrors for container image registries.

use fleet_model::{
    Command,
    cluster::registry::{self, Login, Registry},
    command::RegistryChange,
};
use fleet_proto::v1::{self, registries_server::Registries};
use tonic::{Request, Status};

use super::{Api, Reply, message, or_empty, receipt, reply};
use crate::{
    auth::registries,
    errors::{invalid, rejected},
};

#[tonic::async_trait]
impl Registries for Api {
    async fn add(&self, call: Request<v1::AddRegistryRequest>) -> Reply<v1::AddRegistryResponse> {
        let request = message(call);
        let server = server_name(&request.server)?;
        let warning = check_ecr_login(&server, &request.username)?;
        let mirrors = request.mirrors.iter().map(|text| registry::mirror(text));
        let command = Command::SetRegistry(RegistryChange {
            server: server.clone(),
            login: self.login(request.username, &request.password)?,
            mirrors: mirrors.collect::<Result<_, _>>().map_err(rejected)?,
            insecure: request.insecure,
        });
        let mut receipt = self
            .commit_for_receipt(&request.request_id, command)
            .await?;
        receipt::warn(&mut receipt, warning);
        let receipt = Some(receipt);
        let state = self.read_after_commit().await;
        let registry = state.registries.get(&server).map(to_api);
        reply(v1::AddRegistryResponse { receipt, registry })
    }

    async fn list(
        &self,
        call: Request<v1::ListRegistriesRequest>,
    ) -> Reply<v1::ListRegistriesResponse> {
        let state = self.read(message(call).stale).await?;
        let registries = state.registries.values().map(to_api).collect();
        reply(v1::ListRegistriesResponse { registries })
    }

    async fn remove(
        &self,
        call: Request<v1::RemoveRegistryRequest>,
    ) -> Reply<v1::RemoveRegistryResponse> {
        let request = message(call);
        let server = server_name(&request.server)?;
        let command = Command::RemoveRegistry { server };
        let outcome = self.commit_request(&request.request_id, command).await?;
        let receipt = Some(receipt::new(&outcome));
        reply(v1::RemoveRegistryResponse { receipt })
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
        Ok(Some(registries::encrypt(
            &self.cluster_key(),
            username,
            password,
        )))
    }
}

/// Refuses a login that ECR cannot accept, and returns a warning for one that will expire.
fn check_ecr_login(server: &str, username: &str) -> Result<Option<String>, Status> {
    let command = registry::ecr_login_command(server);
    match username {
        _ if username.is_empty() || !registry::is_ecr(server) => Ok(None),
        "AWS" => Ok(Some(format!(
            "a password of ECR expires after 12 hours; run this before each build: {command}"
        ))),
        _ => Err(invalid(
            "ECR accepts only the user AWS with a temporary password, not an access key",
            &command,
        )),
    }
}

/// Validates a server name before it is proposed, so that a password in a URL does not reach the
/// Raft log.
fn server_name(text: &str) -> Result<String, Status> {
    registry::server(text).map_err(rejected)
}

fn to_api(registry: &Registry) -> v1::Registry {
    v1::Registry {
        server: registry.server.clone(),
        username: or_empty(registry.login.as_ref().map(|login| &login.username)),
        mirrors: registry.mirrors.clone(),
        insecure: registry.insecure,
    }
}
