//! The gRPC server of the control process. One port serves the public API, the sessions of workers
//! and ingresses, Raft and artefacts, all behind access control.

mod streams;

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use fleet_local::error_details::ErrorDetailsLayer;
use fleet_proto::internal::{
    blobs_server::BlobsServer,
    membership_server::{Membership, MembershipServer},
};
use tokio::{net::TcpListener, sync::watch};
use tonic::{body::Body, service::Routes, transport::Server};
use tonic_health::{
    pb::health_server::{Health, HealthServer},
    server::HealthReporter,
};
use tower::layer::layer_fn;

use crate::{
    api,
    auth::access_control::AccessControl,
    cluster::replica,
    context::Context,
    limits::{
        MAX_ANONYMOUS_MESSAGE_BYTES, MAX_MESSAGE_BYTES, MAX_REQUEST_BYTES, MAX_WORKER_REPORT_BYTES,
    },
    monitor, sessions, web, workers,
};

/// Binds the API port.
pub(super) async fn bind(context: &Context) -> anyhow::Result<TcpListener> {
    let address = context.node.settings.api_listen;
    let listener = TcpListener::bind(address)
        .await
        .with_context(|| format!("failed listening on {address}"))?;
    // All nodes connect to a new leader within seconds.
    rustix::net::listen(&listener, 4_096)?;
    Ok(listener)
}

/// Serves until `stopped` becomes true.
pub(super) async fn run(
    context: Arc<Context>,
    listener: TcpListener,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let (health, health_service) = health();
    tokio::spawn(replica::report_voter_health(
        context.consensus.clone(),
        health.clone(),
    ));
    tokio::spawn(report_health(context.clone(), health));
    let for_web = context.clone();
    let web = tower::service_fn(move |request: http::Request<_>| {
        web::serve(for_web.clone(), request.map(Body::new))
    });
    let mut routes = Routes::from(
        api::routes(&context)
            .into_axum_router()
            .route_service(fleet_proto::web::PATH, web),
    )
    .add_service(monitor::history::service(context.clone()))
    .add_service(membership(api::membership::Service::new(context.clone())))
    .add_service(monitor::service(context.clone()))
    .add_service(BlobsServer::new(fleet_blobs::server::Service::new(
        context.blobs.clone(),
    )))
    .add_service(crate::blobs::sources::service(context.clone()))
    .add_service(super::ssh::relay_service(context.clone()))
    .add_service(super::git::webhook::service(context.clone()))
    .add_service(crate::auth::rotation::service(context.clone()))
    .add_service(context.consensus.service());
    add_streams(&mut routes, &context);
    let incoming = context.node.trust.incoming(listener);
    let access_control = layer_fn(move |inner| AccessControl {
        context: context.clone(),
        inner,
    });
    Server::builder()
        .tcp_nodelay(true)
        // Longer than the intervals at which nodes report, so that those connections need no pings.
        .http2_keepalive_interval(Some(Duration::from_secs(6)))
        .http2_keepalive_timeout(Some(Duration::from_secs(4)))
        .max_concurrent_streams(1024)
        .layer(ErrorDetailsLayer)
        .layer(access_control)
        .add_routes(routes.add_service(health_service))
        .serve_with_incoming_shutdown(incoming, wait_until_stopped(stopped))
        .await
        .context("the API server failed")
}

fn add_streams(routes: &mut Routes, context: &Arc<Context>) {
    use sessions::{gateway, ingress, worker};
    streams::add(
        routes,
        "WorkerSessions/Session",
        MAX_WORKER_REPORT_BYTES,
        context,
        worker::session,
    );
    streams::add(
        routes,
        "GatewaySessions/Session",
        MAX_MESSAGE_BYTES,
        context,
        gateway::session,
    );
    streams::add(
        routes,
        "Tunnels/Open",
        MAX_REQUEST_BYTES,
        context,
        workers::service::open,
    );
    let ingresses = ingress::Sessions::new(context.clone());
    streams::add(
        routes,
        "IngressSessions/Session",
        MAX_MESSAGE_BYTES,
        &ingresses,
        ingress::Sessions::session,
    );
}

fn membership<M: Membership>(service: M) -> MembershipServer<M> {
    MembershipServer::new(service).max_decoding_message_size(MAX_ANONYMOUS_MESSAGE_BYTES)
}

fn health() -> (HealthReporter, HealthServer<impl Health>) {
    let (reporter, service) = tonic_health::server::health_reporter();
    let service = service.max_decoding_message_size(MAX_ANONYMOUS_MESSAGE_BYTES);
    (reporter, service)
}

async fn wait_until_stopped(mut stopped: watch::Receiver<bool>) {
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// Reports SERVING while this node knows a leader and has received its cluster's replicated state,
/// which it needs to authenticate callers.
async fn report_health(context: Arc<Context>, health: HealthReporter) {
    let mut leadership = context.consensus.leadership();
    let mut state = context.state.clone();
    loop {
        let has_state = context.is_own_cluster(&state.borrow_and_update());
        let ready = leadership.borrow_and_update().leader.is_some() && has_state;
        let status = if ready {
            tonic_health::ServingStatus::Serving
        } else {
            tonic_health::ServingStatus::NotServing
        };
        health.set_service_status("", status).await;
        let changed = tokio::select! {
            changed = leadership.changed() => changed,
            changed = state.changed(), if !has_state => changed,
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
        RenewExpiredRequest, RenewExpiredResponse, RenewRequest, RenewResponse, ShutdownRequest,
        ShutdownResponse, TrustRequest, TrustResponse,
    };
    use http_body_util::Full;
    use tonic::{Code, Request, Response, Status, body::Body};
    use tower::{Service, ServiceExt as _};

    use super::*;

    struct Unimplemented;

    #[tonic::async_trait]
    impl Membership for Unimplemented {
        async fn register(
            &self,
            _: Request<RegisterRequest>,
        ) -> Result<Response<RegisterResponse>, Status> {
            Err(Status::unimplemented("register"))
        }

        async fn leave(&self, _: Request<LeaveRequest>) -> Result<Response<LeaveResponse>, Status> {
            Err(Status::unimplemented("leave"))
        }

        async fn shutdown(
            &self,
            _: Request<ShutdownRequest>,
        ) -> Result<Response<ShutdownResponse>, Status> {
            Err(Status::unimplemented("shutdown"))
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

    /// Sends only the length prefix of a message, and returns the status code.
    async fn send_length_prefix<S>(service: S, path: &str, length: usize) -> Code
    where
        S: Service<http::Request<Full<Bytes>>, Response = http::Response<Body>, Error = Infallible>,
    {
        let mut message = vec![0_u8];
        message.extend(u32::try_from(length).unwrap().to_be_bytes());
        let request = http::Request::post(path).body(Full::<Bytes>::from(message));
        let response = service.oneshot(request.unwrap()).await.unwrap();
        let status = Status::from_header_map(response.headers());
        status.unwrap().code()
    }

    #[tokio::test]
    async fn oversized_anonymous_messages_are_rejected_before_they_are_read() {
        for (length, refused) in [
            (MAX_ANONYMOUS_MESSAGE_BYTES, false),
            (MAX_ANONYMOUS_MESSAGE_BYTES + 1, true),
        ] {
            let path = "/fleet.internal.Membership/Register";
            let register = send_length_prefix(membership(Unimplemented), path, length).await;
            let check =
                send_length_prefix(health().1, "/grpc.health.v1.Health/Check", length).await;
            assert_eq!(register == Code::OutOfRange, refused, "{register:?}");
            assert_eq!(check == Code::OutOfRange, refused, "{check:?}");
        }
    }
}
