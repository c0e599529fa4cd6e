//! Classifies the errors of single attempts, and combines them into the error of a call.

use std::error::Error as _;

use tokio::time::Instant;
use tonic::{Code, Status};

use super::CallKind;
use crate::exit::Exit;
use crate::failure::{Failure, Result};

/// The error of one request to one node.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttemptError {
    /// A final error, which a retry would not change.
    #[error("{0}")]
    Final(Box<Failure>),
    /// The request had no effect.
    #[error("{0}")]
    NotDelivered(String),
    /// The request may have taken effect.
    #[error("{0}")]
    NoResponse(String),
}

impl From<Status> for AttemptError {
    fn from(status: Status) -> Self {
        let failure = Failure::from(&status);
        match status.code() {
            _ if is_transport_error(&status) => Self::NoResponse(failure.message),
            // The API guarantees that UNAVAILABLE means no effect (common.proto).
            Code::Unavailable => Self::NotDelivered(failure.message),
            // Some layers report an expired deadline as CANCELLED.
            Code::DeadlineExceeded | Code::Cancelled => Self::NoResponse(failure.message),
            _ => Self::Final(Box::new(failure)),
        }
    }
}

/// Returns whether the connection failed. tonic sets `source` only on a status that it creates
/// locally for such a failure.
fn is_transport_error(status: &Status) -> bool {
    status.source().is_some()
        || (status.code() == Code::Internal && status.message().contains("h2 protocol error"))
}

pub(super) async fn with_deadline<A>(
    deadline: Instant,
    call: impl Future<Output = Result<A, Status>>,
) -> Result<A, AttemptError> {
    match tokio::time::timeout_at(deadline, call).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(AttemptError::NoResponse("no answer in time".to_owned())),
    }
}

/// The retryable errors of one call.
#[derive(Debug, Default)]
pub(super) struct FailedAttempts {
    /// Whether any request may have taken effect.
    pub(super) maybe_delivered: bool,
    /// The distinct error messages.
    pub(super) reasons: Vec<String>,
}

impl FailedAttempts {
    /// Records a retryable error. A final error is returned as `Err`.
    pub(super) fn record(&mut self, error: AttemptError) -> Result {
        self.maybe_delivered |= matches!(error, AttemptError::NoResponse(_));
        let reason = match error {
            AttemptError::Final(failure) => return Err(*failure),
            AttemptError::NotDelivered(reason) | AttemptError::NoResponse(reason) => reason,
        };
        if !self.reasons.contains(&reason) {
            self.reasons.push(reason);
        }
        Ok(())
    }

    pub(super) fn into_failure(self, kind: CallKind, addresses: &[String]) -> Failure {
        let (reasons, addresses) = (self.reasons.join("; "), addresses.join(", "));
        match (kind, self.maybe_delivered) {
            (CallKind::Write, true) => Failure::new(
                Exit::TimedOut,
                "OUTCOME_UNKNOWN",
                format!("no answer from {addresses}: the change may have been applied ({reasons})"),
            )
            .hint("check before you retry: fleet env describe ENV, fleet events"),
            (CallKind::Read, true) => {
                Failure::timed_out(format!("no answer from {addresses}: {reasons}"))
            }
            (_, false) => Failure::new(
                Exit::Unreachable,
                "UNAVAILABLE",
                format!("no node could handle the request at {addresses}: {reasons}"),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_final_or_retryable() {
        let maybe_delivered = |status: Status| {
            let mut failed = FailedAttempts::default();
            failed.record(status.into()).ok()?;
            Some(failed.maybe_delivered)
        };
        assert_eq!(
            maybe_delivered(Status::unavailable("no leader")),
            Some(false)
        );
        assert_eq!(
            maybe_delivered(Status::deadline_exceeded("slow")),
            Some(true)
        );
        assert_eq!(
            maybe_delivered(Status::failed_precondition("protected")),
            None
        );
        assert_eq!(maybe_delivered(Status::internal("broken")), None);
        let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert_eq!(
            maybe_delivered(Status::from_error(Box::new(reset))),
            Some(true)
        );
    }
}
