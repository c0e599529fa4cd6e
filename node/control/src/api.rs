//! The public API, package `fleet.v1`: requests become commands or reads, answers become messages.
//!
//! Nothing is refused here that the domain can refuse; what is checked here is the shape of a
//! request. Any node answers: commands go to the leader through consensus, reads wait for the
//! leader's index.

mod apps;
mod autoscaling;
mod blobs;
pub(super) mod builds;
mod certificates;
mod cluster;
mod describe;
mod environments;
mod events;
mod exec;
mod git;
mod keys;
mod logs;
mod membership;
mod nodes;
mod overview;
mod page;
mod problems;
mod processes;
pub(super) mod progress;
mod registries;
mod releases;
mod resolve;
mod services;
mod timers;
mod trust;
mod variables;
mod whitelists;

use std::sync::Arc;

use fleet_proto::v1;
use tonic::{Request, Status, service::Routes};

use super::{
    Context,
    server::{self, LARGEST_MESSAGE},
    user::actor,
};
use fleet_model::ids::RequestId;

/// All public services, and registration for nodes that join.
pub(super) fn routes(context: &Arc<Context>) -> Routes {
    let of = || context.clone();
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(fleet_proto::V1_DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let mut routes = Routes::new(v1::apps_server::AppsServer::new(apps::Api(of())))
        .add_service(
            v1::blobs_server::BlobsServer::new(blobs::Api(of()))
                .max_decoding_message_size(LARGEST_MESSAGE),
        )
        .add_service(v1::builds_server::BuildsServer::new(builds::Api(of())))
        .add_service(v1::git_server::GitServer::new(git::Api(of())))
        .add_service(v1::certificates_server::CertificatesServer::new(
            certificates::Api(of()),
        ))
        .add_service(v1::cluster_server::ClusterServer::new(cluster::Api(of())))
        .add_service(v1::exec_server::ExecServer::new(exec::Api(of())))
        .add_service(v1::environments_server::EnvironmentsServer::new(
            environments::Api(of()),
        ))
        .add_service(v1::events_server::EventsServer::new(events::Api(of())))
        .add_service(v1::logs_server::LogsServer::new(logs::Api(of())))
        .add_service(v1::nodes_server::NodesServer::new(nodes::Api(of())))
        .add_service(v1::overview_server::OverviewServer::new(
            overview::Api(of()),
        ))
        .add_service(v1::processes_server::ProcessesServer::new(processes::Api(
            of(),
        )))
        .add_service(v1::progress_server::ProgressServer::new(
            progress::Api(of()),
        ))
        .add_service(v1::releases_server::ReleasesServer::new(
            releases::Api(of()),
        ))
        .add_service(v1::registries_server::RegistriesServer::new(
            registries::Api(of()),
        ))
        .add_service(v1::keys_server::KeysServer::new(keys::Api(of())))
        .add_service(v1::timers_server::TimersServer::new(timers::Api(of())))
        .add_service(v1::trust_server::TrustServer::new(trust::Api(of())))
        .add_service(v1::services_server::ServicesServer::new(
            services::Api(of()),
        ))
        .add_service(v1::variables_server::VariablesServer::new(variables::Api(
            of(),
        )))
        .add_service(v1::whitelists_server::WhitelistsServer::new(
            whitelists::Api(of()),
        ))
        .add_service(server::membership(membership::Api::new(of())));
    // The descriptors are part of the binary: that they decode is a matter of the build.
    match (reflection().build_v1(), reflection().build_v1alpha()) {
        (Ok(v1), Ok(v1alpha)) => routes = routes.add_service(v1).add_service(v1alpha),
        (Err(error), _) | (_, Err(error)) => tracing::error!(%error, "reflection is off"),
    }
    routes
}

/// The request id of a mutation, which must be there: without it a retry could act twice.
fn request_id(id: &str) -> Result<RequestId, Status> {
    if id.is_empty() || id.len() > 64 {
        return Err(super::refusal::invalid_field(
            "request_id",
            "request_id must have 1 to 64 bytes",
            "choose a fresh random one for each intention, and repeat it on retries",
        ));
    }
    Ok(RequestId(id.into()))
}

fn instant(time: fleet_model::Time) -> v1::Instant {
    v1::Instant { unix_ms: time.0 }
}

/// Takes the message out of a request and records its fingerprint. tonic enforces the deadline.
fn message<T: prost::Message>(request: Request<T>) -> T {
    super::fingerprint::record(request.get_ref());
    request.into_inner()
}
