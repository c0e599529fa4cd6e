//! Readers that decompress the layers of container images and verify their digests.

use std::io::{self, BufReader, Cursor, Read};

use flate2::bufread::MultiGzDecoder;
use fleet_storage::Digest;

use crate::{Error, Sha256, error::invalid};

/// The size limit of an uncompressed layer.
pub const MAX_LAYER_BYTES: u64 = 32 << 30;

pub(crate) const BUFFER: usize = 128 << 10;

/// The content of a stream that may be compressed with gzip or zstd.
pub(crate) struct Decompressor<'a> {
    content: Box<dyn Read + 'a>,
    pub(crate) is_compressed: bool,
}

impl<'a> Decompressor<'a> {
    /// Detects the format from the first bytes, because media types are often wrong or missing.
    pub(crate) fn new(input: impl Read + 'a) -> io::Result<Self> {
        let mut source = BufReader::with_capacity(BUFFER, ErrorTaggingReader(input));
        let magic = read_up_to(&mut source, 6)?;
        let source = Cursor::new(magic.clone()).chain(source);
        let (content, is_compressed): (Box<dyn Read + 'a>, _) = match magic[..] {
            [0x1f, 0x8b, ..] => (Box::new(MultiGzDecoder::new(source)), true),
            // A zstd frame or skippable frame. The decoder refuses windows over 128 MiB, which
            // bounds its memory.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                (Box::new(zstd::Decoder::with_buffer(source)?), true)
            }
            [0xfd, b'7', b'z', b'X', b'Z', 0] | [b'B', b'Z', b'h', _, b'1', b'A'] => {
                return Err(invalid("xz and bzip2 are not supported; use gzip or zstd"));
            }
            _ => (Box::new(source), false),
        };
        Ok(Self {
            content,
            is_compressed,
        })
    }
}

impl Read for Decompressor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.content.read(buffer).map_err(|error| {
            if error.get_ref().is_some_and(|inner| inner.is::<Error>()) {
                return error;
            }
            invalid(format!("compressed data is corrupt or truncated: {error}"))
        })
    }
}

/// Wraps read errors in [`Error`], to distinguish them from the errors of a decoder.
struct ErrorTaggingReader<R>(R);

impl<R: Read> Read for ErrorTaggingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wrap =
            |error: io::Error| io::Error::new(error.kind(), Error::io("read the image", error));
        self.0.read(buffer).map_err(wrap)
    }
}

/// The tar of a layer. Reading its end fails unless it has the expected digest.
pub(crate) struct VerifyingReader<'a> {
    tar: Decompressor<'a>,
    expected: &'a Digest,
    hasher: Sha256,
    length: u64,
}

impl<'a> VerifyingReader<'a> {
    pub(crate) fn new(input: impl Read + 'a, expected: &'a Digest) -> io::Result<Self> {
        Ok(Self {
            tar: Decompressor::new(input)?,
            expected,
            hasher: Sha256::default(),
            length: 0,
        })
    }
}

impl Read for VerifyingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.tar.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        self.length += count as u64;
        check_layer_size(self.length)?;
        if count == 0 && !buffer.is_empty() {
            let (expected, actual) = (self.expected.clone(), self.hasher.digest());
            if actual != expected {
                return Err(io::Error::other(Error::DigestMismatch { expected, actual }));
            }
        }
        Ok(count)
    }
}

pub(crate) fn check_layer_size(bytes: u64) -> io::Result<()> {
    if bytes > MAX_LAYER_BYTES {
        let limit = MAX_LAYER_BYTES >> 30;
        return Err(invalid(format!("a layer may contain at most {limit} GiB")));
    }
    Ok(())
}

/// Reads `limit` bytes, or fewer at the end of the input.
pub(crate) fn read_up_to(input: impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(limit.min(BUFFER));
    input.take(limit as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Passes the input to `consume` in chunks of [`BUFFER`] bytes. Only the last one can be shorter.
pub(crate) fn for_each_chunk(
    mut input: impl Read,
    mut consume: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    loop {
        let chunk = read_up_to(&mut input, BUFFER)?;
        if chunk.is_empty() {
            return Ok(());
        }
        consume(&chunk)?;
    }
}
