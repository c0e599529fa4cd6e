//! The replicated state as bytes: in the Raft log, in Raft snapshots and in backups.

pub mod backup;
pub mod codec;
pub mod coverage;
pub mod state_machine;
