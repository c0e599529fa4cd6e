//! A request on its way to a frontend, as every attempt at it sends it.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Method, Uri};

use super::body::Progress;
use super::forwarded::{Forwarded, X_REQUEST_ID};

/// A request as frontends get it, without its body.
#[derive(Debug)]
pub(super) struct Outgoing<'a> {
    pub(super) method: Method,
    /// A path with its query, or "*".
    pub(super) path: &'a Uri,
    /// Those of its client that pass, as for HTTP/1.1 and without framing; whoever sends it makes of it what
    /// the frontend speaks. `Host` is said by `forwarded`.
    pub(super) headers: HeaderMap,
    pub(super) forwarded: Forwarded<'a>,
    /// The eye on the body; none when there is no body.
    pub(super) progress: Option<Arc<Progress>>,
}

impl Outgoing<'_> {
    /// By which id a frontend knows it.
    pub(super) fn request_id(&self) -> Option<HeaderValue> {
        let own = self.forwarded.request_id();
        own.or_else(|| self.headers.get(&X_REQUEST_ID).cloned())
    }
}
