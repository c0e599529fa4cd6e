//! The one gRPC port of a control process: the public API, sessions, consensus and artefacts, all
//! but the health check behind the guard.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use fleet_proto::internal::{
    blobs_server::BlobsServer,
    membership_server::{Membership, MembershipServer},
};
use tokio::{net::TcpListener, sync::watch};
use tonic::transport::Server;
use tonic_health::{
    pb::health_server::{Health, HealthServer},
    server::HealthReporter,
};

use super::{Context, api, guard::Guard, monitor, replica, sessions, workers};
use fleet_local::error_details::ErrorDetailsLayer;

/// Largest message taken. Uploads come in chunks, lists in pages, and consensus caps its own.
pub(super) const LARGEST_MESSAGE: usize = 16 * 1024 * 1024;

/// Largest message of services that anybody may call: it is in memory before the caller has shown anything. The
/// longest is a request to join, for its labels.
const LARGEST_OF_STRANGERS: usize = 16 * 1024;

/// Binds the API port.
pub(super) async fn bind(context: &Context) -> anyhow::Result<TcpListener> {
    let address = context.node.settings.api_listen;
    TcpListener::bind(address)
        .await
        .with_context(|| format!("failed listening on {address}"))
}

/// Serves until `stopped` says so.
pub(super) async fn run(
    context: Arc<Context>,
    listener: TcpListener,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let (health, health_service) = health();
    tokio::spawn(replica::report_vote(
        context.consensus.clone(),
        health.clone(),
    ));
    tokio::spawn(report_health(context.clone(), health));
    let routes = api::routes(&context)
        .add_service(sessions::workers(context.clone()))
        .add_service(sessions::ingresses(context.clone()))
        .add_service(monitor::service(context.clone()))
        .add_service(workers::service(context.clone()))
        .add_service(BlobsServer::new(fleet_blobs::server::Service::new(
            context.blobs.clone(),
        )))
        .add_service(super::ssh::relay_service(context.clone()))
        .add_service(super::git::webhook::service(context.clone()))
        .add_service(context.consensus.service());
    let incoming = context.node.trust.incoming(listener);
    Server::builder()
        .tcp_nodelay(true)
        .http2_keepalive_interval(Some(Duration::from_secs(2)))
        .http2_keepalive_timeout(Some(Duration::from_secs(4)))
        .max_concurrent_streams(1024)
        .layer(ErrorDetailsLayer)
        .layer(Guard(context.clone()))
        .add_routes(routes.add_service(health_service))
        .serve_with_incoming_shutdown(incoming, until(stopped))
        .await
        .context("the API server failed")
}

/// Joining, and what nodes ask about themselves.
pub(super) fn membership<M: Membership>(service: M) -> MembershipServer<M> {
    MembershipServer::new(service).max_decoding_message_size(LARGEST_OF_STRANGERS)
}

fn health() -> (HealthReporter, HealthServer<impl Health>) {
    let (reporter, service) = tonic_health::server::health_reporter();
    let service = service.max_decoding_message_size(LARGEST_OF_STRANGERS);
    (reporter, service)
}

async fn until(mut stopped: watch::Receiver<bool>) {
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// Serving means: a leader is known, so commands and reads have a chance, and so is who may give
/// them.
async fn report_health(context: Arc<Context>, health: HealthReporter) {
    let mut leadership = context.consensus.leadership();
    let mut state = context.state.clone();
    loop {
        let founded = context.knows_its_cluster(&state.borrow_and_update());
        let known = leadership.borrow_and_update().leader.is_some() && founded;
        let status = if known {
            tonic_health::ServingStatus::Serving
        } else {
            tonic_health::ServingStatus::NotServing
        };
        health.set_service_status("", status).await;
        let changed = tokio::select! {
            changed = leadership.changed() => changed,
            changed = state.changed(), if !founded => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use fleet_proto::internal::{
        LeaveRequest, LeaveResponse, MemberAddresses, RegisterRequest, RegisterResponse,
        RenewExpiredRequest, RenewExpiredResponse, RenewRequest, RenewResponse, TrustRequest,
        TrustResponse,
    };
    use http_body_util::Full;
    use tonic::{Code, Request, Response, Status, body::Body};
    use tower::{Service, ServiceExt as _};

    use super::*;

    struct Nobody;

    #[tonic::async_trait]
    impl Membership for Nobody {
        async fn register(
            &self,
            _: Request<RegisterRequest>,
        ) -> Result<Response<RegisterResponse>, Status> {
            Err(Status::unimplemented("register"))
        }

        async fn leave(&self, _: Request<LeaveRequest>) -> Result<Response<LeaveResponse>, Status> {
            Err(Status::unimplemented("leave"))
        }

        async fn trust(&self, _: Request<TrustRequest>) -> Result<Response<TrustResponse>, Status> {
            Err(Status::unimplemented("trust"))
        }

        async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<RenewResponse>, Status> {
            Err(Status::unimplemented("renew"))
        }

        async fn renew_expired(
            &self,
            _: Request<RenewExpiredRequest>,
        ) -> Result<Response<RenewExpiredResponse>, Status> {
            Err(Status::unimplemented("renew_expired"))
        }

        async fn exchange_addresses(
            &self,
            _: Request<MemberAddresses>,
        ) -> Result<Response<MemberAddresses>, Status> {
            Err(Status::unimplemented("exchange_addresses"))
        }
    }

    /// The answer to a message that claims to be so long and ends there.
    async fn claimed<S>(service: S, path: &str, length: usize) -> Code
    where
        S: Service<http::Request<Full<Bytes>>, Response = http::Response<Body>, Error = Infallible>,
    {
        let mut message = vec![0_u8];
        message.extend(u32::try_from(length).unwrap().to_be_bytes());
        let request = http::Request::post(path).body(Full::<Bytes>::from(message));
        let answer = service.oneshot(request.unwrap()).await.unwrap();
        let status = Status::from_header_map(answer.headers());
        status.unwrap().code()
    }

    #[tokio::test]
    async fn strangers_are_not_waited_for_with_long_messages() {
        for (length, refused) in [
            (LARGEST_OF_STRANGERS, false),
            (LARGEST_OF_STRANGERS + 1, true),
        ] {
            let path = "/fleet.internal.Membership/Register";
            let register = claimed(membership(Nobody), path, length).await;
            let check = claimed(health().1, "/grpc.health.v1.Health/Check", length).await;
            assert_eq!(register == Code::OutOfRange, refused, "{register:?}");
            assert_eq!(check == Code::OutOfRange, refused, "{check:?}");
        }
    }
}
