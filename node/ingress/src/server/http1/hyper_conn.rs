//! Uses hyper to serve an HTTP/1.1 connection from the first request that the ingress's own parser
//! (`fast_path`) does not handle. hyper serves that request and all later ones.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;

use bytes::BytesMut;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{HttpService, service_fn};
use hyper_util::rt::TokioIo;
use tokio::sync::watch;

use crate::body::RequestBody;
use crate::lifecycle::Phase;
use crate::limit;
use crate::net::client_stream::ClientStream;
use crate::net::write_timeout::WriteTimeout;
use crate::protocol::interim::InterimQueue;
use crate::proxy::forward::set_connection_close;
use crate::proxy::response_body::TrackedBody;
use crate::server::connection_driver::drive;
use crate::server::context::{ActiveRequest, ConnectionContext};
use crate::server::validating_stream::ValidatingStream;

/// Serves a connection to its end. `first` contains the bytes that were already read.
pub(crate) async fn serve(
    stream: WriteTimeout<ClientStream>,
    first: BytesMut,
    context: &Arc<ConnectionContext>,
    phase: watch::Receiver<Phase>,
) -> io::Result<()> {
    let interim = Arc::new(InterimQueue::default());
    let io = TokioIo::new(ValidatingStream::http1(stream, first, Arc::clone(&interim)));
    let mut builder = http1::Builder::new();
    // hyper's timeout cannot distinguish a slow request head from an idle connection, so the
    // ingress applies its own.
    builder
        .header_read_timeout(None)
        .max_buf_size(limit::MAX_HEAD_BYTES);
    let connection = builder.serve_connection(io, service(context, interim));
    let connection = std::pin::pin!(connection.with_upgrades());
    let serve_to_end = drive(
        connection,
        |connection| connection.graceful_shutdown(),
        Phase::ClosingIdle,
        &context.activity,
        phase,
    );
    serve_to_end
        .await
        .unwrap_or(Ok(()))
        .map_err(io::Error::other)
}

fn service(
    context: &Arc<ConnectionContext>,
    interim: Arc<InterimQueue>,
) -> impl HttpService<
    Incoming,
    ResBody = TrackedBody<ActiveRequest>,
    Error = Infallible,
    Future: Send + 'static,
> + use<> {
    let context = Arc::clone(context);
    service_fn(move |request: Request<Incoming>| {
        let (context, interim) = (Arc::clone(&context), Arc::clone(&interim));
        // Boxed, because hyper keeps the memory of this future for the life of the connection, and
        // most connections are idle.
        Box::pin(async move {
            let mut request = request.map(RequestBody::new);
            let upload = request.body().progress();
            let mut response = context.handle(&mut request, &interim).await;
            // Wait until the interim (1xx) responses are sent. hyper cannot send them, so
            // `ValidatingStream` does at the next flush, and then wakes this task.
            poll_fn(|_| match interim.is_empty() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            })
            .await;
            // hyper closes the connection after a response to an incomplete request, but does not
            // add `Connection: close`.
            if upload.is_some_and(|upload| !upload.is_done()) {
                set_connection_close(&mut response);
            }
            Ok(response)
        })
    })
}
