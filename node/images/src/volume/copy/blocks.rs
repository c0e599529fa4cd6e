//! Reads a file in blocks and hashes them.
//!
//! The hash is XXH3 with 128 bits, as in rsync, and a random seed for each index. It is not
//! cryptographic, but a collision would affect only the volume of the app that has caused it.

use std::{fs::File, io, os::unix::fs::FileExt as _};

use fleet_wire::Wire;
use rustix::{fs::SeekFrom, io::Errno};
use twox_hash::XxHash3_128;

/// Blocks start at multiples of this size. The index has 24 bytes for each.
pub(super) const BLOCK: usize = 64 << 10;

pub(super) static ZEROS: [u8; BLOCK] = [0; BLOCK];

pub(super) fn is_zero(bytes: &[u8]) -> bool {
    bytes == &ZEROS[..bytes.len()]
}

/// The position and the hash of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub(super) struct BlockHash {
    #[wire(1)]
    pub(super) offset: u64,
    #[wire(2)]
    pub(super) low: u64,
    #[wire(3)]
    pub(super) high: u64,
}

impl BlockHash {
    pub(super) fn of(seed: u64, offset: u64, data: &[u8]) -> Self {
        let hash = XxHash3_128::oneshot_with_seed(seed ^ offset, data);
        let (low, high) = (hash as u64, (hash >> 64) as u64);
        Self { offset, low, high }
    }
}

/// Reads the blocks of a file that are not holes.
pub(super) struct Blocks<'a> {
    file: &'a File,
    size: u64,
    seed: u64,
    offset: u64,
    buffer: &'a mut [u8],
    /// A digest of the blocks so far. Zeros and holes have the same.
    pub(super) digest: u64,
}

impl<'a> Blocks<'a> {
    /// Reads `size` bytes, even if the file has grown or shrunk. `buffer` has room for a block.
    pub(super) fn new(file: &'a File, size: u64, seed: u64, buffer: &'a mut [u8]) -> Self {
        Self {
            file,
            size,
            seed,
            offset: 0,
            buffer,
            digest: 0,
        }
    }

    pub(super) fn next(&mut self) -> io::Result<Option<(BlockHash, &[u8])>> {
        self.next_before(self.size)
    }

    /// Returns the next block if it starts before `end`.
    pub(super) fn next_before(&mut self, end: u64) -> io::Result<Option<(BlockHash, &[u8])>> {
        let end = end.min(self.size);
        if self.offset >= end {
            return Ok(None);
        }
        let offset = match rustix::fs::seek(self.file, SeekFrom::Data(self.offset)) {
            Err(Errno::NXIO) => return Ok(None),
            data => data? / BLOCK as u64 * BLOCK as u64,
        };
        if offset >= end {
            return Ok(None);
        }
        self.offset = offset + BLOCK as u64;
        let data = &mut self.buffer[..(self.size - offset).min(BLOCK as u64) as usize];
        match self.file.read_exact_at(data, offset) {
            // The file has shrunk, so the next pass reads it again.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => data.fill(0),
            read => read?,
        }
        let hash = BlockHash::of(self.seed, offset, data);
        if !is_zero(data) {
            self.digest = self.digest.wrapping_add(hash.low);
        }
        Ok(Some((hash, data)))
    }
}
