//! Keeps the blob store of this node in line with the state.

pub(crate) mod copies;
pub(crate) mod retention;
pub(crate) mod sources;
