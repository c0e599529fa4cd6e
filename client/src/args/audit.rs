//! `fleet audit`.

use clap::Args;

use super::log::{LogTime, log_time};

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Only the records of this user or robot
    #[arg(long)]
    pub user: Option<String>,
    /// Only actions that contain this text, such as variables or exec
    #[arg(long, value_name = "TEXT")]
    pub action: Option<String>,
    /// Start at this time: 10m, 2d or 2026-01-31T13:00:00Z
    #[arg(long, value_name = "TIME", value_parser = log_time)]
    pub since: Option<LogTime>,
    /// Stop at this time
    #[arg(long, value_name = "TIME", value_parser = log_time)]
    pub until: Option<LogTime>,
    /// Only refused and rejected actions
    #[arg(long)]
    pub failed: bool,
    /// Number of records
    #[arg(long, default_value_t = 50, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
}
