//! Buffers the latest output of running build steps in the leader's memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use fleet_model::ids::BuildId;

/// The buffer size per step. A reader that falls further behind can read the stored log later.
const BUFFER_BYTES: usize = 1 << 20;

/// The maximum number of bytes that one read returns.
const CHUNK_BYTES: usize = 64 << 10;

/// A chunk of a step's output.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) build: BuildId,
    /// The number of the attempt at this step. A retry has a higher number and its own log.
    pub(crate) attempt: u32,
    /// The position of `data` in the log of the attempt.
    pub(crate) offset: u64,
    pub(crate) data: Bytes,
    /// Whether this is the first chunk since the worker connected. It replaces the buffered output.
    pub(crate) first: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Outputs(BTreeMap<BuildId, Tail>);

/// The end of one log.
#[derive(Debug, Default)]
struct Tail {
    attempt: u32,
    /// The byte offset of `data` in the log.
    begin: u64,
    data: Vec<u8>,
}

impl Outputs {
    pub(crate) fn append(&mut self, chunk: Output) {
        let tail = self.0.entry(chunk.build).or_default();
        let end = tail.begin + tail.data.len() as u64;
        if chunk.attempt < tail.attempt {
            return;
        }
        if chunk.first || chunk.attempt > tail.attempt || chunk.offset != end {
            tail.attempt = chunk.attempt;
            tail.begin = chunk.offset;
            tail.data.clear();
        }
        tail.data.extend_from_slice(&chunk.data);
        tail.trim();
    }

    /// Returns the offset and bytes of the output from `offset` on, or from the start of the buffer
    /// if that is later. Returns at most [`CHUNK_BYTES`].
    pub(crate) fn read(&self, build: &BuildId, offset: u64) -> (u64, Bytes) {
        let Some(tail) = self.0.get(build) else {
            return (offset, Bytes::new());
        };
        let begin = offset.max(tail.begin);
        let skip = usize::try_from(begin - tail.begin).unwrap_or(usize::MAX);
        let rest = tail.data.get(skip..).unwrap_or_default();
        let bytes = &rest[..rest.len().min(CHUNK_BYTES)];
        (begin, Bytes::copy_from_slice(bytes))
    }

    pub(crate) fn retain(&mut self, is_running: impl Fn(&BuildId) -> bool) {
        self.0.retain(|build, _| is_running(build));
    }
}

impl Tail {
    /// If the buffer is too large, drops the excess and the rest of the line that it ends in.
    fn trim(&mut self) {
        let excess = self.data.len().saturating_sub(BUFFER_BYTES);
        if excess == 0 {
            return;
        }
        let line = self.data[excess..].iter().position(|byte| *byte == b'\n');
        let cut = line.map_or(self.data.len(), |line| excess + line + 1);
        self.data.drain(..cut);
        self.begin += cut as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build() -> BuildId {
        BuildId::from_index(1)
    }

    fn chunk(attempt: u32, offset: u64, data: &str, first: bool) -> Output {
        let data = Bytes::copy_from_slice(data.as_bytes());
        Output {
            build: build(),
            attempt,
            offset,
            data,
            first,
        }
    }

    fn all(outputs: &Outputs, mut offset: u64) -> String {
        let mut text = Vec::new();
        loop {
            let (begin, bytes) = outputs.read(&build(), offset);
            if bytes.is_empty() {
                return String::from_utf8_lossy(&text).into_owned();
            }
            text.extend_from_slice(&bytes);
            offset = begin + bytes.len() as u64;
        }
    }

    #[test]
    fn a_reconnect_or_new_attempt_replaces_the_buffered_output() {
        let mut outputs = Outputs::default();
        outputs.append(chunk(1, 0, "one\n", true));
        outputs.append(chunk(1, 4, "two\n", false));
        assert_eq!(all(&outputs, 0), "one\ntwo\n");
        assert_eq!(all(&outputs, 4), "two\n");
        assert_eq!(all(&outputs, 99), "");
        outputs.append(chunk(1, 4, "two\nthree\n", true));
        assert_eq!(all(&outputs, 0), "two\nthree\n");
        outputs.append(chunk(2, 0, "again\n", false));
        outputs.append(chunk(1, 14, "late\n", false));
        assert_eq!(all(&outputs, 0), "again\n");
        outputs.retain(|_| false);
        assert_eq!(all(&outputs, 0), "");
    }

    #[test]
    fn the_buffer_keeps_the_last_complete_lines() {
        let mut outputs = Outputs::default();
        let line = "x".repeat(9_999) + "\n";
        for number in 0..200_u64 {
            outputs.append(chunk(1, number * 10_000, &line, number == 0));
        }
        let buffered = all(&outputs, 0);
        assert!(buffered.len() <= BUFFER_BYTES && buffered.len() > BUFFER_BYTES - 20_000);
        assert_eq!(buffered.len() % 10_000, 0);
        assert_eq!(outputs.read(&build(), 0).0 % 10_000, 0);
    }
}
