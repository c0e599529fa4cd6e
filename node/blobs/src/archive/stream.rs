//! The tar stream, read block by block. It enforces the limits of the size and of the compression
//! ratio, and its errors name the entry being read.

use std::{
    cell::Cell,
    io::{self, Read},
    rc::Rc,
};

use fleet_images::tar_header::{self, Header};

use super::{Error, Format, Limits, decompress, header::BLOCK};

pub(super) struct Stream<'a> {
    inner: Box<dyn Read + 'a>,
    format: Format,
    limits: Limits,
    /// The bytes so far, before and after decompression.
    compressed: Rc<Cell<u64>>,
    unpacked: u64,
    /// The printable name of the current entry, for errors.
    entry: Option<String>,
}

impl<'a> Stream<'a> {
    pub(super) fn open(reader: impl Read + 'a, limits: &Limits) -> Result<Self, Error> {
        let compressed = Rc::default();
        let (format, inner) = decompress::open(reader, Rc::clone(&compressed))?;
        Ok(Self {
            inner,
            format,
            limits: *limits,
            compressed,
            unpacked: 0,
            entry: None,
        })
    }

    /// Sets the entry that later errors name.
    pub(super) fn set_current_entry(&mut self, entry: String) {
        self.entry = Some(entry);
    }

    /// Returns the number of decompressed bytes so far.
    pub(super) fn unpacked(&self) -> u64 {
        self.unpacked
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
        let limit = self.limits.max_unpacked_bytes;
        if self
            .unpacked
            .checked_add(size)
            .is_none_or(|end| end > limit)
        {
            let entry = self.entry.clone();
            return Err(Error::TooLarge { entry, limit });
        }
        Ok(())
    }

    /// Counts decompressed bytes, and fails if they exceed a limit.
    fn count(&mut self, bytes: usize) -> Result<(), Error> {
        self.unpacked += bytes as u64;
        self.check_size(0)?;
        let limit = self.limits.max_compression_ratio;
        let allowed = self.compressed.get().saturating_mul(limit);
        if self.unpacked > allowed.max(self.limits.ratio_floor) {
            let entry = self.entry.clone();
            return Err(Error::Bomb { entry, limit });
        }
        Ok(())
    }

    /// Reads until `buffer` is full or the stream ends. Returns the number of bytes.
    pub(super) fn fill(&mut self, buffer: &mut [u8]) -> Result<usize, Error> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.inner.read(&mut buffer[filled..]) {
                Ok(0) => break,
                Ok(read) => {
                    self.count(read)?;
                    filled += read;
                }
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
}

/// The content of one entry. It is empty unless the entry is a regular file.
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

    /// Appends to `content` until that has at least `enough` bytes, or the file ends.
    pub(super) fn append_to(&mut self, content: &mut Vec<u8>, enough: u64) -> Result<(), Error> {
        let mut buffer = [0; 16 << 10];
        while self.remaining > 0 && (content.len() as u64) < enough {
            let read = self.read(&mut buffer)?;
            content.extend_from_slice(&buffer[..read]);
        }
        Ok(())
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
