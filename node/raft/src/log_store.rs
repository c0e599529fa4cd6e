//! Stores the Raft log and the vote on a [`LogIo`].
//!
//! An append writes to the page cache, makes the entries readable and returns. The flusher thread
//! calls back when they are durable. A vote waits for its fsync in the same queue. Truncating and
//! purging need no fsync of their own, because they precede all later writes in the same
//! write-ahead log.
//!
//! The [`Mark`] records the highest durable index and term in a separate file, so that a loss of
//! log data is detected.

mod flusher;
mod io;
mod mark;
#[cfg(test)]
mod memory;
mod reader;
mod recent;
mod rocks;

use std::io::Result;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::vote::RaftLeaderId;
use prost::Message;
use tokio::sync::{oneshot, watch};

pub use flusher::Counters;
pub(crate) use flusher::DiskStatus;
pub(crate) use io::{LogIo, Mark, MetaKey, Op};
#[cfg(test)]
pub(crate) use memory::MemoryDisk;
pub(crate) use reader::LogReader;
pub(crate) use rocks::Rocks;

use super::codec;
use super::options::FatalHook;
use super::types::{Entry, LogId, TypeConfig, Vote};
use flusher::{Flusher, Request};
use recent::EntryCache;

/// The log storage for openraft.
pub(crate) struct LogStore {
    shared: Arc<Shared>,
    flusher: Flusher,
    on_fatal: FatalHook,
    closed: CloseWaiter,
}

/// The state that the store shares with its readers.
struct Shared {
    log: Mutex<Log>,
    status: Arc<DiskStatus>,
    io: OpenIo,
}

/// The open log database. When the last clone of this value is dropped, the database is closed and
/// [`CloseWaiter`] resolves.
#[derive(Clone)]
struct OpenIo {
    io: Arc<dyn LogIo>,
    // Nothing is sent on it. It is declared after `io`, so it is dropped after it.
    _open: watch::Receiver<()>,
}

impl Deref for OpenIo {
    type Target = dyn LogIo;

    fn deref(&self) -> &Self::Target {
        self.io.as_ref()
    }
}

/// Resolves when the store and all its readers are dropped, which releases the lock of the log
/// database.
#[derive(Clone)]
pub(crate) struct CloseWaiter(watch::Sender<()>);

impl CloseWaiter {
    pub(crate) async fn wait(&self) {
        self.0.closed().await;
    }
}

/// The current state of the log, including writes that are not durable yet.
#[derive(Default)]
struct Log {
    vote: Option<Vote>,
    purged: Option<LogId>,
    // The id of the last entry. `None` if the log is empty or completely purged.
    last: Option<LogId>,
    first_index: u64,
    cache: EntryCache,
}

/// A summary of a store at the time when it was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Summary {
    /// Index of the last entry, or of the last purged one.
    pub(crate) last_index: u64,
    /// Index of the last purged entry.
    pub(crate) purged_index: Option<u64>,
    /// Term of the vote.
    pub(crate) term: u64,
    /// The highest index and term that were recorded as durable.
    pub(crate) mark: Mark,
}

impl Summary {
    /// Whether the store has lost durable entries or a durable vote.
    pub(crate) fn lost_data(&self) -> bool {
        self.last_index < self.mark.index || self.term < self.mark.term
    }
}

/// Removes purged entries from the disk. It may outlive the store.
#[derive(Clone)]
pub(super) struct Compactor(std::sync::Weak<Shared>);

impl Compactor {
    /// Returns `false` if entry `index` is not purged yet. Blocks.
    pub(super) fn compact(&self, index: u64) -> Result<bool> {
        let shared = self
            .0
            .upgrade()
            .filter(|it| it.lock().purged.is_some_and(|id| id.index >= index));
        shared.map_or(Ok(false), |shared| shared.io.io.compact().map(|()| true))
    }
}

