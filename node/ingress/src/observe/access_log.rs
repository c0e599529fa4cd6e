//! The access log: a bounded queue, and a thread that writes it to the file.
//!
//! A request never waits for the disk. If the queue is full, because the disk is slow or a pipe has
//! no reader, the line is dropped and counted.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use super::connection_stats::Counter;
use super::log_file::LogFile;
use crate::config::AccessLogMode;

/// The queue holds a few megabytes, or the lines of half a second on a very busy machine.
const QUEUE_LINES: usize = 8_192;
/// Queued lines are combined into one write until they reach this size.
const BATCH_BYTES: usize = 64 << 10;

/// A handle to the access log. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct AccessLog(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    queue: SyncSender<Message>,
    mode: AccessLogMode,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    written: Counter,
    lost: Counter,
}

#[derive(Debug)]
enum Message {
    Line(String),
    /// Acknowledged when all earlier lines have been written.
    Flush(SyncSender<()>),
}

#[derive(Debug)]
pub(super) struct Queue {
    messages: Receiver<Message>,
    counts: Arc<Counts>,
}

impl AccessLog {
    /// Starts the writer thread. Returns `None` if the log is disabled.
    pub(crate) fn start(mode: AccessLogMode, file: PathBuf) -> Option<Self> {
        if mode == AccessLogMode::Off {
            return None;
        }
        let (log, queue) = Self::queue(mode);
        let writer = std::thread::Builder::new().name("access-log".to_owned());
        match writer.spawn(move || queue.write_to(LogFile::new(file))) {
            Ok(_) => Some(log),
            Err(error) => {
                tracing::error!(%error, "failed to start the access log thread; the log is disabled");
                None
            }
        }
    }

    pub(super) fn queue(mode: AccessLogMode) -> (Self, Queue) {
        let (queue, messages) = sync_channel(QUEUE_LINES);
        let counts = Arc::<Counts>::default();
        let shared = Shared {
            queue,
            mode,
            counts: Arc::clone(&counts),
        };
        (Self(Arc::new(shared)), Queue { messages, counts })
    }

    /// Decides whether a request is logged even if it succeeds.
    pub(super) fn sample(&self) -> bool {
        match self.0.mode {
            AccessLogMode::Off => false,
            AccessLogMode::All => true,
            AccessLogMode::OneIn(interval) => rand::random_range(0..interval.get()) == 0,
        }
    }

    pub(super) fn write(&self, line: String) {
        if self.0.queue.try_send(Message::Line(line)).is_err() {
            self.0.counts.lost.increment();
        }
    }

    pub(super) fn written(&self) -> u64 {
        self.0.counts.written.get()
    }

    pub(super) fn lost(&self) -> u64 {
        self.0.counts.lost.get()
    }

    /// Blocks until all queued lines are written, or for at most `limit`. Returns at once if the
    /// queue is full.
    pub(crate) fn flush(&self, limit: Duration) {
        let (done, done_receiver) = sync_channel(1);
        if self.0.queue.try_send(Message::Flush(done)).is_ok() {
            // After the timeout, the remaining lines are lost when the process exits.
            let _ = done_receiver.recv_timeout(limit);
        }
    }
}

impl Queue {
    /// Writes lines until all senders are dropped.
    fn write_to(self, mut file: LogFile) {
        let mut batch = Batch::default();
        while let Ok(first) = self.messages.recv() {
            for message in std::iter::once(first).chain(self.messages.try_iter()) {
                match message {
                    Message::Line(line) => batch.add(&line),
                    Message::Flush(done) => {
                        self.write_batch(&mut batch, &mut file);
                        let _ = done.try_send(());
                    }
                }
                if batch.text.len() >= BATCH_BYTES {
                    self.write_batch(&mut batch, &mut file);
                }
            }
            self.write_batch(&mut batch, &mut file);
        }
    }

    fn write_batch(&self, batch: &mut Batch, file: &mut LogFile) {
        if batch.lines == 0 {
            return;
        }
        let count = match file.write(&batch.text) {
            true => &self.counts.written,
            false => &self.counts.lost,
        };
        count.add(batch.lines);
        batch.text.clear();
        batch.lines = 0;
    }
}

#[derive(Debug, Default)]
struct Batch {
    text: String,
    lines: usize,
}

impl Batch {
    fn add(&mut self, line: &str) {
        self.text.push_str(line);
        self.lines += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_lines_without_blocking() {
        let (log, queue) = AccessLog::queue(AccessLogMode::All);
        for line in 0..QUEUE_LINES + 10 {
            log.write(format!("{line}\n"));
        }
        assert_eq!((log.lost(), log.written()), (10, 0));
        log.flush(Duration::ZERO);

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("access.log");
        let writer = std::thread::spawn({
            let file = LogFile::new(path.clone());
            move || queue.write_to(file)
        });
        // The flush message is dropped while the queue is full, so repeat it.
        while log.written() < QUEUE_LINES as u64 {
            log.flush(Duration::from_secs(20));
        }
        drop(log);
        writer.join().unwrap();
        let text = std::fs::read_to_string(path).unwrap();
        assert_eq!(text.lines().count(), QUEUE_LINES);
        assert!(text.starts_with("0\n1\n2\n"));
    }

    #[test]
    fn lines_lost_on_a_full_disk_are_counted() {
        let log = AccessLog::start(AccessLogMode::All, "/dev/full".into()).unwrap();
        log.write("one\n".to_owned());
        log.write("two\n".to_owned());
        log.flush(Duration::from_secs(20));
        assert_eq!((log.written(), log.lost()), (0, 2));
        assert!(AccessLog::start(AccessLogMode::Off, "/dev/full".into()).is_none());
    }

    #[test]
    fn sampling_matches_the_configured_rate() {
        let interval = std::num::NonZeroU32::new(10).unwrap();
        let (log, _queue) = AccessLog::queue(AccessLogMode::OneIn(interval));
        let sampled = (0..10_000).filter(|_| log.sample()).count();
        // The range allows ten standard deviations on either side.
        assert!((700..1_300).contains(&sampled), "{sampled}");
    }
}
