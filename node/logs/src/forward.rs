//! Sends log lines to a syslog server or an OTLP collector, through a bounded buffer.

mod destination;
mod otlp;
mod syslog;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, convert::Infallible, time::Duration};

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

pub use destination::Destination;

const BUFFER_BYTES: usize = 8 << 20;
const BATCH_BYTES: usize = 512 << 10;

/// How long a full buffer waits for the collector before it drops lines.
const FULL_TIMEOUT: Duration = Duration::from_secs(2);
const SEND_TIMEOUT: Duration = Duration::from_secs(20);
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// Labels that all lines of one forwarder share.
#[derive(Clone, Debug)]
pub struct Origin {
    pub node: String,
    pub app: String,
    pub environment: String,
}

#[derive(Clone, Debug)]
pub struct Record {
    /// Microseconds since the Unix epoch.
    pub time_us: u64,
    pub stream: crate::Stream,
    pub release: String,
    pub service: String,
    /// The log group, as in `fleet log list`: a service's name, `run`, `timer-NAME` and so on.
    pub group: String,
    pub frontend: String,
    pub text: String,
    /// The position in the node's log after this line.
    pub cursor: crate::Cursor,
}

impl Record {
    /// Approximate size in memory.
    fn bytes(&self) -> usize {
        self.text.len() + 256
    }

    fn stream_name(&self) -> &'static str {
        match self.stream {
            crate::Stream::Out => "stdout",
            crate::Stream::Err => "stderr",
            crate::Stream::System => "fleet",
        }
    }
}

/// How many lines a forwarder has sent and dropped, and how far it has got in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub sent: u64,
    pub dropped: u64,
    /// The error of the last send, if it had one.
    pub error: Option<String>,
    /// The position after the last line that was sent or dropped.
    pub cursor: Option<crate::Cursor>,
}

/// The settings of a collector are invalid. The messages do not quote the input, which can
/// contain secrets.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDestination {
    #[error("a syslog URL has the form tcp://HOST[:PORT] or tls://HOST[:PORT]")]
    SyslogUrl,
    #[error(
        "an OTLP URL has the form http[s]://HOST[:PORT][/PATH], without credentials or a query"
    )]
    OtlpUrl,
    #[error(
        "a header has the form NAME=VALUE, without control characters; the limit is 32 headers"
    )]
    Header,
    #[error("the CA file must contain only valid certificates in PEM format")]
    Ca,
    #[error("cannot create the client: {0}")]
    Client(String),
}

/// Why a batch was not accepted completely. `after` is the minimum delay before the retry, and
/// `lines` is the number of rejected lines, which are not sent again.
#[derive(Debug)]
enum SendError {
    Retry { reason: String, after: Duration },
    Rejected { reason: String, lines: u64 },
}

impl SendError {
    fn retry(mut error: &dyn std::error::Error) -> Self {
        while let Some(source) = error.source() {
            error = source;
        }
        Self::Retry {
            reason: error.to_string(),
            after: Duration::ZERO,
        }
    }
}

#[derive(Default)]
struct Buffer {
    records: VecDeque<Record>,
    bytes: usize,
    /// A wait for space has timed out, and the collector has not taken a batch since.
    stalled: bool,
    progress: Progress,
}

impl Buffer {
    /// Removes the oldest records, until `bytes` are freed or none is left.
    fn take(&mut self, bytes: usize) -> Vec<Record> {
        let target = self.bytes.saturating_sub(bytes);
        let mut taken = Vec::new();
        while self.bytes > target
            && let Some(record) = self.records.pop_front()
        {
            self.bytes -= record.bytes();
            taken.push(record);
        }
        taken
    }

    /// Counts `records` as handled: `dropped` of them as dropped, and the rest as sent.
    fn record_progress(&mut self, records: &[Record], dropped: u64) {
        let (progress, total) = (&mut self.progress, records.len() as u64);
        progress.dropped += dropped.min(total);
        progress.sent += total.saturating_sub(dropped);
        progress.cursor = progress.cursor.max(records.last().map(|last| last.cursor));
    }
}

/// The lines of one environment that wait for one collector.
pub struct Forwarder(watch::Sender<Buffer>);

impl Forwarder {
    #[must_use]
    pub fn new(progress: Progress) -> Self {
        Self(watch::Sender::new(Buffer {
            progress,
            ..Buffer::default()
        }))
    }

    #[must_use]
    pub fn progress(&self) -> Progress {
        self.0.borrow().progress.clone()
    }

    /// Adds lines. If they do not fit, the oldest lines are dropped and counted.
    pub async fn push(&self, records: Vec<Record>) {
        let bytes: usize = records.iter().map(Record::bytes).sum();
        // Wait for space, unless an earlier wait timed out and the collector still fails. An error
        // alone must not end the wait, or a backlog would be dropped as fast as it is read.
        let is_down = |b: &Buffer| b.stalled && b.progress.error.is_some();
        let ready = |b: &Buffer| b.bytes + bytes <= BUFFER_BYTES || is_down(b);
        let timed_out = timeout(FULL_TIMEOUT, self.0.subscribe().wait_for(ready))
            .await
            .is_err();
        self.0.send_modify(|buffer| {
            buffer.stalled |= timed_out;
            buffer.records.extend(records);
            buffer.bytes += bytes;
            let dropped = buffer.take(buffer.bytes.saturating_sub(BUFFER_BYTES));
            buffer.record_progress(&dropped, dropped.len() as u64);
        });
    }

    /// Sends lines until the future is dropped.
    pub async fn run(&self, mut destination: Destination, origin: &Origin) -> Infallible {
        let mut changes = self.0.subscribe();
        loop {
            drop(changes.wait_for(|buffer| buffer.bytes > 0).await);
            let mut batch = Vec::new();
            self.0
                .send_modify(|buffer| batch = buffer.take(BATCH_BYTES));
            let mut backoff = MIN_BACKOFF;
            let (rejected, error) = loop {
                match destination.send(origin, &batch).await {
                    Ok(()) => break (0, None),
                    Err(SendError::Rejected { reason, lines }) => break (lines, Some(reason)),
                    Err(SendError::Retry { reason, after }) => {
                        self.0.send_modify(|b| b.progress.error = Some(reason));
                        sleep(backoff.max(after)).await;
                        backoff = (backoff * 2).min(MAX_BACKOFF);
                    }
                }
            };
            self.0.send_modify(|buffer| {
                buffer.record_progress(&batch, rejected);
                buffer.stalled = false;
                buffer.progress.error = error;
            });
        }
    }
}
