//! A request on its way to a frontend, as every attempt at it sends it.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Method, Uri};

use crate::body::Progress;
use crate::protocol::forwarded_headers::{Forwarded, X_REQUEST_ID};

/// A request as frontends get it, without its body.
#[derive(Debug)]
pub(crate) struct UpstreamRequest<'a> {
    pub(crate) method: Method,
    /// A path with its query, or "*".
    pub(crate) path: &'a Uri,
    /// Those of its client that pass, as for HTTP/1.1 and without framing; whoever sends it makes of it what
    /// the frontend speaks. `Host` is said by `forwarded`.
    pub(crate) headers: HeaderMap,
    pub(crate) forwarded: Forwarded<'a>,
    /// The eye on the body; none when there is no body.
    pub(crate) progress: Option<Arc<Progress>>,
}

impl UpstreamRequest<'_> {
    /// By which id a frontend knows it.
    pub(crate) fn request_id(&self) -> Option<HeaderValue> {
        let generated = self.forwarded.request_id();
        generated.or_else(|| self.headers.get(&X_REQUEST_ID).cloned())
    }
}
