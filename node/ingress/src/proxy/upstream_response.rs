//! Turns the response of an upstream into one for the client.

use http::header::CONTENT_LENGTH;
use http::response::Parts;
use http::{Response, StatusCode, Version};

use super::response_body::ResponseBody;
use super::upstream::Exchange;
use crate::protocol::forwarded_headers::Client;
use crate::protocol::headers;

/// A response head, and the exchange from which the body is read. The request counts as in flight
/// at the upstream until the body ends.
#[derive(Debug)]
pub(crate) struct UpstreamResponse {
    pub(crate) head: Parts,
    /// Boxed, because it is moved many times.
    pub(crate) exchange: Box<Exchange>,
}

impl UpstreamResponse {
    /// Removes what concerns only the connection to the upstream.
    pub(super) fn filter(&mut self) {
        let head = &mut self.head;
        headers::filter_for_client(&mut head.headers);
        if head.status == StatusCode::NO_CONTENT {
            // A 204 must not have a length (RFC 9110, 8.6), and some clients would wait for the
            // body.
            head.headers.remove(CONTENT_LENGTH);
        }
        head.version = Version::default();
    }

    /// Call [`Self::filter`] first.
    pub(super) fn relay(self, client: &Client) -> Response<ResponseBody> {
        let Self {
            mut head,
            mut exchange,
        } = self;
        if headers::is_event_stream(&head.headers) {
            exchange.mark_long_lived();
        }
        exchange
            .guard()
            .set_cookies(&mut head.headers, client.proto == "https");
        Response::from_parts(head, ResponseBody::streamed(exchange))
    }
}
