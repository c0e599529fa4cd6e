//! Tests the supervisor with the real binary, real processes and real signals. A test that the
//! machine cannot run prints "skipped: …" to stderr.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

#[path = "supervisor/adopt.rs"]
mod adopt;
#[path = "supervisor/claims.rs"]
mod claims;
#[path = "supervisor/exits.rs"]
mod exits;
#[path = "supervisor/harness.rs"]
mod harness;
#[path = "supervisor/lease.rs"]
mod lease;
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
