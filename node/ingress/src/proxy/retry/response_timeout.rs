//! Waits for the response head of one attempt to send a request to an upstream.

use std::time::{Duration, Instant};

use http::response::Parts;

use crate::body::Progress;
use crate::limit;
use crate::protocol::interim::InterimQueue;
use crate::proxy::upstream::Connection;
use crate::proxy::upstream::error::SendError;

/// The timeouts of one attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseTimeout {
    /// For the response head. It counts from the last progress of the request body, so a long
    /// upload does not time out.
    pub(crate) head: Duration,
    /// For the client to send more of the request body.
    pub(crate) body: Duration,
    /// The request can be retried, so a slow attempt sets a TCP user timeout to detect an
    /// unreachable machine early.
    pub(crate) retryable: bool,
}

impl ResponseTimeout {
    /// Sends the request that was started on `connection`, and waits for the response head.
    /// `progress` tracks the upload of the request body, and `interim` receives 1xx responses.
    pub(crate) async fn wait(
        self,
        connection: &mut Connection,
        progress: Option<&Progress>,
        interim: Option<&InterimQueue>,
        started_at: Instant,
    ) -> Result<Parts, SendError> {
        // Returns the current deadline, and whether it applies to the client.
        let deadline = || {
            // Read in the opposite order of the writes in `Progress::record_poll`, so that a new
            // `waiting_for_client` is never combined with an old `last_activity`.
            let waiting_for_client = progress.is_some_and(Progress::waits_for_client);
            let last_activity =
                progress.map_or(started_at, |body| body.last_activity().max(started_at));
            let timeout = match waiting_for_client {
                true => self.body,
                false => self.head,
            };
            (last_activity + timeout, waiting_for_client)
        };
        let mut checked_at = started_at;
        // Set the TCP user timeout only after `SLOW_RESPONSE`. Most responses arrive sooner, which
        // saves the system call.
        let mut slow_after = self.retryable.then_some(limit::SLOW_RESPONSE);
        loop {
            let (mut until, _) = deadline();
            // Wake up early during an upload, because the deadline can switch between the client's
            // timeout and the upstream's.
            if progress.is_some_and(|progress| !progress.is_done()) {
                until = until.min(checked_at + self.body.min(self.head));
            }
            let until = slow_after.map_or(until, |slow_after| until.min(checked_at + slow_after));
            if let Some(head) = connection.response_head(until, interim).await {
                if self.retryable && slow_after.is_none() {
                    connection.set_tcp_user_timeout(None);
                }
                return head;
            }
            checked_at = Instant::now();
            if slow_after.take().is_some() {
                connection.set_tcp_user_timeout(Some(limit::TCP_USER_TIMEOUT));
            }
            match deadline() {
                (current_deadline, _) if checked_at < current_deadline => {}
                (_, true) => return Err(SendError::ClientTimedOut),
                (_, false) => return Err(SendError::TimedOut),
            }
        }
    }
}
