//! The connection to the control plane, and the stored route table that is used without it.

pub(crate) mod addresses;
pub(crate) mod session;
pub(crate) mod table_store;
