//! Counts the bytes before and after decompression, and enforces the size and ratio limits.

use std::{
    cell::Cell,
    io::{self, Read},
    rc::Rc,
};

use super::Limits;

/// A byte count that a [`Counting`] shares with a [`Metered`].
pub(super) type Counter = Rc<Cell<u64>>;

/// Counts the bytes that are read through it.
pub(super) struct Counting<R> {
    inner: R,
    count: Counter,
}

impl<R> Counting<R> {
    pub(super) fn new(inner: R, count: Counter) -> Self {
        Self { inner, count }
    }
}

impl<R: Read> Read for Counting<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.count.set(self.count.get() + read as u64);
        Ok(read)
    }
}

/// The decompressed stream. Reading beyond a limit fails with an error that wraps a
/// [`LimitExceeded`].
pub(super) struct Metered<R> {
    inner: R,
    packed: Counter,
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
    /// Extracts the exceeded limit from an error of a [`Metered`].
    pub(super) fn from_error(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }
}

impl<R: Read> Metered<R> {
    pub(super) fn new(inner: R, packed: Counter, limits: &Limits) -> Self {
        Self {
            inner,
            packed,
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
        let allowed = self
            .packed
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

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.unpacked += read as u64;
        self.check().map_err(io::Error::other)?;
        Ok(read)
    }
}
