//! The arguments of `fleet metrics`, `fleet dashboard` and `fleet report`.

use clap::{Args, Subcommand, ValueEnum};

use super::log::{LogTime, log_time};

#[derive(Debug, Args)]
pub struct MetricsArgs {
    /// Only this service
    pub service: Option<String>,
    /// Show this node instead of services
    #[arg(long, conflicts_with = "service")]
    pub node: Option<String>,
    /// The start, such as 12h or 2026-01-31T08:00:00Z [default: one hour before the end]
    #[arg(long, value_name = "TIME", value_parser = log_time)]
    pub since: Option<LogTime>,
    /// The end [default: now]
    #[arg(long, value_name = "TIME", value_parser = log_time)]
    pub until: Option<LogTime>,
    /// Divide the time into at most N steps
    #[arg(long, default_value_t = 41, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=1000))]
    pub points: u32,
}

#[derive(Debug, Subcommand)]
pub enum DashboardVerb {
    /// Print a link that signs you in, and open it in the browser
    Open {
        /// Only print the link
        #[arg(long)]
        no_browser: bool,
    },
    /// Show or replace the networks that can reach the dashboard and the JSON API
    Allow {
        /// Addresses and CIDR networks, or one of: all, none
        networks: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub enum ReportVerb {
    /// List the running environments and releases of an app
    Usage {
        /// Where the report goes; a notification has the type resource_management
        #[arg(
            long = "output-mode",
            value_enum,
            default_value = "console",
            value_name = "MODE"
        )]
        mode: ReportMode,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReportMode {
    Console,
    Notification,
}
