//! Tests of the public API, on real file systems and with real tools.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

mod archive;
mod blob;
mod config;
mod harness;
mod malicious;
mod unpack;
