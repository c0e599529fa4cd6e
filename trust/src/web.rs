//! Public TLS: uploaded certificates, the cluster's self-signed certificate, and the handshake at
//! the ingress.
//!
//! It shares only the cryptography provider with the TLS between nodes. Here clients are anonymous,
//! TLS 1.2 is allowed, and the requested host name selects the certificate. See
//! docs/reference/domains.md.

mod accept;
mod acme;
mod blocks;
mod content;
mod faults;
mod fields;
mod identity;
mod order;
mod self_signed;
mod tickets;

pub use accept::{CertResolver, WebAcceptor, WebStream};
pub use acme::{ACME_TLS_1, web_client_config};
pub use blocks::{Blocks, separate_pem_sections};
pub use content::{WebCertificate, issuer_common_name};
pub use faults::{Block, Fault, InvalidCertificate};
pub use fields::authority_key_and_serial;
pub use identity::{Identity, IdentityError};
pub use order::ordered_chain;
pub use self_signed::{SelfSignedIssuer, self_signed_pem};
pub use tickets::TicketKeys;
