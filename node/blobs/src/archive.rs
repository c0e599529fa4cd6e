//! Reads and packs artefacts. They are tar archives, plain or compressed with gzip or zstd.
//!
//! An archive is untrusted input. One parser ([`walk`]) reads it and accepts only directories,
//! regular files and links that stay inside the archive. It is strict wherever two parsers could
//! disagree, so the inspected content is also the unpacked content. [`inspect`] and [`unpack`] both
//! use that parser.
//!
//! [`inspect`] also requires a manifest at the root. It refuses an archive with everything in one
//! top directory, because stripping that directory would change the meaning of relative links after
//! they were checked.
//!
//! Owners, set-user-id bits and extended attributes are dropped. Sparse files and devices are
//! refused.

mod decompress;
mod error;
mod extract;
mod fingerprint;
mod format;
mod header;
mod inspect;
mod limits;
mod listing;
mod meta;
mod name;
mod pack;
mod stream;
mod times;
mod tree;
mod unpack;
mod walk;

pub use self::{
    error::{Error, Refusal},
    extract::extract,
    fingerprint::fingerprints,
    format::Format,
    inspect::{Inspection, MANIFESTS, inspect},
    limits::Limits,
    listing::Listing,
    pack::{PackError, pack},
    unpack::{remove_leftovers, unpack, unpack_dated},
    walk::Totals,
};

#[cfg(test)]
mod tests;
