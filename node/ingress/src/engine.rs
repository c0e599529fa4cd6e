//! HTTP/1.1 connections whose requests are not usual, served by hyper.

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

use super::body::{Held, RequestBody};
use super::caller::{Caller, Counted};
use super::driven::Driven;
use super::guarded::Guarded;
use super::interim::Interim;
use super::lifecycle::Phase;
use super::limits;
use super::patient::Patient;
use super::proxy::close;
use super::stream::Stream;

/// Serves a connection of HTTP/1.1 that went on with `first`, to its end.
pub(super) async fn http1(
    stream: Patient<Stream>,
    first: BytesMut,
    caller: &Arc<Caller>,
    phase: watch::Receiver<Phase>,
) -> io::Result<()> {
    let interim = Arc::new(Interim::default());
    let io = TokioIo::new(Guarded::http1(stream, first, Arc::clone(&interim)));
    let mut builder = http1::Builder::new();
    // Idle and slow clients are timed by us: a slow head is not the same as a silent connection.
    builder
        .header_read_timeout(None)
        .max_buf_size(limits::HEAD_BYTES);
    let connection = builder.serve_connection(io, service(caller, interim));
    let connection = std::pin::pin!(connection.with_upgrades());
    let driven = Driven::new(connection, |c| c.graceful_shutdown());
    let ended = driven.drive(Phase::Leaving, &caller.activity, phase);
    ended.await.unwrap_or(Ok(())).map_err(io::Error::other)
}

fn service(
    caller: &Arc<Caller>,
    interim: Arc<Interim>,
) -> impl HttpService<Incoming, ResBody = Held<Counted>, Error = Infallible, Future: Send + 'static>
+ use<> {
    let caller = Arc::clone(caller);
    service_fn(move |request: Request<Incoming>| {
        let (caller, interim) = (Arc::clone(&caller), Arc::clone(&interim));
        // Boxed: the engine keeps the room of a request for as long as a connection lives, and
        // most connections are idle.
        Box::pin(async move {
            let mut request = request.map(RequestBody::new);
            let upload = request.body().progress();
            let mut answer = caller.answer(&mut request, &interim).await;
            // hyper cannot send interim responses. `Guarded` takes them at the next flush and wakes this task.
            poll_fn(|_| match interim.is_empty() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            })
            .await;
            // The engine closes the connection behind an answer that comes before its request has ended, and
            // leaves it to us to say so.
            if upload.is_some_and(|upload| !upload.is_done()) {
                close(&mut answer);
            }
            Ok(answer)
        })
    })
}
