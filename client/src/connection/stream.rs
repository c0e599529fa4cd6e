//! Server streams that resume on another node when they break.

use std::time::Duration;

use tokio::time::Instant;
use tonic::Streaming;

use super::attempt::{AttemptError, FailedAttempts, with_deadline};
use super::{Connection, MAX_BACKOFF, MIN_BACKOFF, Method};
use crate::failure::{Failure, Result};

/// How long the client keeps trying to reopen a stream. This covers an election and the restart of
/// a node's control plane.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// A stream that breaks sooner than this, and without a message, counts as a failed attempt to
/// reopen it: the timeout does not start again.
const MIN_WORKING_TIME: Duration = Duration::from_secs(10);

/// Whether to keep reading a stream.
#[derive(Debug)]
pub(crate) enum Next<T> {
    More,
    Stop(T),
}

impl Connection {
    /// Passes the messages of a stream to `receive` until it returns [`Next::Stop`].
    ///
    /// A broken stream is reopened with `request`, which `receive` updates to the resume position.
    ///
    /// # Errors
    /// An error of `receive`, a server error that is not retryable, or a timeout (exit code 6)
    /// after [`RECONNECT_TIMEOUT`] or `--timeout`.
    pub(crate) async fn follow<C, Q: Clone, A, T>(
        &self,
        method: impl Method<C, Q, Streaming<A>>,
        mut request: Q,
        mut receive: impl FnMut(&mut Q, A) -> Result<Next<T>>,
    ) -> Result<T> {
        let end = self.timeout.map(|timeout| Instant::now() + timeout);
        let next_deadline = || {
            let deadline = Instant::now() + RECONNECT_TIMEOUT;
            end.map_or(deadline, |end| end.min(deadline))
        };
        let (mut deadline, mut backoff) = (next_deadline(), MIN_BACKOFF);
        let mut failed_attempts = FailedAttempts::default();
        loop {
            let open_stream = async {
                let channel = self.channel(deadline).await?;
                let call = method.invoke(channel, self.request(request.clone()));
                with_deadline(deadline, call).await
            };
            let opened = open_stream.await;
            let opened_at = Instant::now();
            let error = match opened {
                Err(error) => error,
                Ok(mut stream) => loop {
                    let received = match end {
                        Some(end) => tokio::time::timeout_at(end, stream.message()).await,
                        None => Ok(stream.message().await),
                    };
                    let message = match received.map_err(|_| timed_out(&failed_attempts))? {
                        Ok(Some(message)) => message,
                        Ok(None) => {
                            break AttemptError::NoResponse("the stream ended early".into());
                        }
                        Err(status) => break status.into(),
                    };
                    (deadline, backoff) = (next_deadline(), MIN_BACKOFF);
                    if let Next::Stop(value) = receive(&mut request, message)? {
                        return Ok(value);
                    }
                },
            };
            if opened_at.elapsed() >= MIN_WORKING_TIME {
                (deadline, backoff) = (next_deadline(), MIN_BACKOFF);
            }
            failed_attempts.record(error)?;
            self.next_address().await;
            if Instant::now() + backoff >= deadline {
                return Err(timed_out(&failed_attempts));
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }
}

impl Next<()> {
    pub(crate) fn stop_if(is_last: bool) -> Self {
        if is_last { Self::Stop(()) } else { Self::More }
    }
}

fn timed_out(failed_attempts: &FailedAttempts) -> Failure {
    let mut message = "stopped waiting; the operation may still be running".to_owned();
    if !failed_attempts.reasons.is_empty() {
        message += &format!(" ({})", failed_attempts.reasons.join("; "));
    }
    Failure::timed_out(message).hint("check its state: fleet env describe ENV")
}
