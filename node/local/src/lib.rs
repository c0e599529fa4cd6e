//! What the processes of a node share: settings, identity, certificate, clock and logging.

pub mod clock;
pub mod compat;
pub mod config;
pub mod descriptors;
mod disk;
pub mod duties;
pub mod error_details;
pub mod inherited;
pub mod leader;
mod paths;
pub mod signals;
pub mod ssh;
pub mod status;
pub mod streams;
pub mod sync;
pub mod telemetry;
pub mod trust;
pub mod tunnel;
pub mod version;
