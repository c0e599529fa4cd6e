//! Serves HTTP/1.1 client connections on the fast path: without hyper, for the common requests that
//! `fast_path` can parse.
//!
//! One task handles a request from its first byte to the end of the response, including all I/O
//! with the upstream. An idle connection holds no buffer.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;

use bytes::BytesMut;
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING};
use http::{Method, Request, StatusCode};
use http_body::Body as _;

use super::fast_path;
use crate::body::RequestBody;
use crate::net::client_stream::ClientStream;
use crate::net::shared_conn::{Handover, ResponseWriter, SharedConn};
use crate::net::write_timeout::WriteTimeout;
use crate::protocol::date;
use crate::protocol::headers::parse_length;
use crate::protocol::http1::head::{Length, connection_has, write_field, write_status};
use crate::protocol::http1::message_writer::{MAX_COPIED, MessageWriter, WriteError};
use crate::protocol::interim::{InterimQueue, InterimWriter};
use crate::proxy::response_body::TrackedBody;
use crate::proxy::upstream::error::UpstreamError;
use crate::server::context::{ActiveRequest, ConnectionContext, TrackedResponse};

/// Serves requests until the connection ends, or returns the connection when a request needs hyper.
/// `first` has the bytes that were already read from it.
pub(crate) async fn serve(
    stream: WriteTimeout<ClientStream>,
    first: BytesMut,
    context: &ConnectionContext,
) -> io::Result<Option<Handover>> {
    let conn = SharedConn::new(stream, first);
    loop {
        // Boxed, so that an idle connection does not keep the memory of its last request.
        match Box::pin(exchange(&conn, context)).await? {
            Next::KeepAlive => {}
            Next::Closed => return Ok(None),
            Next::Fallback => return Ok(conn.state().take_stream()),
        }
        if !poll_fn(|cx| {
            conn.state()
                .poll_next_request(context.activity.is_closing(), cx)
        })
        .await?
        {
            if context.activity.is_closing() {
                Box::pin(conn.close()).await;
            }
            return Ok(None);
        }
    }
}

/// What happens to the connection after an exchange.
enum Next {
    KeepAlive,
    Closed,
    /// The request needs hyper, and nothing of it was consumed.
    Fallback,
}

/// Handles the request that starts in the read buffer.
async fn exchange(conn: &Arc<SharedConn>, context: &ConnectionContext) -> io::Result<Next> {
    let Some((mut request, close)) = read_request(conn) else {
        return Ok(Next::Fallback);
    };
    let (method, bodiless) = (request.method().clone(), request.body().is_end_stream());
    let (mut message, close) = {
        let (interim, mut writer) = (InterimQueue::default(), InterimWriter::default());
        let mut response_future = std::pin::pin!(context.handle(&mut request, &interim));
        let response = poll_fn(|cx| {
            let response = response_future.as_mut().poll(cx);
            writer.load(&interim);
            if response.is_pending() && writer.poll(&mut ResponseWriter(conn), cx)?.is_ready() {
                return conn.state().poll_disconnected(cx).map(Err);
            }
            response.map(Ok)
        });
        let response = response.await?;
        poll_fn(|cx| writer.poll(&mut ResponseWriter(conn), cx)).await?;
        // After a response to an incomplete request, the connection is closed.
        start_response(
            response,
            &method,
            close || !(bodiless || conn.state().body_received()),
        )
    };
    let send_result = poll_fn(|cx| match message.poll(&mut ResponseWriter(conn), cx) {
        Poll::Ready(send_result) => Poll::Ready(send_result.map_err(into_io_error)),
        Poll::Pending => conn.state().poll_disconnected(cx).map(Err),
    });
    send_result.await?;
    if close || !(bodiless || conn.state().skip_body()) {
        Box::pin(conn.lingering_close()).await;
        return Ok(Next::Closed);
    }
    Ok(Next::KeepAlive)
}

/// Parses a request on the fast path. Also returns whether the client sent `Connection: close`.
fn read_request(conn: &Arc<SharedConn>) -> Option<(Request<RequestBody>, bool)> {
    let mut state = conn.state();
    let parsed = fast_path::parse(&mut state.unread)?;
    let body = state.start_request(conn, parsed.length);
    let body = body.map_or(RequestBody::Absent, RequestBody::http1);
    Some((parsed.head.map(|()| body), parsed.close))
}

/// Prepares a response for writing. Also returns whether the connection closes after it, either
/// because `close` is set or because the response has `Connection: close`.
fn start_response(
    response: TrackedResponse,
    method: &Method,
    close: bool,
) -> (MessageWriter<TrackedBody<ActiveRequest>>, bool) {
    let (head, body) = response.into_parts();
    let has_connection_header = head.headers.contains_key(CONNECTION);
    let closes = close || (has_connection_header && connection_has(&head.headers, "close"));
    let declared_length = head.headers.get(CONTENT_LENGTH).and_then(parse_length);
    let length = declared_length.or_else(|| body.size_hint().exact());
    let length = length.map_or(Length::Chunked, Length::Bytes);
    let no_body = [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&head.status);
    let body_length = match no_body || method == Method::HEAD {
        true => Length::Bytes(0),
        false => length,
    };
    let write = |into: &mut BytesMut| {
        // A small body is written together with the head.
        let inline_body_len = match body_length {
            Length::Bytes(length) if length <= MAX_COPIED as u64 => length as usize,
            _ => 0,
        };
        into.reserve(64 * (head.headers.len() + 3) + inline_body_len);
        write_status(into, &head);
        let mut has_date = false;
        for (name, value) in &head.headers {
            write_field(into, name, value.as_bytes());
            has_date |= name == DATE;
        }
        match length {
            _ if no_body || declared_length.is_some() => {}
            // The empty body of a HEAD response does not show the length that a GET would have.
            Length::Bytes(0) if method == Method::HEAD => {}
            Length::Bytes(length) => {
                write_field(into, &CONTENT_LENGTH, length.to_string().as_bytes());
            }
            _ => write_field(into, &TRANSFER_ENCODING, b"chunked"),
        }
        if close && !has_connection_header {
            write_field(into, &CONNECTION, b"close");
        }
        // A proxy must add a missing `Date` (RFC 9110, 6.6.1).
        if !has_date {
            date::now(|now| write_field(into, &DATE, now));
        }
        into.extend_from_slice(b"\r\n");
    };
    let mut message = MessageWriter::idle();
    // Trailers are only sent after `TE: trailers`, and such requests do not take the fast path.
    message.start(body, body_length, Vec::new(), write);
    (message, closes)
}

fn into_io_error(error: WriteError<UpstreamError>) -> io::Error {
    match error {
        WriteError::Io(error) => error,
        WriteError::Body(error) => io::Error::other(error),
        WriteError::Length => {
            io::Error::other("the response body does not match its declared length")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every idle connection keeps this future in memory, and there can be thousands of them.
    #[test]
    fn the_connection_future_is_small() {
        fn size<T>(
            _: impl FnOnce(WriteTimeout<ClientStream>, BytesMut, &'static ConnectionContext) -> T,
        ) -> usize {
            size_of::<T>()
        }
        let size = size(serve);
        assert!(size <= 4 << 10, "{size} bytes");
    }
}
