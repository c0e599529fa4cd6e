//! TLS session tickets. All ingresses share the keys, so any of them can resume a session.

use std::fmt;

use ring::aead::NONCE_LEN;

use crate::seal::{decrypt, encrypt};

/// The length of the key id at the start of every ticket.
const ID_BYTES: usize = 8;

/// The keys that decrypt tickets. One of them encrypts new tickets. A rotation creates a new value.
pub struct TicketKeys {
    current: u64,
    keys: Vec<(u64, [u8; 32])>,
    lifetime_seconds: u32,
}

impl TicketKeys {
    /// `current` is the id of the key that encrypts. If that key is missing, no tickets are issued.
    /// `lifetime_seconds` is how long clients may keep a ticket.
    #[must_use]
    pub fn new(
        keys: impl IntoIterator<Item = (u64, [u8; 32])>,
        current: u64,
        lifetime_seconds: u32,
    ) -> Self {
        Self {
            current,
            keys: keys.into_iter().collect(),
            lifetime_seconds,
        }
    }

    pub(super) fn lifetime_seconds(&self) -> u32 {
        self.lifetime_seconds
    }

    fn key(&self, id: u64) -> Option<&[u8; 32]> {
        self.keys
            .iter()
            .find(|(known, _)| *known == id)
            .map(|(_, key)| key)
    }

    /// Encrypts with a random 96-bit nonce. A key is used for half a day. At 10,000 handshakes per
    /// second, the probability of a nonce collision is below 2^-39.
    pub(super) fn seal(&self, plain: &[u8]) -> Option<Vec<u8>> {
        let key = self.key(self.current)?;
        let id = self.current.to_be_bytes();
        let nonce: [u8; NONCE_LEN] = rand::random();
        Some(encrypt(key, nonce, id, [&id, &nonce], plain))
    }

    /// `ticket` is untrusted input.
    pub(super) fn open(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let (id, rest) = ticket.split_first_chunk::<ID_BYTES>()?;
        let (nonce, text) = rest.split_first_chunk::<NONCE_LEN>()?;
        decrypt(self.key(u64::from_be_bytes(*id))?, *nonce, id, text)
    }
}

impl fmt::Debug for TicketKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TicketKeys(current {})", self.current)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn keys(ids: &[u64], current: u64) -> TicketKeys {
        TicketKeys::new(ids.iter().map(|id| (*id, [*id as u8; 32])), current, 60)
    }

    #[test]
    fn a_ticket_stays_valid_on_other_ingresses_across_a_rotation() {
        let ticket = keys(&[1, 2], 1).seal(b"session").unwrap();
        for (ids, opens) in [(&[1, 2][..], true), (&[1, 2, 3], true), (&[2, 3, 4], false)] {
            let opened = keys(ids, ids[1]).open(&ticket);
            assert_eq!(opened.as_deref() == Some(b"session"), opens, "{ids:?}");
        }
        // The first ingress to learn of a rotation encrypts with a key that the others already
        // have.
        let ticket_of_new_key = keys(&[1, 2, 3], 2).seal(b"session").unwrap();
        assert!(keys(&[1, 2], 1).open(&ticket_of_new_key).is_some());
    }

    #[test]
    fn a_modified_ticket_is_refused() {
        let keys = keys(&[1, 2], 1);
        let ticket = keys.seal(b"session").unwrap();
        assert!(!ticket.windows(7).any(|window| window == b"session"));
        for at in 0..ticket.len() {
            let mut other = ticket.clone();
            other[at] ^= 1;
            assert_eq!(keys.open(&other), None, "byte {at}");
            assert_eq!(keys.open(&ticket[..at]), None, "cut at {at}");
        }
        assert_eq!(
            self::keys(&[], 1).seal(b"session"),
            None,
            "no key, no ticket"
        );
    }
}
