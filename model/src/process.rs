//! The records of what runs on workers, and the messages that workers exchange with the leader.

pub mod assignment;
pub mod frontend;
pub mod health;
pub mod job;
pub mod rank;
pub mod replication;
