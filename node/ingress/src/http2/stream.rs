//! One stream of a client: its request, and the response within the client's window.

use std::error::Error;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_LENGTH, DATE, EXPECT, TE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body::{Body as _, Frame, SizeHint};

use super::Traffic;
use crate::body::{Held, RequestBody};
use crate::caller::{Answered, Caller, Counted};
use crate::headers::number;
use crate::http1::{Broken, date};
use crate::interim::Interim;
use crate::patient::Deadline;

/// Smaller DATA frames do not make the window grow: h2 closes a connection on which too many of them wait.
const LARGE_FRAME: usize = 1 << 10;

/// The body of a request.
#[derive(Debug)]
pub(crate) struct StreamBody {
    stream: RecvStream,
    /// According to `content-length`, which h2 enforces.
    left: Option<u64>,
    traffic: Arc<Traffic>,
}

pub(super) async fn serve(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    caller: Arc<Caller>,
    traffic: Arc<Traffic>,
) {
    // Lets the connection read on, so that a stream that is reset at once reaches no upstream.
    tokio::task::yield_now().await;
    if poll_fn(|cx| Poll::Ready(respond.poll_reset(cx).is_ready())).await {
        return;
    }
    let head_only = request.method() == Method::HEAD;
    let left = request.headers().get(CONTENT_LENGTH).and_then(number);
    let mut request = request.map(|stream| match stream.is_end_stream() {
        true => RequestBody::Absent,
        false => RequestBody::http2(StreamBody {
            stream,
            left,
            traffic: Arc::clone(&traffic),
        }),
    });
    let Some(answer) = answer(&caller, &mut request, &mut respond).await else {
        return;
    };
    traffic.responses.fetch_add(1, Ordering::Relaxed);
    let sent = match send_head(answer, head_only, &mut respond) {
        Ok(Some((body, stream))) => {
            send_body(body, stream, &traffic, caller.proxy.times.take).await
        }
        other => other.map(drop),
    };
    if let Err(error) = sent {
        tracing::debug!(%error, "a response was not sent to its end");
        respond.send_reset(error.reason().unwrap_or(Reason::INTERNAL_ERROR));
    }
}

/// Waits for the response and sends the interim ones. `None` if the client cancels.
async fn answer(
    caller: &Caller,
    request: &mut Request<RequestBody>,
    respond: &mut SendResponse<Bytes>,
) -> Option<Answered> {
    let is_continue = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"100-continue");
    let mut expects = request.headers().get(EXPECT).is_some_and(is_continue);
    let interim = Interim::default();
    let mut answering = pin!(caller.answer(request, &interim));
    poll_fn(|cx| {
        let answer = answering.as_mut().poll(cx);
        // A request that is refused for its head is answered in the first poll.
        if answer.is_pending() && std::mem::take(&mut expects) {
            let mut proceed = Response::new(());
            *proceed.status_mut() = StatusCode::CONTINUE;
            drop(respond.send_informational(proceed));
        }
        for head in interim.take() {
            // If the stream is broken, sending the final response reports it.
            drop(respond.send_informational(Response::from_parts(head, ())));
        }
        match answer {
            Poll::Ready(answer) => Poll::Ready(Some(answer)),
            Poll::Pending => respond.poll_reset(cx).map(|_| None),
        }
    })
    .await
}

type Rest = (Held<Counted>, SendStream<Bytes>);

/// Returns what is left to send, if anything.
fn send_head(
    answer: Answered,
    head_only: bool,
    respond: &mut SendResponse<Bytes>,
) -> Result<Option<Rest>, h2::Error> {
    let (mut head, body) = answer.into_parts();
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
    mut body: Held<Counted>,
    mut stream: SendStream<Bytes>,
    traffic: &Traffic,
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
        traffic.pieces.fetch_add(1, Ordering::Relaxed);
        let last = body.is_end_stream();
        // h2 would queue more than the window allows, and nothing would time a client that never opens it.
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
                Poll::Pending if !deadline.passed(timeout, cx) => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => {
                    return Poll::Ready(Err(Reason::CANCEL.into()));
                }
            }
        }
    })
    .await
}

/// The upstream's own reason if it reset its stream, because gRPC clients derive a status from it.
fn reset_reason(error: &Broken) -> Reason {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    let reason = causes.find_map(|cause| cause.downcast_ref::<h2::Error>()?.reason());
    reason.unwrap_or(Reason::INTERNAL_ERROR)
}

impl StreamBody {
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let Some(data) = ready!(self.stream.poll_data(cx)?) else {
            let trailers = ready!(self.stream.poll_trailers(cx))?;
            return Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))));
        };
        let length = data.len() as u64;
        self.left = self.left.map(|left| left.saturating_sub(length));
        self.traffic.received.fetch_add(1, Ordering::Relaxed);
        if data.len() >= LARGE_FRAME {
            self.traffic.uploaded.fetch_add(length, Ordering::Relaxed);
        }
        self.stream.flow_control().release_capacity(data.len())?;
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.left.map(SizeHint::with_exact).unwrap_or_default()
    }
}
