//! The keys of a port in its long form.
//!
//! The arguments of `key` are the name, the type, an example value and the description.

use fleet_model::manifest::Scheme;

use super::{Key, Kind, key};

/// The names of [`Scheme::ALL`]. A test checks that the two lists match.
const SCHEMES: &[&str] = &["http", "https", "grpc", "secure-grpc"];

const _: () = assert!(SCHEMES.len() == Scheme::ALL.len());

pub(super) const PORT: &[Key] = &[
    key("port", Kind::Port, "3000", "the port number").required(),
    key("scheme", Kind::Choice(SCHEMES), "https", "the scheme").defaults_to("http"),
];
