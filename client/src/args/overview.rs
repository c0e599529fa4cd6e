//! `top` and `why`.

use std::time::Duration;

use clap::{Args, value_parser};

use super::units;

#[derive(Debug, Args)]
pub struct TopArgs {
    /// Time between updates
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = units::timeout)]
    pub interval: Duration,
    /// Exit after this many updates
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub count: Option<u64>,
}

#[derive(Debug, Args)]
pub struct WhyArgs {
    /// Name of an app, a frontend or a node; default: all
    pub subject: Option<String>,
    /// Number of reasons, at most 1000
    #[arg(long, value_name = "N", default_value = "20", value_parser = value_parser!(u32).range(1..=1000))]
    pub limit: u32,
}
