//! The SHA-256 of large streams.

use std::io;

use fleet_storage::Digest;
use ring::digest::{Context, SHA256};

/// Hashing takes most of the time in which a node receives and unpacks an image. This uses ring,
/// because the crate `sha2` has no assembly for processors without SHA instructions.
#[derive(Clone)]
pub struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Sha256 {
    #[must_use]
    pub fn of(bytes: &[u8]) -> Digest {
        let mut hash = Self::default();
        hash.update(bytes);
        hash.digest()
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the digest of the bytes so far.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let bytes = self.0.clone().finish();
        let hex = data_encoding::HEXLOWER.encode(bytes.as_ref());
        Digest::parse(&hex).expect("SHA-256 has 64 hex digits")
    }
}

impl io::Write for Sha256 {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
