//! Encrypts the Raft log, Raft snapshots and single secrets in the replicated state. The cluster key
//! is stored only in a file on each control node.
//!
//! To seal is to encrypt and authenticate, and to open is the reverse.

use std::fmt;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

/// The format version, which is the first byte of every sealed value.
const VERSION: u8 = 1;
const SALT_BYTES: usize = 16;

/// The cluster key, with those before it, which old backups need.
#[derive(Clone)]
pub struct ClusterKey {
    /// Oldest first.
    all: Vec<Key>,
    sealing: Key,
    deriving: Key,
}

#[derive(Clone)]
struct Key {
    secret: [u8; 32],
    hmac: hmac::Key,
    id: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    #[error("not a cluster key: 64 hexadecimal digits expected")]
    Malformed,
    #[error(
        "cannot decrypt the value: the cluster key or the purpose is wrong, or the data is damaged"
    )]
    Undecryptable,
    #[error(
        "this node lacks the cluster key {0:016x}; replace its trust/cluster-key with the output of `fleet cluster key export`"
    )]
    Missing(u64),
}

impl ClusterKey {
    #[must_use]
    pub fn generate() -> Self {
        Self::single(Key::new(rand::random()))
    }

    fn single(key: Key) -> Self {
        Self {
            all: vec![key.clone()],
            sealing: key.clone(),
            deriving: key,
        }
    }

    /// Parses the output of [`ClusterKey::reveal`].
    pub fn parse(text: &str) -> Result<Self, SealError> {
        let mut words = text.split_whitespace();
        let mut last = Key::parse(words.next().unwrap_or_default())?;
        let mut keys = Self::single(last.clone());
        for word in words {
            match word {
                "seal" => keys.sealing = last.clone(),
                "derive" => keys.deriving = last.clone(),
                _ => {
                    last = Key::parse(word)?;
                    keys.all.push(last.clone());
                }
            }
        }
        Ok(keys)
    }

    /// Returns one key per line, in hexadecimal. The words `seal` and `derive` follow the keys with
    /// these uses, unless that is the first. The text may only be written to a file with mode 0600,
    /// or sent over TLS to a control node or an admin.
    #[must_use]
    pub fn reveal(&self) -> String {
        let line = |(at, key): (usize, &Key)| {
            let word = |used: &Key, word| {
                if at > 0 && used.id == key.id {
                    word
                } else {
                    ""
                }
            };
            crate::hex(&key.secret) + word(&self.sealing, " seal") + word(&self.deriving, " derive")
        };
        Vec::from_iter(self.all.iter().enumerate().map(line)).join("\n")
    }

    /// The id of the key that seals.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.sealing.id
    }

    /// Makes the keys of `other` available for opening and for [`Self::select`].
    pub fn add(&mut self, other: &Self) {
        for key in &other.all {
            if self.find(key.id).is_err() {
                self.all.push(key.clone());
            }
        }
    }

    pub fn select(&mut self, sealing: u64, deriving: Option<u64>) -> Result<(), SealError> {
        let deriving = self.find(deriving.unwrap_or(self.deriving.id))?.clone();
        (self.sealing, self.deriving) = (self.find(sealing)?.clone(), deriving);
        Ok(())
    }

    fn find(&self, id: u64) -> Result<&Key, SealError> {
        self.all
            .iter()
            .find(|key| key.id == id)
            .ok_or(SealError::Missing(id))
    }

    /// Encrypts `plain`. The result can only be opened with the same `purpose`.
    #[must_use]
    pub fn seal(&self, purpose: &str, plain: &[u8]) -> Vec<u8> {
        // A random 96-bit nonce collides after about 2^48 uses, and a cluster seals few values.
        let nonce: [u8; NONCE_LEN] = rand::random();
        encrypt(
            &self.sealing.secret,
            nonce,
            purpose,
            [&[VERSION], &nonce],
            plain,
        )
    }

    /// # Errors
    /// If the value is damaged, or was not sealed with one of the keys for this purpose.
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let plain = self
            .all
            .iter()
            .rev()
            .find_map(|key| key.open(purpose, sealed));
        plain.ok_or(SealError::Undecryptable)
    }

    /// Seals a value again if an older key has sealed it for this purpose.
    #[must_use]
    pub fn reseal(&self, purpose: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let mut older = self.all.iter().filter(|key| key.id != self.id());
        Some(self.seal(purpose, &older.find_map(|key| key.open(purpose, sealed))?))
    }

    /// Like [`Self::seal`], for any number of values: each has its own key, from a random salt.
    #[must_use]
    pub fn seal_record(&self, purpose: &str, plain: &[u8]) -> Vec<u8> {
        let salt: [u8; SALT_BYTES] = rand::random();
        let key = self.sealing.for_record(&salt);
        encrypt(
            &key,
            [0; NONCE_LEN],
            purpose,
            [&self.id().to_be_bytes(), &salt],
            plain,
        )
    }

    pub fn open_record(&self, purpose: &str, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let (id, rest) = sealed.split_first_chunk().ok_or(SealError::Undecryptable)?;
        let (salt, text) = rest.split_first_chunk().ok_or(SealError::Undecryptable)?;
        let key = self.find(u64::from_be_bytes(*id))?.for_record(salt);
        decrypt(&key, [0; NONCE_LEN], purpose, text).ok_or(SealError::Undecryptable)
    }

    /// Derives a secret that is the same on all control nodes and reveals nothing about this key.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        mac(&self.deriving.hmac, purpose.as_bytes())
    }
}

