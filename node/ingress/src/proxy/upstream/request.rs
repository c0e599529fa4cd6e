//! The request head that each attempt sends to an upstream.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Method, Uri};

use crate::body::Progress;
use crate::protocol::forwarded_headers::{ForwardedHeaders, X_REQUEST_ID};

#[derive(Clone, Debug)]
pub(crate) struct UpstreamRequest<'a> {
    pub(crate) method: Method,
    /// A path with its query, or "*".
    pub(crate) path: &'a Uri,
    /// The client's filtered headers in HTTP/1.1 form. The connection adds the framing and adapts
    /// them to its protocol. `Host` comes from `forwarded`.
    pub(crate) headers: HeaderMap,
    pub(crate) forwarded: ForwardedHeaders<'a>,
    /// How much of the request body has been read, and when. `None` if there is no body.
    pub(crate) progress: Option<Arc<Progress>>,
}

impl UpstreamRequest<'_> {
    /// Returns the request id that the upstream gets.
    pub(crate) fn request_id(&self) -> Option<HeaderValue> {
        let generated = self.forwarded.request_id();
        generated.or_else(|| self.headers.get(&X_REQUEST_ID).cloned())
    }
}
