//! Relays a copy between two workers. They cannot connect to each other: a worker has no listening
//! port and may be behind NAT.

use std::{pin::pin, time::Duration};

use fleet_model::ids::NodeId;
use fleet_proto::internal::{
    CopyRequest, CopyResponse, CopyStart, node_volumes_client::NodeVolumesClient,
};
use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use crate::Context;

#[derive(Clone, Copy)]
struct Limits {
    /// Without a message from a worker. It sends one every second, even while it waits for its disk.
    silence: Duration,
    /// Without progress on either worker. Syncing a large volume is a single step.
    stall: Duration,
}

const LIMITS: Limits = Limits {
    silence: Duration::from_secs(20),
    stall: Duration::from_mins(5),
};

const FROM_DESTINATION: &str = "fleet-from-destination";

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Starts both sides of a pass or a round, and passes their data on until they end. `progress` gets
/// the latest response of the source, and the last one is returned.
///
/// A pass sends what has changed since the previous one, and verifies and syncs the destination.
/// After a pass that has failed or was dropped, the next one reads both copies in full. A final pass
/// can be repeated as long as the source does not change.
///
/// # Errors
/// `NOT_FOUND` if the source node lacks the volume. After `FAILED_PRECONDITION` (the source is in
/// use), `ABORTED` or `UNAVAILABLE`, another attempt may succeed. volumes.proto has the others.
pub(crate) async fn connect(
    context: &Context,
    from: (NodeId, CopyStart),
    to: (NodeId, CopyStart),
    progress: impl FnMut(CopyResponse) + Send,
) -> Result<CopyResponse, Status> {
    let open = async |(node, start): (NodeId, CopyStart), is_source| {
        let state = context.local_state();
        let name = state
            .nodes
            .get(&node)
            .map_or_else(|| node.to_string(), |it| it.name.clone());
        let mut worker = NodeVolumesClient::new(context.workers.channel(node).await?);
        let start = CopyRequest {
            start: Some(start),
            ..CopyRequest::default()
        };
        let (requests, rest) = mpsc::channel(2);
        let all = tokio_stream::once(start).chain(ReceiverStream::new(rest));
        // Without `boxed`, the compiler cannot prove that the callers are `Send`.
        let call = match is_source {
            true => worker.send_copy(all).boxed(),
            false => worker.receive_copy(all).boxed(),
        };
        let responses = from_worker(&name, LIMITS, call).await?.into_inner();
        Ok::<_, Status>(Side {
            name,
            requests,
            responses,
        })
    };
    let source = open(from, true).await?;
    relay(source, open(to, false).await?, LIMITS, progress).await
}

/// Whether the receiving worker itself has returned an error of [`connect`].
pub(crate) fn is_from_destination(status: &Status) -> bool {
    status.code() != Code::Unavailable && status.metadata().contains_key(FROM_DESTINATION)
}

fn mark_destination(mut status: Status) -> Status {
    status.metadata_mut().insert(FROM_DESTINATION, 1.into());
    status
}

/// The call to one worker.
struct Side<S> {
    name: String,
    requests: mpsc::Sender<CopyRequest>,
    responses: S,
}

async fn relay<S: Stream<Item = Result<CopyResponse, Status>> + Unpin>(
    source: Side<S>,
    destination: Side<S>,
    limits: Limits,
    mut progress: impl FnMut(CopyResponse),
) -> Result<CopyResponse, Status> {
    let [sent, received] = [(); 2].map(|()| watch::Sender::<CopyResponse>::default());
    let mut both = pin!(futures::future::try_join(
        forward(
            &source.name,
            source.responses,
            destination.requests,
            &sent,
            limits
        ),
        forward(
            &destination.name,
            destination.responses,
            source.requests,
            &received,
            limits
        )
        .map(|result| result.map_err(mark_destination)),
    ));
    let (mut last_steps, mut last_progress) = ([0; 2], Instant::now());
    loop {
        let ended = timeout(PROGRESS_INTERVAL, &mut both).await;
        let (from, to) = (sent.borrow().clone(), received.borrow().clone());
        if let Ok(result) = ended {
            return result.map(|_| from);
        }
        progress(from.clone());
        if last_steps != [from.steps, to.steps] {
            (last_steps, last_progress) = ([from.steps, to.steps], Instant::now());
        } else if last_progress.elapsed() > limits.stall {
            return Err(Status::unavailable(format!(
                "the copy from node {} to node {} has made no progress for {} minutes; check their disks",
                source.name,
                destination.name,
                limits.stall.as_secs() / 60
            )));
        }
    }
}

