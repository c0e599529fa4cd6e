//! The background tasks that act only on the leader.

pub(crate) mod addresses;
pub(crate) mod archives;
pub(crate) mod data_snapshots;
pub(crate) mod external_metrics;
pub(crate) mod heartbeat;
pub(crate) mod inspections;
pub(crate) mod logs;
pub(crate) mod lost_blobs;
pub(crate) mod memory;
pub(crate) mod mirrors;
pub(crate) mod moves;
pub(crate) mod notifications;
pub(crate) mod offsite_backups;
pub(crate) mod reconciler;
pub(crate) mod scheduled_backups;
pub(crate) mod standbys;
pub(crate) mod team;
