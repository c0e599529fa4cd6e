//! Serves the streams that every node keeps open.
//!
//! A generated server keeps the buffer of the largest message that it has sent until the stream ends, which
//! would be a copy of a table for each node. Here each message has its own buffer.

use std::convert::Infallible;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use tonic::{
    Request, Status, Streaming, body::Body, codec::Codec as _, metadata::GRPC_CONTENT_TYPE,
    service::Routes,
};
use tonic_prost::ProstCodec;

use crate::api::input::{frame, trailers};

/// Adds a method of `fleet.internal` with a stream in each direction. `limit` is the size of a received message.
pub(super) fn add<C, In, Out, F, S>(
    routes: &mut Routes,
    method: &str,
    limit: usize,
    shared: &C,
    open: fn(C, Request<Streaming<In>>) -> F,
) where
    C: Clone + Send + Sync + 'static,
    In: Message + Default + 'static,
    Out: Message + 'static,
    F: Future<Output = Result<S, Status>> + Send + 'static,
    S: Stream<Item = Result<Out, Status>> + Send + 'static,
{
    let shared = shared.clone();
    let service = tower::service_fn(move |request: http::Request<_>| {
        let decoder = ProstCodec::<Out, In>::default().decoder();
        let call = Request::from_http(request)
            .map(|body| Streaming::new_request(decoder, Body::new(body), None, Some(limit)));
        let opened = open(shared.clone(), call);
        async { Ok::<_, Infallible>(opened.await.map_or_else(Status::into_http, respond)) }
    });
    let router = routes.axum_router_mut();
    *router = std::mem::take(router).route_service(&format!("/fleet.internal.{method}"), service);
}

fn respond<M: Message + 'static>(
    messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
) -> http::Response<Body> {
    // hyper ends the response at the first trailers.
    let frames = messages
        .chain(stream::iter([Err(Status::ok(""))]))
        .map(|next| match next {
            Ok(message) => Ok(Frame::data(Bytes::from(frame(&message)))),
            Err(status) => trailers(status),
        });
    let mut response = http::Response::new(Body::new(StreamBody::new(frames)));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}
