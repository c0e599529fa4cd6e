//! Computes the digest of an object from a stream of bytes.
//!
//! An object (a stored file) is named by the sha256 of its bytes. The exception is a container
//! image layer, which is stored as [`MARKER`] followed by zstd data, and is named by the sha256 of
//! the decompressed data.

use std::io;

use fleet_images::Sha256;
use fleet_images::layer::{self, MARKER};
use zstd::stream::raw::{Decoder, Operation as _};

pub use fleet_model::ids::Digest;

#[derive(Default)]
pub struct Hasher {
    hash: Sha256,
    content: Content,
}

enum Content {
    /// This many bytes have arrived, and all match the marker.
    Undecided(usize),
    Plain,
    Layer(Decompressor),
    /// A layer that cannot be decompressed.
    Damaged,
}

impl Default for Content {
    fn default() -> Self {
        Self::Undecided(0)
    }
}

impl Hasher {
    pub fn update(&mut self, bytes: &[u8]) {
        match &mut self.content {
            Content::Undecided(matched_bytes) => {
                let expected = &MARKER[*matched_bytes..];
                if let Some(rest) = bytes.strip_prefix(expected) {
                    self.hash = Sha256::default();
                    self.content = Decompressor::new().map_or(Content::Damaged, Content::Layer);
                    return self.update(rest);
                }
                self.hash.update(bytes);
                self.content = match expected.starts_with(bytes) {
                    true => Content::Undecided(*matched_bytes + bytes.len()),
                    false => Content::Plain,
                };
            }
            Content::Plain => self.hash.update(bytes),
            Content::Layer(decompressor) => {
                if decompressor.feed(bytes, &mut self.hash).is_err() {
                    self.content = Content::Damaged;
                }
            }
            Content::Damaged => {}
        }
    }

    #[must_use]
    pub fn is_layer(&self) -> bool {
        matches!(self.content, Content::Layer(_) | Content::Damaged)
    }

    #[must_use]
    pub fn finish(self) -> Digest {
        match self.content {
            // No content has this digest, so every verification fails.
            Content::Damaged
            | Content::Layer(Decompressor {
                complete: false, ..
            }) => Digest::parse(&"0".repeat(64)).expect("a digest has 64 digits"),
            _ => self.hash.digest(),
        }
    }
}

struct Decompressor {
    decoder: Decoder<'static>,
    buffer: Vec<u8>,
    /// The number of decompressed bytes so far.
    size: u64,
    /// The input so far ends with a whole zstd frame.
    complete: bool,
}

impl Decompressor {
    fn new() -> io::Result<Self> {
        Ok(Self {
            decoder: Decoder::new()?,
            buffer: vec![0; 128 << 10],
            size: 0,
            complete: false,
        })
    }

    fn feed(&mut self, mut input: &[u8], hash: &mut Sha256) -> io::Result<()> {
        let mut more_output = false;
        while !input.is_empty() || more_output {
            let status = self.decoder.run_on_buffers(input, &mut self.buffer)?;
            hash.update(&self.buffer[..status.bytes_written]);
            input = &input[status.bytes_read..];
            self.complete = status.remaining == 0;
            more_output = !self.complete && status.bytes_written == self.buffer.len();
            self.size += status.bytes_written as u64;
            if self.size > layer::MAX_LAYER_BYTES {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
        }
        Ok(())
    }
}

/// The digest of bytes that are already in memory.
#[must_use]
pub fn of(bytes: &[u8]) -> Digest {
    let mut hasher = Hasher::default();
    hasher.update(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_is_named_by_its_uncompressed_content() {
        let tar: Vec<u8> = (0..1_u32 << 17)
            .flat_map(|n| (n % 251).to_le_bytes())
            .collect();
        let blob = [&MARKER[..], &zstd::encode_all(&tar[..], 3).unwrap()].concat();
        for chunk in [1, 7, MARKER.len(), blob.len()] {
            let mut hasher = Hasher::default();
            blob.chunks(chunk).for_each(|bytes| hasher.update(bytes));
            assert_eq!(hasher.finish(), of(&tar), "chunks of {chunk}");
        }
        assert_ne!(of(&blob[..blob.len() - 1]), of(&tar), "truncated");
        assert_ne!(of(&[&blob[..], b"x"].concat()), of(&tar), "extended");
        let short = &MARKER[..5];
        let expected = <sha2::Sha256 as sha2::Digest>::digest(short);
        assert_eq!(of(short).as_str(), format!("{expected:x}"));
    }

    #[test]
    fn the_digest_of_empty_input_matches_the_standard() {
        // FIPS 180-4, the empty message.
        let known = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(of(b"").as_str(), known);
    }
}
