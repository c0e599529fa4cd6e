//! This node as a member of Raft: membership, addresses, its replica and its clock.

pub(crate) mod cluster_time;
pub(crate) mod discovery;
pub(crate) mod membership;
pub(crate) mod replica;