impl Key {
    fn new(secret: [u8; 32]) -> Self {
        let hmac = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        let id = u64::from_be_bytes(mac(&hmac, b"key id"));
        Self { secret, hmac, id }
    }

    fn parse(text: &str) -> Result<Self, SealError> {
        let secret = crate::from_hex(text).and_then(|bytes| bytes.try_into().ok());
        secret.map(Self::new).ok_or(SealError::Malformed)
    }

    fn open(&self, purpose: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, text) = sealed.strip_prefix(&[VERSION])?.split_first_chunk()?;
        decrypt(&self.secret, *nonce, purpose, text)
    }

    fn for_record(&self, salt: &[u8; SALT_BYTES]) -> [u8; 32] {
        // No purpose of `derive` begins with this byte, which is not valid in UTF-8.
        let mut input = [0xff; 1 + SALT_BYTES];
        input[1..].copy_from_slice(salt);
        mac(&self.hmac, &input)
    }
}

fn mac<const N: usize>(key: &hmac::Key, input: &[u8]) -> [u8; N] {
    let tag = hmac::sign(key, input);
    std::array::from_fn(|at| tag.as_ref()[at])
}

/// Returns `header`, the ciphertext and its tag.
pub(crate) fn encrypt(
    key: &[u8; 32],
    nonce: [u8; NONCE_LEN],
    purpose: impl AsRef<[u8]>,
    header: [&[u8]; 2],
    plain: &[u8],
) -> Vec<u8> {
    let start = header[0].len() + header[1].len();
    let mut sealed = [header[0], header[1], plain, &[0; ring::aead::MAX_TAG_LEN]].concat();
    let (text, room) = sealed[start..].split_at_mut(plain.len());
    let nonce = Nonce::assume_unique_for_key(nonce);
    match cipher(key).and_then(|key| {
        key.seal_in_place_separate_tag(nonce, Aad::from(purpose), text)
            .ok()
    }) {
        Some(tag) => room.copy_from_slice(tag.as_ref()),
        None => unreachable!("only 256 GiB and more cannot be sealed"),
    }
    sealed
}

pub(crate) fn decrypt(
    key: &[u8; 32],
    nonce: [u8; NONCE_LEN],
    purpose: impl AsRef<[u8]>,
    text: &[u8],
) -> Option<Vec<u8>> {
    let (mut text, nonce) = (text.to_vec(), Nonce::assume_unique_for_key(nonce));
    let length = cipher(key)?
        .open_in_place(nonce, Aad::from(purpose), &mut text)
        .ok()?
        .len();
    text.truncate(length);
    Some(text)
}

/// Never `None`, because any 32 bytes are a valid key.
fn cipher(key: &[u8; 32]) -> Option<LessSafeKey> {
    UnboundKey::new(&CHACHA20_POLY1305, key)
        .ok()
        .map(LessSafeKey::new)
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
            crate::hex(&ClusterKey::single(Key::new([1; 32])).derive("a")),
            "8fed454e4af2e38d7a0c4f0345a12d8ca418554236df19d57b6a239c212bd8ea"
        );
    }

    #[test]
    fn a_rotation_keeps_old_values_and_derived_secrets() -> Result<(), SealError> {
        let (old, new) = (ClusterKey::generate(), ClusterKey::generate());
        let (value, record) = (old.seal("a", b"plain"), old.seal_record("a", b"plain"));
        let mut both = old.clone();
        both.add(&new);
        both.select(new.id(), None)?;
        let mut both = ClusterKey::parse(&both.reveal().replace('\n', "\r\n"))?;
        assert_eq!(both.open_record("a", &record)?, b"plain");
        assert_eq!(
            both.open_record("b", &record),
            Err(SealError::Undecryptable)
        );
        assert_eq!(both.derive("a"), old.derive("a"));

        let resealed = both.reseal("a", &value).unwrap_or_default();
        assert_eq!(new.open("a", &resealed)?, b"plain");
        assert_eq!(both.reseal("a", &resealed), None);
        let record = both.seal_record("a", b"plain");
        assert_eq!(
            old.open_record("a", &record),
            Err(SealError::Missing(new.id()))
        );

        both.select(new.id(), Some(new.id()))?;
        assert_eq!(
            ClusterKey::parse(&both.reveal())?.derive("a"),
            new.derive("a")
        );
        Ok(())
    }

    #[test]
    fn a_malformed_key_is_refused() {
        for text in ["", "00", &"g".repeat(64), &"é".repeat(32)] {
            assert_eq!(ClusterKey::parse(text).err(), Some(SealError::Malformed));
        }
    }
}
