//! Waits for the response head of one attempt.

use std::time::{Duration, Instant};

use http::response::Parts;

use crate::body::Progress;
use crate::limit;
use crate::protocol::interim::InterimQueue;
use crate::proxy::upstream::Connection;
use crate::proxy::upstream::error::SendError;

/// How long a request is waited for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseTimeout {
    /// For the head of the response, since the last byte of the request's body that moved: an upload may
    /// take as long as it likes.
    pub(crate) head: Duration,
    /// For a client that owes the rest of its body.
    pub(crate) body: Duration,
    /// The request may be sent again, so a machine that is gone is not waited for long.
    pub(crate) retryable: bool,
}

impl ResponseTimeout {
    /// Sends what `connection` was asked, and waits for the head of the response.
    pub(crate) async fn wait(
        self,
        connection: &mut Connection,
        progress: Option<&Progress>,
        interim: Option<&InterimQueue>,
        started_at: Instant,
    ) -> Result<Parts, SendError> {
        // Since what moved last, and for whom.
        let deadline = || {
            // In this order, for the other side writes them in the other.
            let waiting_for_client = progress.is_some_and(Progress::waits_for_client);
            let last_activity =
                progress.map_or(started_at, |body| body.last_activity().max(started_at));
            (
                last_activity
                    + if waiting_for_client {
                        self.body
                    } else {
                        self.head
                    },
                waiting_for_client,
            )
        };
        let mut checked_at = started_at;
        // Most are answered long before anything needs to be asked of the kernel.
        let mut slow_after = self.retryable.then_some(limit::SLOW_RESPONSE);
        loop {
            let (mut until, _) = deadline();
            // Whose turn it is may change meanwhile.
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
                (due, _) if checked_at < due => {}
                (_, true) => return Err(SendError::ClientTimedOut),
                (_, false) => return Err(SendError::TimedOut),
            }
        }
    }
}
