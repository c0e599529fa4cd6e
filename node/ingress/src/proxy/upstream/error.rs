//! Errors of upstream connections.

use std::io;

use rustix::io::Errno;

use crate::body::{BodyError, RequestBody};
use crate::protocol::http1::head::MalformedResponse;

/// No connection came about.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("connecting to a frontend")]
    Io(#[from] io::Error),
    #[error("beginning HTTP with a frontend")]
    Http(#[from] hyper::Error),
    #[error("a frontend did not take the connection in time")]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error("another request found a moment ago that a frontend takes no connection")]
    RecentFailure,
}

impl ConnectError {
    /// Whether it is this process that is short of something, for which no frontend can be blamed.
    pub(crate) fn is_local(&self) -> bool {
        let Self::Io(error) = self else { return false };
        let exhausted = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM];
        exhausted
            .iter()
            .any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
    }
}

/// No response came.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The connection had ended before; nothing of the request was sent.
    NotSent(RequestBody),
    /// An HTTP/2 upstream reported that it has not processed the request.
    Refused(RequestBody),
    /// Something of the request may have been sent.
    Failed(UpstreamError),
    /// Nothing came in time.
    TimedOut,
    /// The client did not send the rest of its request in time.
    ClientTimedOut,
}

/// Why there is no response, or not all of it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UpstreamError {
    #[error("the connection failed")]
    Io(#[from] io::Error),
    #[error("the connection ended before the response did")]
    Ended,
    #[error("the response is not HTTP: {0}")]
    Malformed(#[from] MalformedResponse),
    #[error("the request's body broke off")]
    Client(#[source] BodyError),
    /// Of the engine that speaks HTTP/2.
    #[error("the stream failed")]
    Http2(#[source] hyper::Error),
}
