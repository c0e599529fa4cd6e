//! Log records that wait to be sent to the log writer. A record holds one or more lines. Each
//! environment has its own buffer and rate limit, and the buffers are sent round-robin, so one
//! environment cannot displace the lines of another.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use crate::{LogName, MAX_RECORD, Record, TokenBucket, drops::Drops};

const BYTES_PER_SECOND: u32 = 16 << 20;
const BURST_BYTES: u32 = 32 << 20;
const MAX_BUFFER: usize = 16 << 20;
/// While all buffers together exceed this size, each is limited to [`MIN_BUFFER`].
const MAX_TOTAL: usize = 64 << 20;
const MIN_BUFFER: usize = 256 << 10;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Queue {
    buffers: BTreeMap<LogName, Buffer>,
    /// The buffers that are not empty, in the order in which they are sent.
    round_robin: VecDeque<LogName>,
    bytes: usize,
    report_at: Option<Instant>,
}

struct Buffer {
    records: VecDeque<Vec<u8>>,
    bytes: usize,
    rate: TokenBucket,
    drops: Drops,
}

impl Queue {
    /// Queues a record, or counts its lines as dropped.
    pub fn push(&mut self, record: &Record<'_>, now: Instant) {
        let Some(name) = record.log_name() else {
            return;
        };
        if !self.buffers.contains_key(&name) {
            // Remove idle buffers. An empty buffer with all its rate limit tokens is the same as a
            // new one.
            self.buffers.retain(|_, buffer| {
                // Taking a whole burst succeeds only if the bucket is full.
                buffer.bytes > 0
                    || !buffer.drops.is_empty()
                    || !buffer.rate.take(BURST_BYTES as usize, now)
            });
        }
        let limit = self.buffer_limit();
        let buffer = self.buffers.entry(name.clone()).or_insert_with(|| Buffer {
            records: VecDeque::new(),
            bytes: 0,
            rate: TokenBucket::new(BYTES_PER_SECOND, BURST_BYTES),
            drops: Drops::default(),
        });
        let reason = if buffer.bytes >= limit {
            "the node cannot store them fast enough"
        } else if !buffer.rate.take(record.size(), now) {
            "the environment logs more than 16 MiB/s on this node"
        } else {
            return self.enqueue(name, record.encode());
        };
        buffer.drops.add(record, reason);
        self.report_at.get_or_insert(now + REPORT_INTERVAL);
    }

    /// Passes encoded records to `send` until it returns false.
    pub fn send(&mut self, mut send: impl FnMut(&[u8]) -> bool) {
        while let Some(name) = self.round_robin.front()
            && let Some(buffer) = self.buffers.get_mut(name)
        {
            let mut sent = 0;
            while sent < MAX_RECORD
                && let Some(record) = buffer.records.pop_front_if(|record| send(record))
            {
                sent += record.len();
            }
            if sent == 0 {
                return;
            }
            buffer.bytes -= sent;
            self.bytes -= sent;
            if buffer.bytes == 0 {
                self.round_robin.pop_front();
            } else {
                self.round_robin.rotate_left(1);
            }
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.round_robin.is_empty()
    }

    /// When to call [`report_drops`](Self::report_drops).
    #[must_use]
    pub fn report_at(&self) -> Option<Instant> {
        self.report_at
    }

    /// Queues notices of dropped lines. They may exceed the limit of a buffer a little, so that
    /// they appear during a flood and not only after it. `time_us` is their timestamp, in
    /// microseconds since the Unix epoch.
    pub fn report_drops(&mut self, time_us: u64, now: Instant) {
        let limit = self.buffer_limit() + 2 * MAX_RECORD;
        let mut notices = Vec::new();
        self.report_at = None;
        for (name, buffer) in &mut self.buffers {
            if buffer.bytes < limit {
                buffer.drops.report(time_us, |notice| {
                    notices.push((name.clone(), notice));
                    true
                });
            } else if !buffer.drops.is_empty() {
                self.report_at = Some(now + REPORT_INTERVAL);
            }
        }
        for (name, notice) in notices {
            self.enqueue(name, notice);
        }
    }

    fn buffer_limit(&self) -> usize {
        if self.bytes < MAX_TOTAL {
            MAX_BUFFER
        } else {
            MIN_BUFFER
        }
    }

    fn enqueue(&mut self, name: LogName, record: Vec<u8>) {
        let Some(buffer) = self.buffers.get_mut(&name) else {
            return;
        };
        if buffer.bytes == 0 {
            self.round_robin.push_back(name);
        }
        buffer.bytes += record.len();
        self.bytes += record.len();
        buffer.records.push_back(record);
    }
}
