//! Classifies the failure of an attempt.

use std::io;

use super::policy::Failure;
use crate::body::{Progress, RequestBody};
use crate::proxy::upstream::error::UpstreamError;

pub(super) struct FailedAttempt {
    pub(super) failure: Failure,
    /// The request body, unless part of it has been consumed.
    pub(super) body: Option<RequestBody>,
    /// Only this connection is unusable: it had been idle, or it refused an HTTP/2 stream. The
    /// failure does not count against the upstream, which may be tried again.
    pub(super) is_stale_connection: bool,
}

/// Returns the kind of failure, and whether the client caused it.
fn classify(error: &UpstreamError) -> (Failure, bool) {
    let timed_out = |error: &io::Error| error.kind() == io::ErrorKind::TimedOut;
    match error {
        UpstreamError::Client(_) => (Failure::Malformed, true),
        UpstreamError::Malformed(_) => (Failure::Malformed, false),
        // The kernel closed the connection because the peer acknowledged nothing.
        UpstreamError::Io(error) if timed_out(error) => (Failure::Unreachable, false),
        UpstreamError::Io(_) | UpstreamError::Ended => (Failure::ClosedEarly, false),
        UpstreamError::Http2(error) if error.is_user() => (Failure::Malformed, true),
        UpstreamError::Http2(error) if error.is_parse() => (Failure::Malformed, false),
        UpstreamError::Http2(error) => {
            let cause = std::error::Error::source(error);
            let cause = cause.and_then(|cause| cause.downcast_ref::<io::Error>());
            match cause.is_some_and(timed_out) {
                true => (Failure::Unreachable, false),
                false => (Failure::ClosedEarly, false),
            }
        }
    }
}

impl FailedAttempt {
    pub(super) fn not_sent(body: RequestBody) -> Self {
        Self {
            failure: Failure::NotConnected,
            body: Some(body),
            is_stale_connection: false,
        }
    }

    /// Classifies `error`. Also returns whether the failure counts against the upstream.
    pub(super) fn from_error(
        error: &UpstreamError,
        reused: bool,
        progress: Option<&Progress>,
    ) -> (Self, bool) {
        let (failure, mut by_client) = classify(error);
        // Also check the request body, because hyper's HTTP/2 errors do not show whether the client
        // or the upstream failed.
        by_client |= progress.is_some_and(|body| body.has_failed() || body.is_too_large());
        let maybe_stale = [Failure::ClosedEarly, Failure::Malformed].contains(&failure);
        let is_stale_connection = reused && maybe_stale && !by_client;
        let failed = Self {
            // Unparsable bytes on a reused connection may be left over from the previous response.
            failure: if is_stale_connection {
                Failure::ClosedEarly
            } else {
                failure
            },
            body: None,
            is_stale_connection,
        };
        (failed, !is_stale_connection && !by_client)
    }

    /// A failure after which the request must not be retried.
    pub(super) fn not_retryable(failure: Failure) -> Self {
        Self {
            failure,
            body: None,
            is_stale_connection: false,
        }
    }
}
