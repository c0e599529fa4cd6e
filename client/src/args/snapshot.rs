//! `fleet snapshot`, which saves and restores the data of resources and volumes.

use clap::{Args, Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub enum SnapshotVerb {
    /// List the snapshots of an app, newest first
    List {
        /// Only snapshots that contain this type of data
        #[arg(long = "type", value_name = "TYPE")]
        kind: Option<SnapshotKind>,
    },
    /// Take a snapshot of the resources and volumes of an environment, and verify it
    Create(SnapshotCreate),
    /// Remove a snapshot; it is kept for 7 days
    Destroy {
        #[arg(value_name = "SNAPSHOT")]
        name: String,
        /// Refuse if it contains another type of data
        #[arg(long = "type", value_name = "TYPE")]
        kind: Option<SnapshotKind>,
    },
    /// Replace the data of an environment with that of a snapshot
    #[command(after_help = "Without -e, it restores the environment of the snapshot.")]
    Restore(SnapshotRestore),
    /// Show or change the daily snapshots of an environment
    Schedule {
        /// A time of day in UTC, such as 03:30; or on or off
        #[arg(value_name = "HH:MM|on|off")]
        when: Option<String>,
        /// How many daily snapshots to keep (1 to 100)
        #[arg(long, value_name = "N")]
        keep: Option<u32>,
    },
}

#[derive(Debug, Args)]
pub struct SnapshotCreate {
    /// Default: see config default-env
    #[arg(value_name = "ENV")]
    pub environment: Option<String>,
    /// Default: the environment and the time
    #[arg(long)]
    pub name: Option<String>,
    /// Only this type of data
    #[arg(long = "type", value_name = "TYPE")]
    pub kind: Option<SnapshotKind>,
}

#[derive(Debug, Args)]
pub struct SnapshotRestore {
    /// Default: the last good snapshots, and for lost data its newest source
    #[arg(value_name = "SNAPSHOT")]
    pub name: Option<String>,
    /// Restore PostgreSQL to just before this time, such as 2026-01-31T13:00:00Z or 10m, or to `latest`
    #[arg(long, value_name = "TIME", value_parser = super::log::point_in_time, conflicts_with = "name")]
    pub at: Option<fleet_proto::v1::PointInTime>,
    /// Only the resources and volumes whose node is lost
    #[arg(long)]
    pub lost: bool,
    /// Only this resource or volume; repeat for several
    #[arg(long, value_name = "NAME")]
    pub only: Vec<String>,
    /// Only this type of data
    #[arg(long = "type", value_name = "TYPE")]
    pub kind: Option<SnapshotKind>,
    /// Stop the restore that is running; the data stays as it is
    #[arg(long, conflicts_with_all = ["name", "at", "lost", "only", "kind"])]
    pub cancel: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SnapshotKind {
    /// Resources
    Database,
    /// Volumes, including the shared directory
    Nfs,
}
