//! The public API, package `fleet.v1`. Handlers turn requests into commands or reads.
//!
//! `gate` checks each call against its row in `methods`, and gives the handler an [`Api`] for that
//! caller.
//!
//! Handlers validate only the form of a request; the Raft state machine (`fleet_model`) decides
//! whether a command is allowed. Every control node serves the API: Raft forwards commands to the
//! leader, and reads wait until the node has applied the leader's commit index, unless the request
//! sets `stale`.

mod access_tokens;
mod apps;
mod audit;
mod autoscaling;
mod balancers;
mod blobs;
mod builds;
mod certificates;
mod clones;
mod cluster;
mod configs;
mod dashboard;
mod describe;
mod domains;
mod empty_start;
mod environments;
mod events;
mod exec;
mod exports;
mod gate;
mod git;
mod grants;
mod handle;
pub(crate) mod input;
mod kept;
mod keys;
mod logs;
pub(super) mod membership;
mod methods;
mod metrics;
mod moves;
mod nodes;
mod notifications;
mod offsite;
mod overview;
mod page;
mod previews;
mod problems;
mod processes;
mod progress;
mod providers;
mod receipt;
mod registries;
mod releases;
mod request;
mod resolve;
mod resources;
mod rollouts;
mod rule;
mod secrets;
mod services;
mod sign_in;
mod snapshots;
mod sources;
mod sql_scripts;
mod timers;
mod trust;
mod upgrades;
mod users;
mod variables;
mod volumes;
mod whitelists;

use std::sync::{Arc, LazyLock};

use fleet_model::{Command, State, ids::RequestId};
use fleet_proto::v1;
use tonic::{Request, Response, Status, service::Routes};
use tower::ServiceExt as _;

pub(crate) use self::gate::{Gate, describe_method};
use self::handle::Api;
use crate::{
    context::{CommandOutcome, Context},
    errors::{invalid, invalid_field},
    outbound,
};

type Reply<T> = Result<Response<T>, Status>;

impl Api {
    /// Commits a command whose response is only its receipt.
    async fn change(&self, id: &str, command: impl Into<Command>) -> Reply<v1::ChangeResponse> {
        let receipt = Some(self.commit_for_receipt(id, command).await?);
        reply(v1::ChangeResponse { receipt })
    }

    async fn commit_for_receipt(
        &self,
        id: &str,
        command: impl Into<Command>,
    ) -> Result<v1::Receipt, Status> {
        Ok(receipt::new(&self.commit_request(id, command).await?))
    }

    /// Validates the request id, and commits.
    async fn commit_request(
        &self,
        id: &str,
        command: impl Into<Command>,
    ) -> Result<CommandOutcome, Status> {
        self.commit(&request_id(id)?, command.into()).await
    }

    /// Only an admin of the cluster can make nodes connect to a private address.
    async fn check_destination(&self, state: &State, url: &str) -> Result<(), Status> {
        if !self.is_cluster_admin() {
            let checked = async { outbound::public_addresses(state, &outbound::parse(url)?).await };
            checked.await.map_err(|error| invalid(error, ""))?;
        }
        Ok(())
    }
}

/// Returns the public API and reflection.
pub(super) fn routes(context: &Arc<Context>) -> Routes {
    let gate = Gate {
        context: context.clone(),
        caller: None,
    };
    let reflection =
        tower::service_fn(|request| REFLECTION.clone().into_axum_router().oneshot(request));
    let mut router = Routes::default().into_axum_router().fallback_service(gate);
    for version in ["v1", "v1alpha"] {
        router = router.route_service(
            &format!("/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"),
            reflection,
        );
    }
    router.into()
}

/// Built at its first call, because it takes megabytes and most clusters never use it.
static REFLECTION: LazyLock<Routes> = LazyLock::new(|| {
    let builder = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(fleet_proto::V1_DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let routes = builder()
        .build_v1()
        .and_then(|v1| Ok(Routes::new(v1).add_service(builder().build_v1alpha()?)));
    // The descriptors are compiled in, so an error here means a broken build.
    routes
        .inspect_err(|error| tracing::error!(%error, "reflection is off"))
        .unwrap_or_default()
});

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

/// Runs `work` on a thread that may block. `what` names it in the error after a panic.
async fn blocking<T: Send + 'static>(
    what: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|_| Status::internal(format!("{what} panicked")))
}

/// Formats a time for a sentence, as the tables of the command line do.
fn time_text(time: fleet_model::Time) -> String {
    or_empty(
        jiff::Timestamp::from_millisecond(time.0 as i64)
            .ok()
            .map(|it| it.strftime("%F %T+00:00")),
    )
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
