//! Content-addressed storage of artefacts.
//!
//! An artefact, also called an object or a blob, is a file that is named by its SHA-256, such as
//! the archive of a build. The Raft log contains only the digest. The control nodes store the
//! bytes, and other nodes fetch them from any replica. Every use verifies the bytes against the
//! digest, so the code that runs is the code that was committed.
//!
//! - [`store`]: a directory of artefacts, in which partial files are never visible.
//! - [`receive`]: stores a stream of chunks, for uploads and fetches.
//! - [`compressed`]: compresses a stream into an object and reads it back, for data snapshots.
//! - [`server`], [`client`]: `fleet.internal.Blobs`, with which nodes copy artefacts.
//! - [`send`]: uploads an object to a control node through the public API.
//! - [`archive`]: validates and unpacks the untrusted content of an artefact.
//!
//! `fleet_model` decides which nodes store an artefact and when it is deleted. `fleet_worker`
//! manages the directories into which artefacts are unpacked.

pub mod archive;
pub mod client;
pub mod compressed;
pub mod digest;
mod image;
mod locks;
pub mod receive;
pub mod send;
pub mod server;
pub mod store;

pub use client::Client;
pub use digest::Digest;
pub use image::image_from_config;
pub use server::Service;
pub use store::{MAX_ARTEFACT_BYTES, Object, Store};
