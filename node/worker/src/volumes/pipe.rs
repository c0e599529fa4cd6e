//! Connects one side of a copy, which blocks, with the gRPC streams from and to the control node.

use std::{
    io::{self, BufWriter, Write},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use fleet_images::volume::copy::{Link, Progress};
use fleet_proto::internal::{CopyRequest, CopyResponse};
use futures::{Stream, StreamExt as _};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::{
    io::{StreamReader, SyncIoBridge},
    sync::CancellationToken,
};
use tonic::Status;

use crate::error::blocking;

const CHUNK_BYTES: usize = 256 << 10;
const QUEUED_CHUNKS: usize = 2;

/// The longest time between two responses.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// The control node ends a stalled pass. This limit is longer than its own, and frees the thread if
/// the control node has disappeared.
const ABANDONED: Duration = Duration::from_mins(6);

pub(super) type Responses = mpsc::Sender<Result<CopyResponse, Status>>;

/// Runs `work` on a thread. Interrupts it if a stream breaks or stalls, or if `cancel` is cancelled.
pub(super) async fn run<T: Send + 'static>(
    requests: impl Stream<Item = Result<CopyRequest, Status>> + Unpin,
    responses: &Responses,
    cancel: &CancellationToken,
    work: impl FnOnce(Link<'_>) -> T + Send + 'static,
) -> T {
    let (to_work, input) = mpsc::channel(QUEUED_CHUNKS);
    let (output, from_work) = mpsc::channel(QUEUED_CHUNKS);
    let progress = Arc::new(Progress::default());
    let input = ReceiverStream::new(input).map(io::Result::Ok);
    let mut input = SyncIoBridge::new(StreamReader::new(input));
    let shared = progress.clone();
    let work = blocking(move || {
        work(Link {
            input: &mut input,
            output: &mut BufWriter::with_capacity(CHUNK_BYTES, Output(output)),
            progress: &shared,
        })
    });
    let transfer = async {
        // Dropping these futures closes the channels, which wakes the thread.
        tokio::select! {
            () = cancel.cancelled() => {}
            () = receive(requests, to_work) => {}
            () = send(from_work, responses, &progress) => {}
        }
        progress.cancel();
    };
    tokio::join!(work, transfer).0
}

/// Returns only if the stream breaks or stalls. It ends normally when the other side is done.
async fn receive(
    mut requests: impl Stream<Item = Result<CopyRequest, Status>> + Unpin,
    to_work: mpsc::Sender<Bytes>,
) {
    loop {
        match timeout(ABANDONED, requests.next()).await {
            Ok(Some(Ok(request))) if request.data.is_empty() => {}
            Ok(Some(Ok(request))) => drop(to_work.send(request.data).await),
            Ok(None) => break,
            Ok(Some(Err(_))) | Err(_) => return,
        }
    }
    drop(to_work);
    std::future::pending().await
}

/// Returns when the work has ended, or if the stream breaks or stalls.
async fn send(mut from_work: mpsc::Receiver<Bytes>, responses: &Responses, progress: &Progress) {
    loop {
        let data = timeout(HEARTBEAT, from_work.recv()).await;
        let is_last = data == Ok(None);
        let response = CopyResponse {
            data: data.ok().flatten().unwrap_or_default(),
            steps: progress.steps.load(Relaxed),
            files: progress.files.load(Relaxed),
            changed_files: progress.changed_files.load(Relaxed),
            changed_bytes: progress.changed_bytes.load(Relaxed),
            paused_ms: progress.paused_ms.load(Relaxed),
            done_bytes: progress.done_bytes.load(Relaxed),
        };
        let sent = responses.send_timeout(Ok(response), ABANDONED).await;
        if is_last || sent.is_err() {
            return;
        }
    }
}

struct Output(mpsc::Sender<Bytes>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        match self.0.blocking_send(Bytes::copy_from_slice(chunk)) {
            Ok(()) => Ok(chunk.len()),
            Err(_closed) => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
