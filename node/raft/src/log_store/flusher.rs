//! The thread that makes writes durable, in order and in batches.
//!
//! openraft keeps only the newest completion: "append 7 is durable" implies that all earlier
//! appends are. So there is exactly one thread. It takes all waiting requests, syncs once, and
//! completes them in the order of submission. The next batch accumulates during the sync, which
//! gives group commit without a timer. The thread also updates the [`Mark`], a separate record of
//! the highest durable index and term, which shows a restarted node whether it has lost entries.
//!
//! After a failed sync the state of the disk is unknown, and a later successful sync proves
//! nothing. So all waiting and later requests fail, and `on_fatal` aborts the process.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use openraft::storage::IOFlushed;
use tokio::sync::oneshot;

use super::OpenIo;
use super::io::Mark;
use crate::options::FatalHook;
use crate::types::TypeConfig;

/// The minimum time between routine writes of the mark, each of which costs an extra fsync.
const MARK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of requests per sync. Bounds how long the first one waits for the last.
const MAX_BATCH: usize = 4096;

/// A request that waits for the next sync.
pub(super) enum Request {
    Append {
        last_index: u64,
        entries: u64,
        /// Whether one of them changes the membership.
        has_membership: bool,
        done: IOFlushed<TypeConfig>,
    },
    Vote {
        term: u64,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// The log will be truncated after `last_index`, so the mark must be lowered first.
    LowerMark {
        last_index: u64,
        done: oneshot::Sender<io::Result<()>>,
    },
}

/// Counters of the log since the store was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Syncs of the write-ahead log that succeeded.
    pub fsyncs: u64,
    /// Entries made durable.
    pub appended_entries: u64,
    /// `Append` requests made durable, not batches of them. Several may share an fsync.
    pub batches: u64,
}

/// The first failure of the disk, if any, and the counters. The store and its flusher share it.
#[derive(Default)]
pub(crate) struct DiskStatus {
    failure: OnceLock<String>,
    fsyncs: AtomicU64,
    entries: AtomicU64,
    batches: AtomicU64,
}

impl DiskStatus {
    /// Fails if the disk ever failed.
    pub(super) fn check(&self) -> io::Result<()> {
        match self.failure.get() {
            None => Ok(()),
            Some(reason) => Err(poisoned(reason)),
        }
    }

    /// Latches the first failure and calls the hook for it.
    pub(super) fn fail(&self, reason: String, on_fatal: &FatalHook) {
        if self.failure.set(reason.clone()).is_ok() {
            on_fatal(&reason);
        }
    }

    pub(crate) fn counters(&self) -> Counters {
        Counters {
            fsyncs: self.fsyncs.load(Ordering::Relaxed),
            appended_entries: self.entries.load(Ordering::Relaxed),
            batches: self.batches.load(Ordering::Relaxed),
        }
    }
}

/// The store's end of the queue. Dropping it ends the thread once the queue is empty.
pub(super) struct Flusher {
    queue: Sender<Request>,
}

impl Flusher {
    pub(super) fn start(
        io: OpenIo,
        status: Arc<DiskStatus>,
        on_fatal: FatalHook,
        mark: Mark,
    ) -> io::Result<Self> {
        let (queue, requests) = channel();
        let thread = FlushThread {
            io,
            status,
            on_fatal,
            mark,
            written: mark,
            written_at: Instant::now(),
        };
        std::thread::Builder::new()
            .name("raft-flush".to_owned())
            .spawn(move || thread.run(&requests))?;
        Ok(Self { queue })
    }

    /// Queues a request after all earlier ones. Its data must already be written.
    pub(super) fn submit(&self, request: Request) -> io::Result<()> {
        self.queue
            .send(request)
            .map_err(|_| io::Error::other("the flusher has stopped"))
    }
}

struct FlushThread {
    io: OpenIo,
    status: Arc<DiskStatus>,
    on_fatal: FatalHook,
    // `mark` has the index and term that are durable now. `written` is the last mark written to
    // disk.
    mark: Mark,
    written: Mark,
    written_at: Instant,
}

impl FlushThread {
    fn run(mut self, requests: &Receiver<Request>) {
        let mut batch = Vec::new();
        while self.next_batch(requests, &mut batch) {
            match self.flush(&batch) {
                Ok(()) => batch.drain(..).for_each(|request| complete(request, None)),
                Err(error) => {
                    let reason = format!("the raft log cannot be made durable: {error}");
                    // Complete the requests first, because the hook may never return.
                    for request in batch.drain(..) {
                        complete(request, Some(&reason));
                    }
                    self.status.fail(reason, &self.on_fatal);
                }
            }
        }
    }

    /// Waits for requests and takes all that are queued. Returns false when the queue is closed.
    fn next_batch(&mut self, requests: &Receiver<Request>, batch: &mut Vec<Request>) -> bool {
        let first = if self.mark == self.written || self.status.check().is_err() {
            requests.recv().map_err(|_| RecvTimeoutError::Disconnected)
        } else {
            requests.recv_timeout(MARK_INTERVAL.saturating_sub(self.written_at.elapsed()))
        };
        match first {
            Ok(request) => batch.push(request),
            Err(RecvTimeoutError::Timeout) => return true,
            Err(RecvTimeoutError::Disconnected) => return false,
        }
        batch.extend(requests.try_iter().take(MAX_BATCH - batch.len()));
        true
    }

    fn flush(&mut self, batch: &[Request]) -> io::Result<()> {
        self.status.check()?;
        let mut urgent = false;
        if batch
            .iter()
            .any(|request| !matches!(request, Request::LowerMark { .. }))
        {
            self.io.sync()?;
            self.status.fsyncs.fetch_add(1, Ordering::Relaxed);
        }
        for request in batch {
            match request {
                Request::Append {
                    last_index,
                    entries,
                    has_membership,
                    ..
                } => {
                    self.mark.index = *last_index;
                    urgent |= *has_membership;
                    self.status.entries.fetch_add(*entries, Ordering::Relaxed);
                    self.status.batches.fetch_add(1, Ordering::Relaxed);
                }
                Request::Vote { term, .. } => self.mark.term = self.mark.term.max(*term),
                Request::LowerMark { last_index, .. } => {
                    self.mark.index = self.mark.index.min(*last_index);
                    urgent |= self.mark.index < self.written.index;
                }
            }
        }
        // Write the mark at once for a new term or a membership entry, because a node that has lost
        // entries needs both to decide which votes are safe. The mark must also be lowered before
        // the log is truncated. In all other cases it may lag.
        urgent |= self.mark.term != self.written.term;
        let interval_elapsed =
            self.mark != self.written && self.written_at.elapsed() >= MARK_INTERVAL;
        if urgent || interval_elapsed {
            self.io.write_mark(self.mark)?;
            self.written = self.mark;
            self.written_at = Instant::now();
        }
        Ok(())
    }
}

fn complete(request: Request, failure: Option<&str>) {
    let result = failure.map_or(Ok(()), |reason| Err(poisoned(reason)));
    match request {
        Request::Append { done, .. } => done.io_completed(result),
        // The caller may have stopped waiting.
        Request::Vote { done, .. } | Request::LowerMark { done, .. } => drop(done.send(result)),
    }
}

fn poisoned(reason: &str) -> io::Error {
    io::Error::other(reason.to_owned())
}
