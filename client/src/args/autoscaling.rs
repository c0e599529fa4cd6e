//! `env autoscaling`.
//!
//! In the help texts, "Policy step:" and "Policy target:" mark settings that apply only to that
//! [`Policy`]. A loaded release is one that runs frontends, whether or not it receives traffic.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum AutoscalingVerb {
    /// Set the minimum and maximum number of frontends
    Limits {
        #[arg(value_name = "ENV")]
        environment: String,
        min: u32,
        max: u32,
    },
    /// Set the count of a loaded release now; autoscaling continues from it
    Desired {
        #[arg(value_name = "ENV")]
        environment: String,
        /// [RELEASE] COUNT; without a release, the active one
        #[arg(num_args = 1..=2, required = true, value_names = ["RELEASE", "COUNT"])]
        words: Vec<String>,
    },
    /// Policy step: set the mean CPU in percent below which to scale down, and above which to scale
    /// up
    Thresholds {
        #[arg(value_name = "ENV")]
        environment: String,
        down: u32,
        up: u32,
    },
    /// Policy step: set the frontends removed per step, and the percent of the count added per step
    Rates {
        #[arg(value_name = "ENV")]
        environment: String,
        remove: u32,
        add: u32,
    },
    /// Policy step: set the time between two changes of a count; at least 60s
    GracePeriod {
        #[arg(value_name = "ENV")]
        environment: String,
        /// Such as 90s or 5m
        #[arg(value_name = "TIME", value_parser = super::units::seconds)]
        seconds: u32,
    },
    /// Set the scaling policy; scale.targets in the manifest overrides it
    Policy {
        #[arg(value_name = "ENV")]
        environment: String,
        #[arg(ignore_case = true)]
        policy: Policy,
    },
    /// Policy target: set the target load of each frontend; off removes a target
    Targets {
        #[arg(value_name = "ENV")]
        environment: String,
        #[command(flatten)]
        targets: TargetOptions,
    },
    /// Policy target: scale down only to the highest count needed in the last TIME
    Cooldown {
        #[arg(value_name = "ENV")]
        environment: String,
        /// Such as 90s or 5m
        #[arg(value_name = "TIME", value_parser = super::units::seconds)]
        seconds: u32,
    },
    /// Show the load, the last decision and the next one
    Describe {
        #[arg(value_name = "ENV")]
        environment: String,
        /// Default: all loaded releases
        release: Option<String>,
        /// Only this service
        #[arg(short, long, value_name = "SERVICE")]
        service: Option<String>,
    },
}

/// The rule that determines the number of frontends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Policy {
    /// Scale by a fixed step when the mean CPU crosses a threshold
    Step,
    /// Scale to the count at which each frontend has the target load
    Target,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct TargetOptions {
    /// Percent of the requested CPU
    #[arg(long, value_name = "PERCENT|off", value_parser = target)]
    pub cpu: Option<u32>,
    /// Percent of the requested memory
    #[arg(long, value_name = "PERCENT|off", value_parser = target)]
    pub memory: Option<u32>,
    /// Requests per second
    #[arg(long, value_name = "N|off", value_parser = target)]
    pub rps: Option<u32>,
    /// Requests in flight
    #[arg(long, value_name = "N|off", value_parser = target)]
    pub concurrency: Option<u32>,
}

/// Parses a target load. The API removes a target that is 0.
fn target(text: &str) -> Result<u32, &'static str> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(0);
    }
    super::units::positive_or_off(text)
}
