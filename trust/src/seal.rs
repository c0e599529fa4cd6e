//! Encrypts the secrets in the replicated state, and thus in Raft snapshots and backups. The
//! cluster key is stored only in a file on each control node.
//!
//! To seal is to encrypt and authenticate, and to open is the reverse.

use std::fmt;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

/// The format version, which is the first byte of every sealed value.
const VERSION: u8 = 1;

/// The 32-byte cluster key.
#[derive(Clone)]
pub struct ClusterKey([u8; 32]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    #[error("not a cluster key: 64 hexadecimal digits expected")]
    Malformed,
    #[error(
        "cannot decrypt the value: the cluster key or the purpose is wrong, or the data is damaged"
    )]
    Undecryptable,
}

impl ClusterKey {
    #[must_use]
    pub fn generate() -> Self {
        Self(rand::random())
    }

    /// Parses the output of [`ClusterKey::reveal`].
    pub fn parse(text: &str) -> Result<Self, SealError> {
        let text = text.trim();
        let mut key = [0; 32];
        if text.len() != 64 || !text.is_ascii() {
            return Err(SealError::Malformed);
        }
        for (at, byte) in key.iter_mut().enumerate() {
            let digits = text.get(at * 2..at * 2 + 2).ok_or(SealError::Malformed)?;
            *byte = u8::from_str_radix(digits, 16).map_err(|_| SealError::Malformed)?;
        }
        Ok(Self(key))
    }

    /// Returns the key in hexadecimal. It may only be written to a file with mode 0600, or sent
    /// over TLS to a control node.
    #[must_use]
    pub fn reveal(&self) -> String {
        crate::hex(&self.0)
    }

    /// Encrypts `plain`. The result can only be opened with the same `purpose`.
    #[must_use]
    pub fn seal(&self, purpose: &str, plain: &[u8]) -> Vec<u8> {
        // A random 96-bit nonce collides after about 2^48 uses, and a cluster seals few values.
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut text = plain.to_vec();
        let sealed = self.key().and_then(|key| {
            let nonce = Nonce::assume_unique_for_key(nonce);
            key.seal_in_place_append_tag(nonce, Aad::from(purpose), &mut text)
                .ok()
        });
        debug_assert!(sealed.is_some(), "only 256 GiB and more cannot be sealed");
        [&[VERSION][..], &nonce, &text].concat()
    }

    /// # Errors
    /// If the value is damaged, or was not sealed with this key for this purpose.
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        self.decrypt(purpose, sealed)
            .ok_or(SealError::Undecryptable)
    }

    fn decrypt(&self, purpose: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let rest = sealed.strip_prefix(&[VERSION])?;
        let (nonce, text) = rest.split_first_chunk::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let (key, mut text) = (self.key()?, text.to_vec());
        let plain = key.open_in_place(nonce, Aad::from(purpose), &mut text);
        Some(plain.ok()?.to_vec())
    }

    /// Derives a secret that is the same on all control nodes and reveals nothing about this key.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        let mut secret = [0; 32];
        secret.copy_from_slice(hmac::sign(&key, purpose.as_bytes()).as_ref());
        secret
    }

    /// Never `None`, because any 32 bytes are a valid key.
    fn key(&self) -> Option<LessSafeKey> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.0).ok()?;
        Some(LessSafeKey::new(key))
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_and_purpose_open() {
        let key = ClusterKey::generate();
        let sealed = key.seal("a", b"plain");
        assert!(!sealed.windows(5).any(|window| window == b"plain"));
        assert_eq!(key.open("a", &sealed).as_deref(), Ok(&b"plain"[..]));
        assert_eq!(key.open("b", &sealed), Err(SealError::Undecryptable));
        assert_eq!(
            ClusterKey::generate().open("a", &sealed),
            Err(SealError::Undecryptable)
        );
        for at in 0..sealed.len() {
            let mut other = sealed.clone();
            other[at] ^= 1;
            assert_eq!(key.open("a", &other), Err(SealError::Undecryptable));
            assert!(key.open("a", &sealed[..at]).is_err());
        }
        let again = ClusterKey::parse(&key.reveal());
        assert_eq!(
            again.map(|key| key.open("a", &sealed)),
            Ok(Ok(b"plain".to_vec()))
        );
    }

    /// The SSH host key is a derived secret, so a different result would change it in every
    /// cluster.
    #[test]
    fn derived_secrets_are_stable() {
        assert_eq!(
            ClusterKey(ClusterKey([1; 32]).derive("a")).reveal(),
            "8fed454e4af2e38d7a0c4f0345a12d8ca418554236df19d57b6a239c212bd8ea"
        );
    }

    #[test]
    fn a_malformed_key_is_refused() {
        for text in ["", "00", &"g".repeat(64), &"é".repeat(32)] {
            assert_eq!(ClusterKey::parse(text).err(), Some(SealError::Malformed));
        }
    }
}
