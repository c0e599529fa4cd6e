//! Records, the unit of storage. The supervisor sends records to the log store in the form in which
//! they are stored. Numbers are little-endian.
//!
//! ```text
//! length of the body: u32 | CRC-32C of the body: u32 | time: u64 | stream: u8 | source \n | lines
//! ```

use std::time::{SystemTime, UNIX_EPOCH};

use crate::{LogName, MAX_LINE, Source};

/// The largest encoded record with text from a [`Splitter`](crate::Splitter).
pub const MAX_RECORD: usize = MAX_LINE + 4096;

const HEADER: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    Out = 0,
    Err = 1,
    /// A notice of lost lines.
    System = 2,
}

/// The lines that one process wrote at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub time_us: u64,
    pub stream: Stream,
    /// The text form of a [`Source`].
    pub source: &'a str,
    /// One or more lines, with newlines between them.
    pub text: &'a [u8],
}

impl<'a> Record<'a> {
    pub(crate) fn size(&self) -> usize {
        HEADER + size_of::<u64>() + 1 + self.source.len() + 1 + self.text.len()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.size());
        bytes.extend_from_slice(&((self.size() - HEADER) as u32).to_le_bytes());
        bytes.resize(HEADER, 0);
        bytes.extend_from_slice(&self.time_us.to_le_bytes());
        bytes.push(self.stream as u8);
        bytes.extend_from_slice(self.source.as_bytes());
        bytes.push(b'\n');
        bytes.extend_from_slice(self.text);
        let checksum = crc32c::crc32c(&bytes[HEADER..]);
        bytes[4..HEADER].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// The record at the start of `bytes`, unless it is incomplete or damaged.
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let body = rest.get(..u32::from_le_bytes(*length) as usize)?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let (time, rest) = body.split_first_chunk()?;
        let (stream, rest) = rest.split_first()?;
        let end = memchr::memchr(b'\n', rest)?;
        Some(Self {
            time_us: u64::from_le_bytes(*time),
            stream: match stream {
                0 => Stream::Out,
                1 => Stream::Err,
                _ => Stream::System,
            },
            source: str::from_utf8(&rest[..end]).ok()?,
            text: &rest[end + 1..],
        })
    }

    /// The records with their offsets, up to the first that is incomplete or damaged.
    pub(crate) fn decode_all(bytes: &'a [u8]) -> impl Iterator<Item = (usize, Self)> {
        let mut end = 0;
        std::iter::from_fn(move || {
            let (offset, record) = (end, Self::decode(&bytes[end..])?);
            end += record.size();
            Some((offset, record))
        })
    }

    /// The lines without their endings, LF or CRLF.
    pub(crate) fn lines(self) -> impl Iterator<Item = &'a [u8]> {
        let mut start = 0;
        let ends = memchr::memchr_iter(b'\n', self.text).chain([self.text.len()]);
        ends.map(move |end| {
            let line = &self.text[std::mem::replace(&mut start, end + 1)..end];
            line.strip_suffix(b"\r").unwrap_or(line)
        })
    }

    pub(crate) fn log_name(&self) -> Option<LogName> {
        Source::parse(self.source)?.log_name()
    }
}

/// Microseconds since 1970.
#[must_use]
pub fn micros(time: SystemTime) -> u64 {
    let elapsed = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}
