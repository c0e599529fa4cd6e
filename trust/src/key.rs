//! The key of a node. The private key never leaves the node, which sends only the public key and a
//! proof of possession.
//!
//! Despite its name, [`NodeKey`] also holds other keys, such as those of ACME certificates. These
//! are stored encrypted in the replicated state.

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm, SigningKey as _};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::{hex, sha256};

/// An ECDSA P-256 key: small, fast to generate, and supported by every TLS library.
pub struct NodeKey(KeyPair);

/// The public key as an uncompressed point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey(Vec<u8>);

/// A signature that proves possession of the private key for one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof(pub Vec<u8>);

/// A prefix of the signed message, so that a proof is never a valid signature for another purpose.
const PURPOSE: &[u8] = b"fleet certificate request\0";

impl NodeKey {
    /// Generates a key.
    pub fn generate() -> Result<Self, rcgen::Error> {
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map(Self)
    }

    /// Parses a PKCS #8 key on P-256.
    pub fn from_pkcs8(bytes: &[u8]) -> Result<Self, rcgen::Error> {
        let key = PrivatePkcs8KeyDer::from(bytes);
        KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ECDSA_P256_SHA256).map(Self)
    }

    /// Returns the private key. It must be stored encrypted, or in a file with mode 0600.
    #[must_use]
    pub fn to_pkcs8(&self) -> Vec<u8> {
        self.0.serialize_der()
    }

    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.public_key_raw().to_vec())
    }

    /// Signs the id of a request.
    pub fn prove(&self, request: &str) -> Result<Proof, rcgen::Error> {
        self.0.sign(&message_to_sign(request)).map(Proof)
    }

    pub(crate) fn pair(&self) -> &KeyPair {
        &self.0
    }

    pub(crate) fn for_tls(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.to_pkcs8()).into()
    }
}

impl std::fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeKey(…)")
    }
}

impl PublicKey {
    /// Returns the key if `proof` is its signature of `request`.
    #[must_use]
    pub fn from_proof(bytes: Vec<u8>, proof: &Proof, request: &str) -> Option<Self> {
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &bytes);
        key.verify(&message_to_sign(request), &proof.0).ok()?;
        Some(Self(bytes))
    }

    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the SHA-256 of the key in hexadecimal, by which the cluster recognises it.
    #[must_use]
    pub fn digest(&self) -> String {
        hex(&sha256(&self.0))
    }
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

fn message_to_sign(request: &str) -> Vec<u8> {
    [PURPOSE, request.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_proof_is_valid_for_one_key_and_one_request() {
        let (key, other) = (NodeKey::generate().unwrap(), NodeKey::generate().unwrap());
        let proof = key.prove("join-1").unwrap();
        let bytes = |key: &NodeKey| key.public().as_bytes().to_vec();
        assert!(PublicKey::from_proof(bytes(&key), &proof, "join-1").is_some());
        assert!(PublicKey::from_proof(bytes(&key), &proof, "join-2").is_none());
        assert!(PublicKey::from_proof(bytes(&other), &proof, "join-1").is_none());
        assert!(PublicKey::from_proof(Vec::new(), &proof, "join-1").is_none());
        let again = NodeKey::from_pkcs8(&key.to_pkcs8()).unwrap();
        assert_eq!(again.public(), key.public());
    }
}
