//! The tar stream, read block by block, with errors that name the entry being read.

use std::io::{self, Read};

use fleet_images::tar_header::{self, Header};

use super::{
    Error, Format, Limits, decompress,
    header::BLOCK,
    meter::{LimitExceeded, LimitedReader},
};

pub(super) struct Stream<'a> {
    inner: LimitedReader<Box<dyn Read + 'a>>,
    format: Format,
    limits: Limits,
    /// The printable name of the current entry, for errors.
    entry: Option<String>,
}

impl<'a> Stream<'a> {
    pub(super) fn open(reader: impl Read + 'a, limits: &Limits) -> Result<Self, Error> {
        let (format, inner) = decompress::open(reader, limits)?;
        Ok(Self {
            inner,
            format,
            limits: *limits,
            entry: None,
        })
    }

    /// Sets the entry that later errors name.
    pub(super) fn set_current_entry(&mut self, entry: String) {
        self.entry = Some(entry);
    }

    /// Returns the number of decompressed bytes so far.
    pub(super) fn unpacked(&self) -> u64 {
        self.inner.unpacked()
    }

    /// Returns the next header, or `None` at the end marker. An archive without the marker is
    /// truncated.
    pub(super) fn header(&mut self) -> Result<Option<Header>, Error> {
        use tar_header::Error::{Checksum, Io, Number, TooLarge, Truncated};
        Header::read(&mut Body::new(self, u64::MAX)).map_err(|error| match error {
            Io(error) => error
                .downcast()
                .unwrap_or_else(|source| Error::Read { source }),
            Truncated => self.truncated(),
            Checksum => self.malformed("a header's checksum does not match"),
            Number => self.malformed("a number is not octal"),
            TooLarge => self.malformed("a record is too large"),
        })
    }

    /// Refuses a body of `size` bytes, before any of it is read, if the archive would then exceed
    /// `max_unpacked_bytes`.
    pub(super) fn check_size(&self, size: u64) -> Result<(), Error> {
        match self.unpacked().checked_add(size) {
            Some(end) if end <= self.limits.max_unpacked_bytes => Ok(()),
            _ => Err(self.limit_error(LimitExceeded::Size)),
        }
    }

    /// Reads until `buffer` is full or the stream ends. Returns the number of bytes.
    pub(super) fn fill(&mut self, buffer: &mut [u8]) -> Result<usize, Error> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.inner.read(&mut buffer[filled..]) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(self.read_error(error)),
            }
        }
        Ok(filled)
    }

    /// Like [`Stream::fill`], but an early end means that the archive is truncated.
    pub(super) fn fill_exact(&mut self, buffer: &mut [u8]) -> Result<(), Error> {
        if self.fill(buffer)? < buffer.len() {
            return Err(self.truncated());
        }
        Ok(())
    }

    pub(super) fn truncated(&self) -> Error {
        Error::Truncated {
            entry: self.entry.clone(),
        }
    }

    pub(super) fn malformed(&self, problem: &'static str) -> Error {
        Error::Malformed {
            entry: self.entry.clone(),
            problem,
        }
    }

    fn read_error(&self, source: io::Error) -> Error {
        if let Some(limit_error) = LimitExceeded::from_error(&source) {
            return self.limit_error(limit_error);
        }
        match (source.kind(), self.format) {
            (io::ErrorKind::UnexpectedEof, _) => self.truncated(),
            (_, Format::Tar) => Error::Read { source },
            (_, format) => Error::Decompress {
                format,
                entry: self.entry.clone(),
                source,
            },
        }
    }

    fn limit_error(&self, limit_error: LimitExceeded) -> Error {
        let entry = self.entry.clone();
        match limit_error {
            LimitExceeded::Size => Error::TooLarge {
                entry,
                limit: self.limits.max_unpacked_bytes,
            },
            LimitExceeded::Ratio => Error::Bomb {
                entry,
                limit: self.limits.max_compression_ratio,
            },
        }
    }
}

/// The content of one regular file.
pub(super) struct Body<'s, 'a> {
    stream: &'s mut Stream<'a>,
    remaining: u64,
}

impl<'s, 'a> Body<'s, 'a> {
    pub(super) fn new(stream: &'s mut Stream<'a>, size: u64) -> Self {
        Self {
            stream,
            remaining: size,
        }
    }

    /// Returns the number of unread bytes.
    pub(super) fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Reads the next bytes of the file. Returns 0 at its end.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> Result<usize, Error> {
        let wanted = usize::try_from(self.remaining)
            .map_or(buffer.len(), |remaining| remaining.min(buffer.len()));
        self.stream.fill_exact(&mut buffer[..wanted])?;
        self.remaining -= wanted as u64;
        Ok(wanted)
    }

    /// Skips the rest of the file.
    pub(super) fn skip(&mut self) -> Result<(), Error> {
        let mut buffer = [0; 16 * BLOCK];
        while self.read(&mut buffer)? > 0 {}
        Ok(())
    }
}

/// An error wraps an [`Error`].
impl Read for Body<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Body::read(self, buffer).map_err(io::Error::other)
    }
}
