//! Layers as blobs and as overlayfs directories.
//!
//! A layer blob is [`MARKER`] followed by the layer's tar, compressed with zstd. Its name is the
//! digest of the uncompressed tar (the diffID), so the source's compression does not affect it.

#[cfg(feature = "node")]
pub(crate) mod directory;
#[cfg(feature = "node")]
pub(crate) mod extract;
#[cfg(feature = "node")]
pub(crate) mod metadata;
#[cfg(feature = "node")]
pub(crate) mod unpack;

use std::io::{self, Read, Write};

use fleet_storage::Digest;

#[cfg(feature = "node")]
pub use self::{directory::Root, extract::write, unpack::unpack};
use crate::stream::{VerifyingReader, for_each_chunk};
pub use crate::{Error, stream::MAX_LAYER_BYTES};

/// Distinguishes layers from other blobs. It is a skippable frame, so `zstd -d` reads the blob.
pub const MARKER: [u8; 21] = *b"\x50\x2a\x4d\x18\x0d\0\0\0fleet-layer-1";

const ZSTD_LEVEL: i32 = 3;

/// Converts a tar, plain or compressed with gzip or zstd, to a blob and returns the blob's size.
///
/// The same tar always gives the same bytes. After an error the caller must discard the output.
pub fn encode(input: impl Read, expected: &Digest, out: impl Write) -> Result<u64, Error> {
    VerifyingReader::new(input, expected)
        .and_then(|tar| compress(tar, out))
        .map_err(|error| Error::io(format!("store layer {expected:.12}"), error))
}

fn compress(tar: impl Read, mut out: impl Write) -> io::Result<u64> {
    let mut size = 0;
    let mut drain = |compressed: &mut Vec<u8>| {
        size += compressed.len() as u64;
        out.write_all(compressed).map(|()| compressed.clear())
    };
    let mut encoder = zstd::Encoder::new(MARKER.to_vec(), ZSTD_LEVEL)?;
    // Fixed chunks make the output independent of how the input arrives.
    for_each_chunk(tar, |chunk| {
        encoder.write_all(chunk)?;
        drain(encoder.get_mut())
    })?;
    drain(&mut encoder.finish()?)?;
    out.flush()?;
    Ok(size)
}
