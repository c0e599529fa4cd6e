//! Calls to workers, through their tunnels ([`crate::context::tunnels`]).

pub(crate) mod exec;
pub(crate) mod service;
pub(crate) mod tool;
pub(crate) mod volumes;
pub(crate) mod wake;
