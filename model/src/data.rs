//! The records of what apps store: resources, volumes, and their snapshots and restores.

pub mod cloning;
pub mod found;
pub mod kept;
pub mod mirror;
pub mod moves;
pub mod pending;
pub mod resource;
pub mod restore;
pub mod snapshot;
pub mod sql_script;
pub mod volume;
