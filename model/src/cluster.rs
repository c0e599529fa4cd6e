//! The records of the cluster itself, which belong to no app.

pub mod backup;
pub mod balance;
pub mod drill;
pub mod event;
pub mod format;
pub mod network;
pub mod node;
pub mod offsite;
pub mod registry;
pub mod shutdown;
pub mod ssh;
pub mod trust;
