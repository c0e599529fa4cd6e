//! The holder as it runs: the real binary, real processes, real signals.
//!
//! What a machine does not let a test do is said on stderr ("skipped: …"), never passed over.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

#[path = "supervisor/adopt.rs"]
mod adopt;
#[path = "supervisor/ends.rs"]
mod ends;
#[path = "supervisor/harness.rs"]
mod harness;
#[path = "supervisor/limits.rs"]
mod limits;
#[path = "supervisor/listeners.rs"]
mod listeners;
#[path = "supervisor/log_store.rs"]
mod log_store;
#[path = "supervisor/output.rs"]
mod output;
#[path = "supervisor/port_redirect.rs"]
mod port_redirect;
#[path = "supervisor/sandbox.rs"]
mod sandbox;
#[path = "supervisor/start.rs"]
mod start;
#[path = "supervisor/tenure.rs"]
mod tenure;
