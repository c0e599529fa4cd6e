//! The recovery key, and the names that are derived from it.

use std::fmt;

use age::{secrecy::ExposeSecret as _, x25519};
use fleet_blobs::Digest;
use ring::hmac;

use crate::Error;

/// The age identity that decrypts the backups of a cluster. Its public half is secret too, because
/// age does not identify the writer of a file.
#[derive(Clone)]
pub struct RecoveryKey(x25519::Identity);

impl RecoveryKey {
    #[must_use]
    #[expect(
        deprecated,
        reason = "Debian's age cannot read a post-quantum key, and an attack on X25519 needs the public half"
    )]
    pub fn generate() -> Self {
        Self(x25519::Identity::generate())
    }

    /// Parses the output of [`Self::reveal`], or an identity file of age, which can have comments.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut lines = text.lines().map(str::trim);
        let line = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
        let parsed = line.unwrap_or_default().to_ascii_uppercase().parse();
        parsed.map(Self).map_err(|_| {
            let hint = "it has 74 characters and begins with AGE-SECRET-KEY-1";
            Error::invalid("the recovery key is incomplete or mistyped", hint)
        })
    }

    #[must_use]
    pub fn reveal(&self) -> String {
        self.0.to_string().expose_secret().to_owned()
    }

    /// Identifies the key without revealing it. It is part of the name of every object, so that
    /// pruning leaves the objects of another key alone.
    #[must_use]
    pub fn id(&self) -> String {
        self.hash("id", 4)
    }

    /// Returns the name of a blob in the bucket. A plain digest would tell the provider which
    /// public images and files the cluster has.
    pub(crate) fn blob_name(&self, digest: &Digest) -> String {
        format!("{}-{}", self.id(), self.hash(&format!("blob {digest}"), 32))
    }

    pub(crate) fn identity(&self) -> &x25519::Identity {
        &self.0
    }

    fn hash(&self, text: &str, bytes: usize) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.reveal().as_bytes());
        let tag = hmac::sign(&key, text.as_bytes());
        fleet_trust::hex(&tag.as_ref()[..bytes])
    }
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecoveryKey({})", self.id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "AGE-SECRET-KEY-17W2VXWFXPH6HZAJGVX3EDV998GVJ3HRHLVC4830CDNA9W8KU6HDSE8FDZK";

    /// Other names would make existing backups unreadable. The values are from Python's `hmac`.
    #[test]
    fn names_are_stable() {
        let key = RecoveryKey::parse(KEY).unwrap();
        assert_eq!(
            key.blob_name(&fleet_blobs::digest::of(b"")),
            "618e83b2-09e6e4673f59fbe0dc21f8b8200931a455ebe5e1b824d12da9481071d3bc299a"
        );
    }

    #[test]
    fn a_key_file_is_accepted_and_a_typo_is_not() {
        let file = format!("# created: today\r\n\r\n {} \r\n", KEY.to_lowercase());
        assert_eq!(RecoveryKey::parse(&file).unwrap().reveal(), KEY);
        for wrong in ["", &KEY[..73], &KEY.replace("KEY-1", "KEY-1Q")] {
            assert!(RecoveryKey::parse(wrong).is_err(), "{wrong}");
        }
    }
}
