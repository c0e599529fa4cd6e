//! The replicated state as bytes: in the Raft log, in Raft snapshots and in backups.

pub(crate) mod audit;
pub mod backup;
pub mod codec;
pub mod coverage;
pub(crate) mod export;
pub mod history;
pub(crate) mod sealed;
pub(crate) mod sink;
pub mod state_machine;
