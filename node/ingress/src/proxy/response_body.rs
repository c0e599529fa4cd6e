//! Response bodies. They are streamed, so a slow client slows down its upstream.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;

use super::upstream::Exchange;
use super::upstream::error::UpstreamError;
use crate::observe::RequestRecord;
use crate::protocol::error_page::{self, Reason};

#[derive(Debug)]
pub(crate) enum ResponseBody {
    /// A complete body that the ingress has generated or stored.
    Page(Option<Bytes>),
    /// A stream from a control node, or one that is being compressed or stored.
    Relayed(UnsyncBoxBody<Bytes, UpstreamError>),
    /// An upstream's body. The request counts as in flight at the upstream until `exchange` is
    /// dropped.
    Streamed {
        /// Taken when the body is dropped.
        exchange: Option<Box<Exchange>>,
        ended: bool,
    },
}

impl ResponseBody {
    pub(crate) fn page(text: String) -> Self {
        Self::Page((!text.is_empty()).then(|| Bytes::from(text)))
    }

    pub(crate) fn streamed(exchange: Box<Exchange>) -> Self {
        Self::Streamed {
            exchange: Some(exchange),
            ended: false,
        }
    }
}

pub(crate) fn error_response(
    reason: Reason<'_>,
    request_headers: &HeaderMap,
) -> Response<ResponseBody> {
    error_page::page(reason, request_headers).map(ResponseBody::page)
}

pub(crate) fn text_response(
    status: StatusCode,
    content_type: &'static str,
    text: String,
) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::page(text));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = UpstreamError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        match self.get_mut() {
            Self::Relayed(body) => Pin::new(body).poll_frame(cx),
            Self::Page(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Streamed { exchange, ended } => {
                let Some(exchange) = exchange else {
                    return Poll::Ready(None);
                };
                let frame = ready!(exchange.poll_frame(cx));
                *ended = frame.is_none();
                Poll::Ready(frame)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Relayed(body) => body.is_end_stream(),
            Self::Page(bytes) => bytes.is_none(),
            Self::Streamed { exchange, .. } => exchange
                .as_ref()
                .is_none_or(|exchange| exchange.is_end_stream()),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Relayed(_) => SizeHint::default(),
            Self::Page(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Self::Streamed { exchange, .. } => exchange
                .as_ref()
                .map_or_else(|| SizeHint::with_exact(0), |exchange| exchange.size_hint()),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        let Self::Streamed { exchange, ended } = self else {
            return;
        };
        if let Some(exchange) = exchange.take()
            && (*ended || exchange.is_end_stream())
        {
            exchange.complete();
        }
    }
}

/// A response body that updates the request's record (its data for metrics and the access log), and
/// owns an RAII guard `T` that must live as long as the body.
#[derive(Debug)]
pub(crate) struct TrackedBody<T> {
    body: ResponseBody,
    record: RequestRecord,
    _guard: T,
}

impl<T> TrackedBody<T> {
    pub(crate) fn new(body: ResponseBody, record: RequestRecord, guard: T) -> Self {
        Self {
            body,
            record,
            _guard: guard,
        }
    }

    /// Ends the record as incomplete, because a chunk could not be sent to the client. Otherwise
    /// `drop` would count the response as complete if that was the last chunk.
    pub(crate) fn abandon(&mut self) {
        drop(self.record.take());
    }
}

impl<T> Drop for TrackedBody<T> {
    fn drop(&mut self) {
        // Check for completion here, because the body is not polled after its last byte if the
        // length is known. An HTTP/2 upstream may signal the end only in a later frame.
        let complete = self.body.is_end_stream() || self.body.size_hint().exact() == Some(0);
        if complete {
            self.record.completed();
        }
    }
}

impl<T: Unpin> Body for TrackedBody<T> {
    type Data = Bytes;
    type Error = UpstreamError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UpstreamError>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => this
                .record
                .add_sent(frame.data_ref().map_or(0, Bytes::len) as u64),
            Some(Err(_)) => this.record.upstream_aborted(),
            None => this.record.completed(),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