impl LogStore {
    /// Loads the log from `io` and starts the flusher.
    ///
    /// # Errors
    /// If anything is unreadable. A vote that cannot be decoded is an error, never "no vote".
    pub(crate) fn open(io: Arc<dyn LogIo>, on_fatal: FatalHook) -> Result<(Self, Summary)> {
        let log = load(io.as_ref())?;
        let mut mark = io.read_mark()?;
        let summary = summary_of(&log, mark);
        if !summary.lost_data() {
            // Bring the mark up to date, because it may lag or be missing. The existing entries can
            // be acknowledged without another write, so nothing else would update it first.
            let current = Mark {
                index: summary.last_index,
                term: summary.term,
            };
            if current != mark {
                io.write_mark(current)?;
                mark = current;
            }
        }
        let status = Arc::new(DiskStatus::default());
        let (closed, open) = watch::channel(());
        let io = OpenIo { io, _open: open };
        let flusher = Flusher::start(io.clone(), status.clone(), on_fatal.clone(), mark)?;
        let shared = Arc::new(Shared {
            log: Mutex::new(log),
            status,
            io,
        });
        let store = Self {
            shared,
            flusher,
            on_fatal,
            closed: CloseWaiter(closed),
        };
        Ok((store, summary))
    }

    pub(super) fn closed(&self) -> CloseWaiter {
        self.closed.clone()
    }

    /// The result may outlive the store.
    pub(super) fn disk_status(&self) -> Arc<DiskStatus> {
        self.shared.status.clone()
    }

    pub(super) fn compactor(&self) -> Compactor {
        Compactor(Arc::downgrade(&self.shared))
    }

    /// Writes `ops`. After a failure the store refuses all writes, because a batch that failed
    /// half-way must not be followed by another one.
    fn write(&self, ops: Vec<Op>) -> Result<()> {
        self.shared.status.check()?;
        self.shared.io.write(ops).inspect_err(|error| {
            self.shared.status.fail(
                format!("the raft log cannot be written: {error}"),
                &self.on_fatal,
            );
        })
    }

