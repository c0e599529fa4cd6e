//! The records of what the ingress checks and presents: whitelists, limits and certificates.

pub mod access;
pub mod addresses;
pub mod certificate;
pub mod domain;
pub mod purge;
