//! Replication: one bidirectional stream, with one request in flight.
//!
//! Entries that arrive while a request is in flight travel together in the next one. Pipelining
//! would be unsafe, because openraft matches responses to requests by log id: the response to an
//! earlier request could count as the response to a later one without entries.

use std::{sync::Arc, time::Duration};

use fleet_proto::internal::RaftAppendResponse;
use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::network::{NetStreamAppend, RPCOption};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tonic::Streaming;

use super::client::{Network, RpcError, describe};
use super::message::{append_response_from_proto, append_to_proto};
use crate::types::TypeConfig;

/// The pause after a stream cannot be opened. It doubles, up to 32 times this value.
const FIRST_BACKOFF: Duration = Duration::from_millis(30);

/// How long a request without entries, which only announces the commit index, is held back in case
/// a request with entries can replace it. Reads are not delayed, because the heartbeats that
/// confirm leadership for a read carry the commit index too. Neither is a node that has forwarded a
/// proposal, because its callers wait until it has applied that.
const COMMIT_DELAY: Duration = Duration::from_millis(5);

type Request = AppendEntriesRequest<TypeConfig>;
type Answer = Result<AppendResult<TypeConfig>, RpcError>;

impl NetStreamAppend<TypeConfig> for Network {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Answer>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let mut client = self.client(self.purpose)?;
            let (requests, sent_permits) =
                one_at_a_time(input, self.common.pool.awaits_commit(self.target));
            let messages = requests.map(append_to_proto);
            let request = self.request(messages);
            let opening = timeout(option.soft_ttl(), client.append(request)).await;
            let open_result = match opening {
                Ok(Ok(response)) => Ok(response.into_inner()),
                Ok(Err(status)) => Err(self.unreachable(describe(&status))),
                Err(_) => Err(self.unreachable("append stream not accepted in time")),
            };
            let responses = match open_result {
                Ok(responses) => responses,
                Err(error) => {
                    self.back_off().await;
                    return Err(error);
                }
            };
            self.open_failures = 0;
            let answers = Responses {
                network: self,
                responses,
                sent_permits,
                last_permit: None,
                ended: false,
            };
            let stream: BoxStream<'s, Answer> =
                Box::pin(futures::stream::unfold(answers, |mut answers| async move {
                    answers.next().await.map(|answer| (answer, answers))
                }));
            Ok(stream)
        })
    }
}

impl Network {
    /// openraft backs off only while it writes to the stream. A refused connection fails before
    /// that, so without this pause it would be retried in a tight loop.
    async fn back_off(&mut self) {
        let pause = FIRST_BACKOFF.saturating_mul(1 << self.open_failures.min(5));
        self.open_failures = self.open_failures.saturating_add(1);
        sleep(pause).await;
    }
}

/// Sending on it lets the next request be sent. Dropping it ends the request stream.
type Permit = oneshot::Sender<()>;

/// The requests to send, and one permit for each request that was sent.
fn one_at_a_time(
    input: impl Stream<Item = Request> + Unpin,
    awaits_commit: Arc<Notify>,
) -> (impl Stream<Item = Request>, mpsc::Receiver<Permit>) {
    let (permits, sent_permits) = mpsc::channel(1);
    let start = (
        input.fuse(),
        permits,
        awaits_commit,
        None::<oneshot::Receiver<()>>,
    );
    let requests = futures::stream::unfold(
        start,
        |(mut input, permits, awaits_commit, previous)| async move {
            if let Some(permit_receiver) = previous {
                permit_receiver.await.ok()?;
            }
            let mut request = input.next().await?;
            // A request without entries can be skipped if another follows soon, because both start at
            // the same log id.
            if request.entries.is_empty() {
                tokio::select! {
                    biased;
                    next = input.next() => request = next.unwrap_or(request),
                    () = awaits_commit.notified() => {}
                    () = sleep(COMMIT_DELAY) => {}
                }
            }
            let (permit, permit_receiver) = oneshot::channel();
            permits.send(permit).await.ok()?;
            let previous = (!input.is_done()).then_some(permit_receiver);
            Some((request, (input, permits, awaits_commit, previous)))
        },
    );
    (requests, sent_permits)
}

/// The responses to the requests of one stream.
struct Responses<'s> {
    network: &'s Network,
    responses: Streaming<RaftAppendResponse>,
    sent_permits: mpsc::Receiver<Permit>,
    /// The permit of the last request. It is used to let the next request go when openraft asks for
    /// the next response, because by then it has handled the previous one.
    last_permit: Option<Permit>,
    ended: bool,
}

impl Responses<'_> {
    async fn next(&mut self) -> Option<Answer> {
        if self.ended {
            return None;
        }
        if let Some(permit) = self.last_permit.take() {
            // Ignore the error: the request stream may have ended.
            let _ = permit.send(());
        }
        let answer = self.receive().await.transpose();
        // Responses after an error are meaningless.
        self.ended = !matches!(answer, Some(Ok(_)));
        answer.map(|answer| answer.map_err(|error| self.network.unreachable(error)))
    }

    /// Fails after a timeout, because openraft never cancels a request: it polls even a stream that
    /// it has stopped to its end, and keeps the log entries that the stream may need.
    async fn receive(&mut self) -> Result<Option<AppendResult<TypeConfig>>, String> {
        let append_timeout = self.network.common.append_timeout;
        // A stream without a pending request may be idle for any time.
        let overdue = async {
            self.last_permit = self.sent_permits.recv().await;
            sleep(append_timeout).await;
        };
        let response = tokio::select! {
            biased;
            response = self.responses.message() => response.map_err(|status| describe(&status))?,
            () = overdue => return Err(format!("no answer to an append within {append_timeout:?}")),
        };
        if self.last_permit.is_none() {
            self.last_permit = self.sent_permits.try_recv().ok();
        }
        let answer = response.map(append_response_from_proto).transpose();
        answer.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, stream};

    use super::*;

    #[tokio::test]
    async fn the_commit_index_is_sent_at_once_to_a_node_that_awaits_it() {
        let request = Request {
            vote: crate::types::Vote::new(1, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let awaits_commit = Arc::new(Notify::new());
        let (requests, _permits) = one_at_a_time(
            stream::iter([request]).chain(stream::pending()),
            awaits_commit.clone(),
        );
        let mut requests = std::pin::pin!(requests);
        assert!(requests.next().now_or_never().is_none());
        awaits_commit.notify_one();
        assert!(requests.next().now_or_never().flatten().is_some());
    }
}