    async fn submit_and_wait(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<()>>) -> Request,
    ) -> Result<()> {
        let (done, answer) = oneshot::channel();
        self.flusher.submit(request(done))?;
        answer
            .await
            .map_err(|_| std::io::Error::other("the flusher has stopped"))?
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>> {
        let log = self.shared.lock();
        Ok(LogState {
            last_purged_log_id: log.purged,
            last_log_id: log.last_id(),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader::new(self.shared.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<()> {
        self.write(vec![Op::put_vote(vote)])?;
        let term = vote.leader_id().term();
        self.submit_and_wait(|done| Request::Vote { term, done })
            .await?;
        self.shared.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<()> {
        let Some(committed) = committed else {
            return Ok(());
        };
        // No fsync: the commit index is only a hint for the next start, and becomes durable with
        // the next sync.
        self.write(vec![Op::put_log_id(MetaKey::Committed, &committed)])
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>> {
        log_id(&*self.shared.io, MetaKey::Committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let Some(last) = entries.last().map(|entry| entry.log_id) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        self.shared.lock().check_contiguous(&entries)?;
        let has_membership = entries.iter().any(|entry| entry.get_membership().is_some());
        let count = entries.len() as u64;
        self.write(entries.iter().map(Op::put_entry).collect())?;
        self.shared.lock().append(entries);
        self.flusher.submit(Request::Append {
            last_index: last.index,
            entries: count,
            has_membership,
            done: callback,
        })
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<()> {
        let keep_until = last_log_id.map(|id| id.index);
        let from = keep_until.map_or(0, |index| index + 1);
        let Some(end) = self.shared.lock().last.map(|id| id.index + 1) else {
            return Ok(());
        };
        if from >= end {
            return Ok(());
        }
        let last_index = keep_until.unwrap_or(0);
        self.submit_and_wait(|done| Request::LowerMark { last_index, done })
            .await?;
        let from = from.max(self.shared.lock().first_index);
        self.write(vec![Op::TruncateEntries(from..end)])?;
        let last = self.shared.last_before(from)?;
        self.shared.lock().truncate(from, last);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<()> {
        let first = {
            let log = self.shared.lock();
            if log.purged.is_some_and(|purged| purged.index >= upto.index) {
                return Ok(());
            }
            log.first_index
        };
        self.write(vec![
            Op::put_log_id(MetaKey::Purged, &upto),
            Op::PurgeEntries(first..upto.index + 1),
        ])?;
        self.shared.lock().purge(upto);
        Ok(())
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The id of the entry just before `index`, if there is one.
    fn last_before(&self, index: u64) -> Result<Option<LogId>> {
        let Some(before) = index.checked_sub(1) else {
            return Ok(None);
        };
        let entries = reader::read(self, before, index, usize::MAX)?;
        Ok(entries.last().map(|entry| entry.log_id))
    }
}

impl Log {
    fn last_id(&self) -> Option<LogId> {
        self.last.or(self.purged)
    }

    fn check_contiguous(&self, entries: &[Entry]) -> Result<()> {
        let mut expected = self.last.map(|id| id.index + 1);
        for entry in entries {
            let index = entry.index();
            if expected.is_some_and(|expected| expected != index) {
                return Err(std::io::Error::new(
                    std::io::ErrorKind::InvalidInput,
                    format!(
                        "append of index {index} would leave a hole after {:?}",
                        self.last
                    ),
                ));
            }
            expected = Some(index + 1);
        }
        Ok(())
    }

    fn append(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            if self.last.is_none() {
                self.first_index = entry.index();
            }
            self.last = Some(entry.log_id);
            self.cache.push(entry);
        }
    }

    fn truncate(&mut self, from: u64, last: Option<LogId>) {
        self.last = last;
        self.cache.truncate_from(from);
    }

    fn purge(&mut self, upto: LogId) {
        self.purged = Some(upto);
        self.first_index = upto.index + 1;
        self.cache.purge_before(self.first_index);
        if self.last.is_some_and(|last| last.index <= upto.index) {
            self.last = None;
        }
    }
}

fn load(io: &dyn LogIo) -> Result<Log> {
    let vote = read_meta(io, MetaKey::Vote)?.map(|vote| codec::vote_from_proto(&vote));
    let purged = log_id(io, MetaKey::Purged)?;
    let last = match io.last()? {
        None => None,
        Some((_, value)) => Some(codec::entry_from_value(value)?.log_id),
    };
    let mut first_index = purged.map_or(0, |id| id.index + 1);
    io.scan(first_index..u64::MAX, &mut |index, _| {
        first_index = index;
        Ok(std::ops::ControlFlow::Break(()))
    })?;
    // Only a damaged store ends at or below its purge point.
    if let (Some(last), Some(purged)) = (last, purged)
        && last.index <= purged.index
    {
        return Err(std::io::Error::new(
            std::io::ErrorKind::InvalidData,
            format!(
                "the log ends at {} although everything up to {} was purged",
                last.index, purged.index
            ),
        ));
    }
    Ok(Log {
        vote,
        purged,
        last,
        first_index,
        cache: EntryCache::default(),
    })
}

/// Returns the summary of a store without starting a flusher.
pub(super) fn summarize(io: &dyn LogIo) -> Result<Summary> {
    Ok(summary_of(&load(io)?, io.read_mark()?))
}

/// The last entry of a store, or the last purged one.
pub(super) fn last_id(io: &dyn LogIo) -> Result<Option<LogId>> {
    Ok(load(io)?.last_id())
}

fn summary_of(log: &Log, mark: Mark) -> Summary {
    Summary {
        last_index: log.last_id().map_or(0, |id| id.index),
        purged_index: log.purged.map(|id| id.index),
        term: log.vote.as_ref().map_or(0, |vote| vote.leader_id().term()),
        mark,
    }
}

pub(super) fn log_id(io: &dyn LogIo, key: MetaKey) -> Result<Option<LogId>> {
    Ok(read_meta(io, key)?.map(|id| codec::log_id_from_proto(&id)))
}

pub(super) fn read_meta<M: Message + Default>(io: &dyn LogIo, key: MetaKey) -> Result<Option<M>> {
    Ok(io.meta(key)?.map(codec::from_value).transpose()?)
}
