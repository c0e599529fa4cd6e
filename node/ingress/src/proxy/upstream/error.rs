//! Errors of upstream connections.

use std::io;

use rustix::io::Errno;

use crate::body::{BodyError, RequestBody};
use crate::protocol::http1::head::MalformedResponse;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("failed to connect to an upstream")]
    Io(#[from] io::Error),
    #[error("the HTTP/2 handshake with an upstream failed")]
    Http(#[from] hyper::Error),
    #[error("timed out connecting to an upstream")]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error("a concurrent attempt to connect to the upstream failed")]
    RecentFailure,
}

impl ConnectError {
    /// Returns whether this process has run out of a resource, which is not the upstream's fault.
    pub(crate) fn is_local(&self) -> bool {
        let Self::Io(error) = self else { return false };
        let exhausted = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM];
        exhausted
            .iter()
            .any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
    }
}

/// Why no response head arrived.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The connection was already closed, and nothing was sent.
    NotSent(RequestBody),
    /// An HTTP/2 upstream reported that it has not processed the request.
    Refused(RequestBody),
    /// Part of the request may have been sent.
    Failed(UpstreamError),
    /// The upstream did not respond in time.
    TimedOut,
    /// The client did not send the rest of its request in time.
    ClientTimedOut,
}

/// Why a response is missing or incomplete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UpstreamError {
    #[error("the connection failed")]
    Io(#[from] io::Error),
    #[error("the connection closed before the response was complete")]
    Ended,
    #[error("the response is not valid HTTP: {0}")]
    Malformed(#[from] MalformedResponse),
    #[error("failed to read the request body")]
    Client(#[source] BodyError),
    #[error("the HTTP/2 stream failed")]
    Http2(#[source] hyper::Error),
}
