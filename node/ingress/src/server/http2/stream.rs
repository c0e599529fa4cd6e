//! Serves one HTTP/2 stream of a client, and applies flow control to the response.

use std::error::Error;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_LENGTH, DATE, EXPECT, TE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body::{Body as _, Frame};

use crate::body::RequestBody;
use crate::body::http2_reader::{Http2BodyReader, Http2Counters};
use crate::net::write_timeout::Deadline;
use crate::protocol::date;
use crate::protocol::headers::parse_length;
use crate::protocol::interim::InterimQueue;
use crate::proxy::response_body::TrackedBody;
use crate::proxy::upstream::error::UpstreamError;
use crate::server::context::{ActiveRequest, ConnectionContext, TrackedResponse};

pub(super) async fn serve(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    context: Arc<ConnectionContext>,
    counters: Arc<Http2Counters>,
) {
    // Lets the connection read further frames first, so that a stream that is reset immediately
    // reaches no upstream.
    tokio::task::yield_now().await;
    if poll_fn(|cx| Poll::Ready(respond.poll_reset(cx).is_ready())).await {
        return;
    }
    let head_only = request.method() == Method::HEAD;
    let remaining = request.headers().get(CONTENT_LENGTH).and_then(parse_length);
    let mut request = request.map(|stream| match stream.is_end_stream() {
        true => RequestBody::Absent,
        false => RequestBody::http2(Http2BodyReader::new(
            stream,
            remaining,
            Arc::clone(&counters),
        )),
    });
    let Some(response) = wait_for_response(&context, &mut request, &mut respond).await else {
        return;
    };
    counters.responses.fetch_add(1, Ordering::Relaxed);
    let result = match send_head(response, head_only, &mut respond) {
        Ok(Some((body, stream))) => {
            send_body(body, stream, &counters, context.proxy.timeouts.send).await
        }
        other => other.map(drop),
    };
    if let Err(error) = result {
        tracing::debug!(%error, "failed to send a complete response");
        respond.send_reset(error.reason().unwrap_or(Reason::INTERNAL_ERROR));
    }
}

/// Waits for the response, and sends interim responses meanwhile. Returns `None` if the client
/// cancels.
async fn wait_for_response(
    context: &ConnectionContext,
    request: &mut Request<RequestBody>,
    respond: &mut SendResponse<Bytes>,
) -> Option<TrackedResponse> {
    let is_continue = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"100-continue");
    let mut expects_continue = request.headers().get(EXPECT).is_some_and(is_continue);
    let interim = InterimQueue::default();
    let mut response_future = pin!(context.handle(request, &interim));
    poll_fn(|cx| {
        let response = response_future.as_mut().poll(cx);
        // Send `100 Continue` only if the response is pending. A request that is rejected because
        // of its head gets its response in the first poll.
        if response.is_pending() && std::mem::take(&mut expects_continue) {
            let mut continue_response = Response::new(());
            *continue_response.status_mut() = StatusCode::CONTINUE;
            drop(respond.send_informational(continue_response));
        }
        for head in interim.take() {
            // If the stream is broken, sending the final response reports it.
            drop(respond.send_informational(Response::from_parts(head, ())));
        }
        match response {
            Poll::Ready(response) => Poll::Ready(Some(response)),
            Poll::Pending => respond.poll_reset(cx).map(|_| None),
        }
    })
    .await
}

type PendingBody = (TrackedBody<ActiveRequest>, SendStream<Bytes>);

/// Sends the response head. Returns the body and its stream if there is more to send.
fn send_head(
    response: TrackedResponse,
    head_only: bool,
    respond: &mut SendResponse<Bytes>,
) -> Result<Option<PendingBody>, h2::Error> {
    let (mut head, body) = response.into_parts();
    head.headers.remove(TE);
    if !head.headers.contains_key(DATE) {
        date::now(|now| {
            if let Ok(now) = HeaderValue::from_bytes(now) {
                head.headers.insert(DATE, now);
            }
        });
    }
    let empty = body.is_end_stream();
    if let Some(length) = body.size_hint().exact().filter(|_| !empty) {
        let entry = head.headers.entry(CONTENT_LENGTH);
        entry.or_insert_with(|| length.into());
    }
    let last = empty || head_only;
    let stream = respond.send_response(Response::from_parts(head, ()), last)?;
    Ok((!last).then_some((body, stream)))
}

async fn send_body(
    mut body: TrackedBody<ActiveRequest>,
    mut stream: SendStream<Bytes>,
    counters: &Http2Counters,
    timeout: Duration,
) -> Result<(), h2::Error> {
    loop {
        let frame = poll_fn(|cx| match Pin::new(&mut body).poll_frame(cx) {
            Poll::Ready(frame) => {
                Poll::Ready(frame.transpose().map_err(|e| reset_reason(&e).into()))
            }
            Poll::Pending => Poll::Ready(Err(h2::Error::from(ready!(stream.poll_reset(cx))?))),
        });
        let mut data = match frame.await?.map(Frame::into_data) {
            Some(Ok(data)) => data,
            Some(Err(frame)) => {
                return stream.send_trailers(frame.into_trailers().unwrap_or_default());
            }
            None => return stream.send_data(Bytes::new(), true),
        };
        counters.body_chunks_sent.fetch_add(1, Ordering::Relaxed);
        let last = body.is_end_stream();
        // Send only what the flow-control window allows. h2 would queue more, and then no timeout
        // would apply to a client that never opens its window.
        loop {
            let capacity = capacity(&mut stream, data.len(), timeout).await;
            let part = data.split_to(capacity.inspect_err(|_| body.abandon())?);
            stream.send_data(part, last && data.is_empty())?;
            if data.is_empty() {
                break;
            }
        }
        if last {
            return Ok(());
        }
    }
}

/// Waits until some of `wanted` bytes can be sent, and returns how many.
async fn capacity(
    stream: &mut SendStream<Bytes>,
    wanted: usize,
    timeout: Duration,
) -> Result<usize, h2::Error> {
    stream.reserve_capacity(wanted);
    let mut deadline = Deadline::default();
    poll_fn(|cx| {
        loop {
            let capacity = stream.capacity();
            if capacity > 0 || wanted == 0 {
                return Poll::Ready(Ok(capacity.min(wanted)));
            }
            match stream.poll_capacity(cx)? {
                Poll::Ready(Some(_)) => {}
                Poll::Pending if !deadline.poll_expired(timeout, cx) => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => {
                    return Poll::Ready(Err(Reason::CANCEL.into()));
                }
            }
        }
    })
    .await
}

/// Passes on the error code of an upstream's RST_STREAM: gRPC clients derive a status from it.
fn reset_reason(error: &UpstreamError) -> Reason {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    let reason = causes.find_map(|cause| cause.downcast_ref::<h2::Error>()?.reason());
    reason.unwrap_or(Reason::INTERNAL_ERROR)
}
