//! The pure domain model of fleet.
//!
//! [`State`] is the replicated state of the cluster. [`State::apply`] changes it by one command,
//! and [`plan::plan`] decides what should change next. Both are synchronous and deterministic: this
//! crate uses no clock, I/O, randomness or hash order. Every node therefore computes the same state
//! from the same log, and a test can replay any history.
//!
//! The stored types carry their protobuf field numbers (`#[wire(N)]`, see [`fleet_wire`]). These
//! define the format of the log, of Raft snapshots and of backups.
//!
//! Each module imports only those before it:
//!
//! | Layer | Modules |
//! |---|---|
//! | Values | `base`, [`manifest`] |
//! | Stored records | [`cluster`], [`traffic`], [`build`], [`process`], [`data`], [`app`], [`team`] |
//! | All records together | [`state`] |
//! | Rules that read the state | [`rules`], [`placement`], [`rollout`], [`route`], [`scaling`] |
//! | Changes | [`command`], [`plan`] |
//! | Views | [`history`], [`status`], [`check`] |

pub mod app;
mod base;
pub mod build;
pub mod check;
pub mod cluster;
pub mod command;
pub mod data;
pub mod history;
pub mod manifest;
pub mod placement;
pub mod plan;
pub mod process;
pub mod rollout;
pub mod route;
pub mod rules;
pub mod scaling;
pub mod state;
pub mod status;
pub mod team;
pub mod traffic;

pub use base::{builtin, cause, ids, maps, network, port, time, written};
use base::{outcome, rejection, text};
pub use cause::{Cause, CauseKind};
pub use command::{Command, Entry};
pub use outcome::{Detail, Outcome};
pub use rejection::{Rejection, Remedy};
pub use state::State;
pub use time::Time;
