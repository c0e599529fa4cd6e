//! `fleet.v1.Configs`.

use std::collections::BTreeSet;

use fleet_model::{
    Command, Rejection, State,
    app::environment::Environment,
    command::Code,
    manifest::{Manifest, Service},
    rules::mounts,
    rules::write_only,
};
use fleet_proto::v1::{self, configs_server::Configs};
use tonic::Request;

use super::{Api, Reply, message, receipt, reply, request_id, resolve};
use crate::errors::rejected;

#[tonic::async_trait]
impl Configs for Api {
    async fn list(
        &self,
        call: Request<v1::ListConfigFilesRequest>,
    ) -> Reply<v1::ListConfigFilesResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let environment =
            resolve::existing_environment(&state, &request.app, &request.environment)?;
        let manifest = active_manifest(&state, environment);
        let to_api = |id: &str| v1::ConfigFile {
            id: id.to_owned(),
            set: environment.settings.configs.contains_key(id),
            size_bytes: mounts::config(&state, &environment.key, manifest, id).len() as u64,
            services: (manifest.iter().flat_map(|manifest| &manifest.services))
                .filter(|(_, service)| service.configs().any(|mounted| mounted == id))
                .map(|(name, _)| name.to_string())
                .collect(),
        };
        let configs = ids(environment, manifest).into_iter().map(to_api).collect();
        reply(v1::ListConfigFilesResponse { configs })
    }

    async fn get(
        &self,
        call: Request<v1::GetConfigFileRequest>,
    ) -> Reply<v1::GetConfigFileResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let environment =
            resolve::existing_environment(&state, &request.app, &request.environment)?;
        let (id, key) = (request.id, &environment.key);
        let manifest = active_manifest(&state, environment);
        let known = ids(environment, manifest);
        if !known.contains(id.as_str()) {
            let kind = format!("config of {key}");
            let mut unknown =
                Rejection::unknown(Code::UnknownConfig, &kind, &id, known.into_iter());
            if environment.variables.contains_key(id.as_str()) {
                unknown.hint = Some(format!("for the variable: fleet env get {id}"));
                unknown.candidates.clear();
            }
            return Err(rejected(unknown));
        }
        let hidden = manifest_without_write_only(&state, environment);
        let content = mounts::config(&state, key, hidden.as_ref(), &id).to_owned();
        reply(v1::GetConfigFileResponse { id, content })
    }

    async fn set(
        &self,
        call: Request<v1::SetConfigFileRequest>,
    ) -> Reply<v1::SetConfigFileResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let command = Command::SetConfig {
            environment: key.clone(),
            id: request.id,
            content: request.content.map(Into::into),
        };
        let outcome = self.commit(&id, command).await?;
        let receipt = Some(receipt::of_environment(&outcome, &key));
        reply(v1::SetConfigFileResponse { receipt })
    }
}

fn active_manifest<'a>(state: &'a State, environment: &'a Environment) -> Option<&'a Manifest> {
    Some(&resolve::active(state, environment)?.manifest)
}

fn manifest_without_write_only(state: &State, environment: &Environment) -> Option<Manifest> {
    let active = resolve::active(state, environment)?;
    let variables = write_only::hide(environment, &active.variables);
    let manifest = &state.builds.get(&active.build)?.manifest;
    // Only the configs, because a placeholder can be invalid in another key.
    let configs = Manifest {
        configs: manifest.configs.clone(),
        literal_configs: manifest.literal_configs.clone(),
        ..Manifest::default()
    };
    configs.interpolate(&variables).ok()
}

/// Returns the ids of the configs that the manifest mounts or that are set in the environment.
fn ids<'a>(environment: &'a Environment, manifest: Option<&'a Manifest>) -> BTreeSet<&'a str> {
    let services = manifest.into_iter().flat_map(|m| m.services.values());
    let set = environment.settings.configs.keys().map(String::as_str);
    services.flat_map(Service::configs).chain(set).collect()
}
