//! The token with which a machine joins a cluster.
//!
//! The format is `fj1.<roles>.<fingerprint>.<id>.<secret>.<check>`. The fingerprint lets the
//! machine verify the cluster before it sends anything. The secret proves to the cluster that an
//! operator admitted the machine. There is no form without the fingerprint, because any server
//! could then impersonate the cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::{Fingerprint, base32, hex, sha256};

const PREFIX: &str = "fj1";

#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The roles that the machine may have: "control", "worker", "ingress".
    pub roles: BTreeSet<String>,
    /// The fingerprint of the cluster's certificate authority.
    pub authority: Fingerprint,
    /// The key by which the cluster looks up the token. It has 40 random bits and is not secret.
    pub id: String,
    secret: [u8; 32],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("this is not a join token: it must start with fj1.")]
    Malformed,
    #[error("a character of this join token is wrong or missing")]
    Damaged,
}

impl JoinToken {
    #[must_use]
    pub fn generate(roles: BTreeSet<String>, authority: Fingerprint) -> Self {
        Self {
            roles,
            authority,
            id: base32::encode(&rand::random::<[u8; 5]>()),
            secret: rand::random(),
        }
    }

    /// Returns the SHA-256 of the secret in hexadecimal, which is what the cluster stores. The
    /// secret has 256 random bits, so a plain hash is sufficient.
    #[must_use]
    pub fn digest(&self) -> String {
        Self::digest_of(&self.secret)
    }

    /// Returns the digest of a received secret.
    #[must_use]
    pub fn digest_of(secret: &[u8]) -> String {
        hex(&sha256(secret))
    }

    /// Returns the secret. It may only be sent to an authenticated node of the cluster.
    #[must_use]
    pub fn secret(&self) -> &[u8; 32] {
        &self.secret
    }

    /// Returns the whole token, including the secret.
    #[must_use]
    pub fn reveal(&self) -> String {
        let body = self.body();
        let check = crc32c::crc32c(body.as_bytes()).to_be_bytes();
        format!("{body}.{}", base32::encode(&check))
    }

    fn body(&self) -> String {
        let roles: Vec<_> = self.roles.iter().map(String::as_str).collect();
        let secret = base32::encode(&self.secret);
        let (roles, Self { authority, id, .. }) = (roles.join("+"), self);
        format!("{PREFIX}.{roles}.{authority}.{id}.{secret}")
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        if !text.starts_with("fj1.") {
            return Err(TokenError::Malformed);
        }
        let parts: Vec<&str> = text.split('.').collect();
        let &[_, roles, authority, id, secret, _] = parts.as_slice() else {
            return Err(TokenError::Damaged);
        };
        let token = Self {
            roles: roles.split('+').map(str::to_owned).collect(),
            authority: authority.parse().map_err(|_| TokenError::Damaged)?,
            id: id.to_owned(),
            secret: base32::decode(secret).ok_or(TokenError::Damaged)?,
        };
        // This verifies the checksum and that the spelling is canonical.
        match token.reveal() == text {
            true => Ok(token),
            false => Err(TokenError::Damaged),
        }
    }
}

/// Omits the secret.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", self.id)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use proptest::prelude::*;

    use super::*;

    fn token() -> JoinToken {
        let roles = ["control", "worker"].map(str::to_owned);
        JoinToken::generate(roles.into(), Fingerprint::new(rand::random()))
    }

    #[test]
    fn a_token_round_trips_and_debug_hides_the_secret() {
        let token = token();
        let text = token.reveal();
        assert!(text.starts_with("fj1.control+worker."), "{text}");
        assert_eq!(text.parse::<JoinToken>().unwrap(), token);
        assert_eq!(format!(" {text}\n").parse::<JoinToken>().unwrap(), token);
        assert!(!format!("{token:?}").contains(&base32::encode(&token.secret)));
        assert_eq!("secret".parse::<JoinToken>(), Err(TokenError::Malformed));
    }

    proptest! {
        #[test]
        fn one_flipped_bit_is_noticed(at: prop::sample::Index, bit in 0..7_u8) {
            let mut text = token().reveal().into_bytes();
            let at = at.index(text.len());
            text[at] ^= 1 << bit;
            let text = String::from_utf8(text).unwrap();
            prop_assert!(text.parse::<JoinToken>().is_err(), "{text:?}");
        }

        #[test]
        fn parsing_never_panics(text in "fj1\\.[a-z.+]{0,200}|.{0,80}") {
            let _ = text.parse::<JoinToken>();
        }
    }
}
