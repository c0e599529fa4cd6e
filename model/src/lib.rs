//! The pure domain model of fleet.
//!
//! [`State`] is the replicated state of the cluster. [`State::apply`] changes it by one command,
//! and [`plan::plan`] decides what should change next. Both are synchronous and deterministic: this
//! crate uses no clock, I/O, randomness or hash order. Every node therefore computes the same state
//! from the same log, and a test can replay any history.
//!
//! The stored types carry their protobuf field numbers (`#[wire(N)]`, see [`fleet_wire`]). These
//! define the format of the log, of Raft snapshots and of backups.

pub mod access;
pub mod acme;
pub mod app;
pub mod assignment;
pub mod backup;
pub mod balance;
pub mod build;
pub mod builtin;
pub mod certificate;
pub mod check;
pub mod cloning;
pub mod command;
pub mod environment;
pub mod event;
pub mod format;
pub mod frontend;
pub mod git;
pub mod goal;
pub mod health;
pub mod ids;
pub mod image;
pub mod job;
pub mod link;
pub mod logs;
pub mod manifest;
pub mod mass_failure;
pub mod network;
pub mod node;
mod outcome;
pub mod overview;
pub mod plan;
pub mod port;
pub mod reference;
pub mod registry;
mod rejection;
pub mod release;
pub mod report;
pub mod resource;
pub mod restore;
pub mod retention;
pub mod rollout;
pub mod route;
pub mod scaling;
pub mod session;
pub mod snapshot;
pub mod sql_script;
pub mod ssh;
pub mod state;
pub mod status;
pub mod time;
pub mod timer;
pub mod trust;
pub mod volume;

pub use command::{Command, Entry};
pub use outcome::{Detail, Outcome};
pub use rejection::Rejection;
pub use state::State;
pub use time::Time;
