//! Counts the bytes before and after decompression, and enforces the size and ratio limits.

use std::{
    cell::Cell,
    io::{self, Read},
    rc::Rc,
};

use super::Limits;

/// A byte count that a [`ByteCountingReader`] shares with a [`LimitedReader`].
pub(super) type Counter = Rc<Cell<u64>>;

/// Counts the bytes that are read through it.
pub(super) struct ByteCountingReader<R> {
    inner: R,
    count: Counter,
}

impl<R> ByteCountingReader<R> {
    pub(super) fn new(inner: R, count: Counter) -> Self {
        Self { inner, count }
    }
}

impl<R: Read> Read for ByteCountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.count.set(self.count.get() + read as u64);
        Ok(read)
    }
}

/// The decompressed stream. Reading beyond a limit fails with an error that wraps a
/// [`LimitExceeded`].
pub(super) struct LimitedReader<R> {
    inner: R,
    compressed_bytes: Counter,
    unpacked: u64,
    limits: Limits,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LimitExceeded {
    #[error("too many bytes unpacked")]
    Size,
    #[error("the compression ratio is too high")]
    Ratio,
}

impl LimitExceeded {
    /// Extracts the exceeded limit from an error of a [`LimitedReader`].
    pub(super) fn from_error(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }
}

impl<R: Read> LimitedReader<R> {
    pub(super) fn new(inner: R, compressed_bytes: Counter, limits: &Limits) -> Self {
        Self {
            inner,
            compressed_bytes,
            unpacked: 0,
            limits: *limits,
        }
    }

    /// Returns the number of decompressed bytes so far.
    pub(super) fn unpacked(&self) -> u64 {
        self.unpacked
    }

    fn check(&self) -> Result<(), LimitExceeded> {
        let Limits {
            max_unpacked_bytes,
            max_compression_ratio,
            ratio_floor,
            ..
        } = self.limits;
        if self.unpacked > max_unpacked_bytes {
            return Err(LimitExceeded::Size);
        }
        // The ratio is not checked for the first `ratio_floor` decompressed bytes.
        let allowed = self
            .compressed_bytes
            .get()
            .saturating_mul(max_compression_ratio)
            .max(ratio_floor);
        if self.unpacked > allowed {
            Err(LimitExceeded::Ratio)
        } else {
            Ok(())
        }
    }
}

impl<R: Read> Read for LimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.unpacked += read as u64;
        self.check().map_err(io::Error::other)?;
        Ok(read)
    }
}
