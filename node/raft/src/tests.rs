//! Tests of the whole crate: openraft's storage suite, crashes, invalid disks and calls, and
//! clusters over real connections.
#![allow(clippy::unwrap_used)]

mod cluster;
mod crash;
mod divergence;
mod harness;
mod quorum;
mod recovery;
mod refusal;
mod repair;
mod snapshots;
mod storage;
