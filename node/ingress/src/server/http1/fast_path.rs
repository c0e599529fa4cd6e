//! Parses the most common requests without hyper.
//!
//! A request takes the fast path if all of these hold:
//! - Its complete head is in the read buffer.
//! - It is HTTP/1.1, its target is a path, and its method is not CONNECT or TRACE.
//! - It has either no body or a body with a `Content-Length`.
//! - It has no `Upgrade`, `Expect` or `TE` header.
//!
//! `request_framing` validates the head first, as it does for requests that hyper parses, so both
//! paths agree on where a request ends. Any other request is left in the buffer for hyper.

use std::mem::MaybeUninit;

use bytes::{Bytes, BytesMut};
use http::{Method, Request, Uri};
use httparse::Status;

use crate::limit::MAX_HEADERS;
use crate::protocol::http1::head::{build_header_map, connection_has};
use crate::protocol::http1::request_framing;

/// The headers that affect how the connection is handled.
const CONNECTION_HEADERS: [&str; 4] = ["connection", "upgrade", "expect", "te"];

/// A request head on the fast path.
#[derive(Debug)]
pub(super) struct SimpleRequest {
    pub(super) head: Request<()>,
    /// The length of the body in bytes.
    pub(super) length: u64,
    /// The client sent `Connection: close`.
    pub(super) close: bool,
}

/// Removes a request head from `bytes`. Returns `None`, and removes nothing, if the request cannot
/// take the fast path.
pub(super) fn parse(bytes: &mut BytesMut) -> Option<SimpleRequest> {
    let (end, length) = request_framing::complete_head(bytes)?;
    let head_bytes = bytes.split_to(end).freeze();
    let Some((head, close)) = parse_head(&head_bytes) else {
        let mut restored = BytesMut::from(head_bytes);
        restored.unsplit(std::mem::take(bytes));
        *bytes = restored;
        return None;
    };
    Some(SimpleRequest {
        head,
        length,
        close,
    })
}

/// Returns the head, and whether the client sent `Connection: close`.
fn parse_head(bytes: &Bytes) -> Option<(Request<()>, bool)> {
    let mut buffer = [const { MaybeUninit::uninit() }; MAX_HEADERS];
    let mut parsed = httparse::Request::new(&mut []);
    let status = parsed.parse_with_uninit_headers(bytes, &mut buffer).ok()?;
    let (Status::Complete(_), Some(1)) = (status, parsed.version) else {
        return None;
    };
    let target = parsed.path.filter(|path| path.starts_with('/'))?;
    let mut request = Request::new(());
    *request.method_mut() = Method::from_bytes(parsed.method?.as_bytes()).ok()?;
    *request.uri_mut() = Uri::from_maybe_shared(bytes.slice_ref(target.as_bytes())).ok()?;
    let (headers, [has_connection, has_upgrade, has_expect, has_te]) =
        build_header_map(bytes, parsed.headers, &CONNECTION_HEADERS).ok()?;
    let close = has_connection && connection_has(&headers, "close");
    *request.headers_mut() = headers;
    let methods = [Method::CONNECT, Method::TRACE];
    let simple = !(has_upgrade || has_expect || has_te || methods.contains(request.method()));
    simple.then_some((request, close))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<(SimpleRequest, usize)> {
        let mut bytes = BytesMut::from(text);
        let read = parse(&mut bytes);
        if read.is_none() {
            assert_eq!(bytes, text, "input was consumed");
        }
        read.map(|simple| (simple, bytes.len()))
    }

    #[test]
    fn simple_requests_are_parsed() {
        let (simple, rest) = read("GET /a?b HTTP/1.1\r\nHost: x\r\nX: y\r\n\r\nGET").unwrap();
        assert_eq!((simple.length, simple.close, rest), (0, false, 3));
        assert_eq!(simple.head.method(), Method::GET);
        assert_eq!(simple.head.uri(), "/a?b");
        assert_eq!(simple.head.headers()["x"], "y");
        let (simple, rest) =
            read("POST / HTTP/1.1\r\nHost: x\r\nConnection: Close\r\nContent-Length: 5\r\n\r\nhel")
                .unwrap();
        assert_eq!((simple.length, simple.close, rest), (5, true, 3));
    }

    #[test]
    fn other_requests_are_left_for_hyper() {
        for text in [
            "",
            "GET / HTTP/1.1\r\nHost: x\r\n",
            "GET / HTTP/1.0\r\nHost: x\r\n\r\n",
            "GET http://x/ HTTP/1.1\r\nHost: x\r\n\r\n",
            "OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n",
            "CONNECT x:80 HTTP/1.1\r\nHost: x\r\n\r\n",
            "TRACE / HTTP/1.1\r\nHost: x\r\n\r\n",
            "GET / HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
            "GET / HTTP/1.1\r\nHost: x\r\nTE: trailers\r\n\r\n",
            "POST / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n",
            "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n",
            // Rejected by the framing validator.
            "GET / HTTP/1.1\r\n\r\n",
            "GET / HTTP/1.1\nHost: x\n\n",
            "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nContent-Length: 5\r\n\r\n",
        ] {
            assert!(read(text).is_none(), "{text:?}");
        }
    }
}
