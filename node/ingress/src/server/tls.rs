//! TLS termination.
//!
//! Certificates are part of the route table. A handshake looks up the server name (SNI) as a
//! request looks up its host, and serves the certificate of the environment that has this host
//! name. Replacing the table therefore replaces certificates, and open connections are not
//! affected.
//!
//! The TLS protocol itself is configured in `fleet_trust`.

pub(crate) mod cert_resolver;
pub(crate) mod handshake;
pub(super) mod redirect;
