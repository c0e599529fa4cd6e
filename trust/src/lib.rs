//! Identities, certificates and TLS.
//!
//! A cluster has a certificate authority ([`Authority`]). It signs one certificate per node, which
//! contains the node's id and roles. All connections between nodes use mutual TLS 1.3. A joining
//! machine and the CLI know only the [`Fingerprint`] of the authority, from a [`JoinToken`] or from
//! the CLI's saved connection settings. This crate authenticates callers, and the control process
//! authorises them. See docs/reference/security.md.

mod accept;
mod app;
mod authority;
mod base32;
mod credentials;
mod dial;
mod fingerprint;
pub mod gateway;
mod key;
mod limit;
mod name;
mod pem;
mod pinned;
mod seal;
mod token;
pub mod visitor;
mod web;

pub use accept::{Caller, HANDSHAKE_TIMEOUT, Incoming, Peer, Probation, TlsIo};
pub use app::AppStream;
pub use authority::{Authority, AuthorityError, NODE_CERTIFICATE_LIFETIME, SignedCertificate};
pub use credentials::{Credentials, CredentialsError};
pub use dial::{Connector, ExpectedPeer, connector};
pub use fingerprint::Fingerprint;
pub use key::{NodeKey, Proof, PublicKey};
pub use limit::{AddressLimiter, Pending, PendingConnections, Permit};
pub use name::NodeName;
pub use pem::{certificates_from_pem, certificates_to_pem, key_from_pem, key_to_pem, pem_section};
pub use pinned::pinned_client_config;
pub use rustls::ClientConfig;
pub use rustls::pki_types::CertificateDer;
pub use seal::{ClusterKey, SealError};
pub use token::{JoinToken, TokenError};
pub use web::{
    ACME_TLS_1, Block, Blocks, CertResolver, Fault, Identity, IdentityError, InvalidCertificate,
    SelfSignedIssuer, TicketKeys, WebAcceptor, WebCertificate, WebStream, authority_key_and_serial,
    issuer_common_name, ordered_chain, self_signed_pem, separate_pem_sections, web_client_config,
};

/// The ALPN id of HTTP/2, which gRPC requires.
const H2: &[u8] = b"h2";
const HTTP_1_1: &[u8] = b"http/1.1";

/// The only cryptography provider in use.
#[must_use]
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but aws-lc would be a second large C library"
)]
pub fn provider() -> std::sync::Arc<rustls::crypto::CryptoProvider> {
    use rustls::crypto::ring::{default_provider, kx_group};
    std::sync::Arc::new(rustls::crypto::CryptoProvider {
        // The default prefers P-384, which costs several times the rest of a handshake.
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1],
        ..default_provider()
    })
}

/// For servers. With P-384, rustls would choose it for every client that supports it, at the cost of
/// another round trip.
fn provider_without_p384() -> std::sync::Arc<rustls::crypto::CryptoProvider> {
    let mut provider = provider();
    let groups = &mut std::sync::Arc::make_mut(&mut provider).kx_groups;
    groups.retain(|it| it.name() != rustls::NamedGroup::secp384r1);
    provider
}

/// Returns the SHA-256 of `bytes`.
#[must_use]
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let mut out = [0; 32];
    out.copy_from_slice(digest.as_ref());
    out
}

/// Returns lowercase digits.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// Decodes pairs of digits in either case.
#[must_use]
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER_PERMISSIVE
        .decode(text.as_bytes())
        .ok()
}