/// Passes the data of one worker to the other until its stream ends.
async fn forward(
    name: &str,
    mut responses: impl Stream<Item = Result<CopyResponse, Status>> + Unpin,
    other: mpsc::Sender<CopyRequest>,
    seen: &watch::Sender<CopyResponse>,
    limits: Limits,
) -> Result<(), Status> {
    while let Some(mut response) =
        from_worker(name, limits, responses.next().map(Option::transpose)).await?
    {
        let data = std::mem::take(&mut response.data);
        seen.send_replace(response);
        // If the other call has ended, its own stream has the reason.
        match data.is_empty() {
            true => drop(other.try_send(CopyRequest::default())),
            false => drop(other.send(CopyRequest { start: None, data }).await),
        }
    }
    Ok(())
}

/// Waits for the next message of a worker, and names the worker in errors.
async fn from_worker<T>(
    name: &str,
    limits: Limits,
    message: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let status = match timeout(limits.silence, message).await {
        Ok(Ok(message)) => return Ok(message),
        Ok(Err(status)) => status,
        Err(_) => Status::unavailable(format!("no response for {} s", limits.silence.as_secs())),
    };
    let (code, message) = match status.code() {
        // An error with a cause is from the connection, not from the worker.
        _ if std::error::Error::source(&status).is_some() => {
            (Code::Unavailable, "the connection was lost")
        }
        code => (code, status.message()),
    };
    Err(Status::new(code, format!("node {name}: {message}")))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::stream::{self, BoxStream};

    use super::*;

    type Responses = BoxStream<'static, Result<CopyResponse, Status>>;

    fn side(name: &str, responses: Responses) -> (Side<Responses>, mpsc::Receiver<CopyRequest>) {
        let (requests, received) = mpsc::channel(2);
        let side = Side {
            name: name.to_owned(),
            requests,
            responses,
        };
        (side, received)
    }

    async fn failure(source: Responses, destination: Responses, limits: Limits) -> Status {
        let ((source, _a), (destination, _b)) = (side("a", source), side("b", destination));
        relay(source, destination, limits, drop).await.unwrap_err()
    }

    #[tokio::test]
    async fn a_silent_worker_and_a_stalled_copy_end_the_pass() {
        let (pending, short) = (|| stream::pending().boxed(), Duration::ZERO);
        let limits = Limits {
            silence: short,
            ..LIMITS
        };
        let silent = failure(stream::empty().boxed(), pending(), limits).await;
        assert_eq!(silent.message(), "node b: no response for 0 s");
        let limits = Limits {
            silence: LIMITS.stall,
            stall: short,
        };
        let stalled = failure(pending(), pending(), limits).await;
        assert!(stalled.message().contains("no progress"), "{stalled}");
    }

    #[tokio::test]
    async fn the_error_of_a_worker_is_reported_although_it_no_longer_reads() {
        let block = CopyResponse {
            data: Bytes::from_static(b"block"),
            ..CopyResponse::default()
        };
        let blocks = || stream::repeat(Ok(block.clone())).boxed();
        let failing = |status| stream::iter([Err(status)]).boxed();
        let full = failure(
            blocks(),
            failing(Status::resource_exhausted("full")),
            LIMITS,
        )
        .await;
        assert_eq!(
            (full.code(), full.message()),
            (Code::ResourceExhausted, "node b: full")
        );
    }
}
