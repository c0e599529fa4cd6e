//! The public API, package `fleet.v1`. Handlers turn requests into commands or reads.
//!
//! Handlers validate only the form of a request; the Raft state machine (`fleet_model`) decides
//! whether a command is allowed. Every control node serves the API: Raft forwards commands to the
//! leader, and reads wait until the node has applied the leader's commit index, unless the request
//! sets `stale`.

mod apps;
mod autoscaling;
mod balancers;
mod blobs;
mod builds;
mod certificates;
mod clones;
mod cluster;
mod configs;
mod describe;
mod empty_start;
mod environments;
mod events;
mod exec;
mod git;
mod kept;
mod keys;
mod logs;
pub(super) mod membership;
mod moves;
mod nodes;
mod offsite;
mod overview;
mod page;
mod problems;
mod processes;
mod progress;
mod receipt;
mod registries;
mod releases;
mod resolve;
mod resources;
mod services;
mod snapshots;
mod sql_scripts;
mod timers;
mod trust;
mod upgrades;
mod variables;
mod volumes;
mod whitelists;

use std::sync::Arc;

use fleet_model::{
    Command, State,
    ids::{AppName, EnvironmentKey, RequestId},
};
use fleet_proto::v1;
use tonic::{Request, Response, Status, service::Routes};

use crate::{
    auth::user::actor,
    context::{CommandOutcome, Context},
    errors::invalid_field,
    limits::MAX_MESSAGE_BYTES,
};

/// Implements every service of `fleet.v1`, one per module.
pub(crate) struct Api(pub(crate) Arc<Context>);

type Reply<T> = Result<Response<T>, Status>;

impl Api {
    /// Commits `command` through Raft on behalf of the calling user.
    async fn commit(&self, id: &RequestId, command: Command) -> Result<CommandOutcome, Status> {
        Ok(self.0.submit(id, &actor(), &command).await?)
    }

    /// Reads the current state and resolves the app of a mutation.
    async fn target_app(&self, app: &str) -> Result<(State, AppName), Status> {
        let state = self.0.quorum_read().await?;
        let app = resolve::app(&state, app)?;
        Ok((state, app))
    }

    /// Reads the current state and resolves the named or default environment of a mutation.
    async fn target_environment(
        &self,
        app: &str,
        name: &str,
    ) -> Result<(State, EnvironmentKey), Status> {
        let state = self.0.quorum_read().await?;
        let key = resolve::environment_or_default(&state, app, name)?;
        Ok((state, key))
    }
}

/// Returns all public services.
pub(super) fn routes(context: &Arc<Context>) -> Routes {
    let api = || Api(context.clone());
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(fleet_proto::V1_DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let blobs = v1::blobs_server::BlobsServer::new(api());
    let mut routes = Routes::new(blobs.max_decoding_message_size(MAX_MESSAGE_BYTES))
        .add_service(v1::apps_server::AppsServer::new(api()))
        .add_service(v1::balancers_server::BalancersServer::new(api()))
        .add_service(v1::builds_server::BuildsServer::new(api()))
        .add_service(v1::certificates_server::CertificatesServer::new(api()))
        .add_service(v1::clones_server::ClonesServer::new(api()))
        .add_service(v1::cluster_server::ClusterServer::new(api()))
        .add_service(v1::configs_server::ConfigsServer::new(api()))
        .add_service(v1::environments_server::EnvironmentsServer::new(api()))
        .add_service(v1::events_server::EventsServer::new(api()))
        .add_service(v1::exec_server::ExecServer::new(api()))
        .add_service(v1::git_server::GitServer::new(api()))
        .add_service(v1::kept_server::KeptServer::new(api()))
        .add_service(v1::keys_server::KeysServer::new(api()))
        .add_service(v1::logs_server::LogsServer::new(api()))
        .add_service(v1::nodes_server::NodesServer::new(api()))
        .add_service(v1::offsite_server::OffsiteServer::new(api()))
        .add_service(v1::overview_server::OverviewServer::new(api()))
        .add_service(v1::processes_server::ProcessesServer::new(api()))
        .add_service(v1::progress_server::ProgressServer::new(api()))
        .add_service(v1::registries_server::RegistriesServer::new(api()))
        .add_service(v1::releases_server::ReleasesServer::new(api()))
        .add_service(v1::resources_server::ResourcesServer::new(api()))
        .add_service(v1::services_server::ServicesServer::new(api()))
        .add_service(v1::snapshots_server::SnapshotsServer::new(api()))
        .add_service(v1::sql_scripts_server::SqlScriptsServer::new(api()))
        .add_service(v1::timers_server::TimersServer::new(api()))
        .add_service(v1::upgrades_server::UpgradesServer::new(api()))
        .add_service(v1::trust_server::TrustServer::new(api()))
        .add_service(v1::variables_server::VariablesServer::new(api()))
        .add_service(v1::volumes_server::VolumesServer::new(api()))
        .add_service(v1::whitelists_server::WhitelistsServer::new(api()));
    // The descriptors are compiled in, so an error here means a broken build.
    match (reflection().build_v1(), reflection().build_v1alpha()) {
        (Ok(v1), Ok(v1alpha)) => routes = routes.add_service(v1).add_service(v1alpha),
        (Err(error), _) | (_, Err(error)) => tracing::error!(%error, "reflection is off"),
    }
    routes
}

/// Validates the request id of a mutation. It is required: without it, a retry could take effect
/// twice.
fn request_id(id: &str) -> Result<RequestId, Status> {
    if id.is_empty() || id.len() > 64 {
        return Err(invalid_field(
            "request_id",
            "request_id must have 1 to 64 bytes",
            "use a new random id for each operation, and the same id for its retries",
        ));
    }
    Ok(RequestId(id.into()))
}

/// Returns the URL of a host, without a trailing slash. It uses the ports of this node, because the
/// state does not have those of other nodes.
fn base_url(host: &str, https: bool, node: &fleet_local::config::Settings) -> String {
    match node.https_listen.filter(|_| https) {
        Some(https) if https.port() == 443 => format!("https://{host}"),
        Some(https) => format!("https://{host}:{}", https.port()),
        None if node.http_listen.port() == 80 => format!("http://{host}"),
        None => format!("http://{host}:{}", node.http_listen.port()),
    }
}

fn instant(time: fleet_model::Time) -> v1::Instant {
    v1::Instant { unix_ms: time.0 }
}

/// Takes the message out of a request. Also records its hash, which detects a request id that is
/// reused for a different request.
fn message<T: prost::Message>(request: Request<T>) -> T {
    crate::context::fingerprint::record(request.get_ref());
    request.into_inner()
}

fn reply<T>(message: T) -> Reply<T> {
    Ok(Response::new(message))
}

/// Converts an optional string field, which is empty when it is not set.
fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

/// Converts an optional value to a string field, which is empty when it is not set.
fn or_empty(value: Option<impl ToString>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

fn strings<C: FromIterator<String>>(values: impl IntoIterator<Item = impl ToString>) -> C {
    values.into_iter().map(|value| value.to_string()).collect()
}
