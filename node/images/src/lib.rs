//! Container image formats: configuration, archives and layers. Volumes are archived like layers.
//!
//! All functions block. All input is untrusted: its size is limited and its digests are verified.

pub mod archive;
mod config;
mod error;
pub mod layer;
mod reference;
mod sha256;
pub mod space;
mod stream;
#[cfg_attr(
    not(feature = "node"),
    expect(dead_code, reason = "only a node unpacks entries")
)]
mod tar_entry;
pub mod tar_header;
#[cfg(feature = "node")]
pub mod tree;
#[cfg(feature = "node")]
pub mod volume;

pub use self::{
    config::{ConfigError, Healthcheck, ImageConfig, host_architecture},
    error::Error,
    reference::{ReferenceError, check_reference},
    sha256::Sha256,
    tar_entry::Entry,
};
