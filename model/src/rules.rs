//! Rules that read the whole state, and that commands, the planner and the API share.

pub mod allow;
pub mod cloning;
pub mod copies;
pub mod coverage;
pub(crate) mod empty_start;
pub mod found;
pub mod images;
pub mod mass_failure;
pub mod mounts;
pub mod moves;
pub mod network;
pub mod offsite;
pub(crate) mod pending_data;
pub(crate) mod pushes;
pub mod reference;
pub mod report;
pub mod restores;
pub mod retention;
pub mod session;
pub mod sizes;
pub(crate) mod snapshots;
pub mod timers;
