//! Input that the command has not read, and output that the client has not acknowledged.

use std::{collections::VecDeque, io};

use bytes::{Bytes, BytesMut};
use fleet_proto::v1::{SessionInput, SessionOutput};

use crate::{MAX_CHUNK, WINDOW};

/// Bounds the overhead of short writes that alternate between stdout and stderr.
const MAX_CHUNKS: usize = 16_384;

#[derive(Default)]
pub(super) struct Input {
    pub(super) pending: BytesMut,
    pub(super) ended: bool,
    received: u64,
}

impl Input {
    /// Appends the bytes that were not received before. Fails if the client leaves a gap, or if
    /// more than [`WINDOW`] bytes would be pending. Data after the end of input is discarded.
    pub(super) fn push(&mut self, input: &SessionInput) -> io::Result<()> {
        let duplicate_bytes = self.received.checked_sub(input.offset);
        let duplicate_bytes = duplicate_bytes.ok_or(io::ErrorKind::InvalidData)?;
        let new = &input.data[duplicate_bytes.min(input.data.len() as u64) as usize..];
        if !self.ended {
            if self.pending.len() + new.len() > WINDOW {
                return Err(io::ErrorKind::InvalidData.into());
            }
            self.pending.extend_from_slice(new);
        }
        self.received += new.len() as u64;
        self.ended |= input.end;
        Ok(())
    }

    /// Prepares for a new client, whose offsets start at 0, and discards pending input. If the
    /// command reads from a pipe instead of a `terminal` and the previous client has sent the end
    /// of input, the pending input is still delivered.
    pub(super) fn restart(&mut self, terminal: bool) {
        self.received = 0;
        if terminal || !self.ended {
            *self = Self::default();
        }
    }

    pub(super) fn consumed(&self) -> u64 {
        self.received.saturating_sub(self.pending.len() as u64)
    }
}

#[derive(Default)]
pub(super) struct Output {
    chunks: VecDeque<Chunk>,
    /// The offset of the oldest unacknowledged byte. The first chunk may begin before it.
    start: u64,
    end: u64,
}

struct Chunk {
    end: u64,
    data: Vec<u8>,
    stderr: bool,
}

impl Output {
    /// How many bytes the next [`push`](Self::push) may add.
    pub(super) fn capacity(&self) -> usize {
        match self.chunks.len() {
            MAX_CHUNKS.. => 0,
            _ => (WINDOW - (self.end - self.start) as usize).min(MAX_CHUNK),
        }
    }

    pub(super) fn push(&mut self, data: &[u8], stderr: bool) {
        self.end += data.len() as u64;
        match self.chunks.back_mut() {
            Some(last) if last.stderr == stderr && last.data.len() + data.len() <= MAX_CHUNK => {
                last.data.extend_from_slice(data);
                last.end = self.end;
            }
            _ => self.chunks.push_back(Chunk {
                end: self.end,
                data: data.to_vec(),
                stderr,
            }),
        }
    }

    /// Drops the output before `offset`. Returns the offset of the rest.
    pub(super) fn acknowledge(&mut self, offset: u64) -> u64 {
        self.start = offset.clamp(self.start, self.end);
        self.chunks.drain(..self.index(self.start));
        self.start
    }

    /// Drops the oldest chunk if the buffer is full.
    pub(super) fn evict_if_full(&mut self) {
        if self.capacity() == 0 {
            self.acknowledge(self.chunks[0].end);
        }
    }

    /// The next message for a client that has everything before `offset`.
    pub(super) fn read(&self, offset: u64) -> Option<SessionOutput> {
        let offset = offset.max(self.start);
        let chunk = self.chunks.get(self.index(offset))?;
        let skipped = chunk.data.len() - (chunk.end - offset) as usize;
        Some(SessionOutput {
            offset,
            data: Bytes::copy_from_slice(&chunk.data[skipped..]),
            stderr: chunk.stderr,
        })
    }

    fn index(&self, offset: u64) -> usize {
        self.chunks.partition_point(|chunk| chunk.end <= offset)
    }
}
