//! Options of `run`, which starts a job: a one-off process with the code and settings of a service.

use std::collections::BTreeMap;

use clap::Args;

#[derive(Debug, Default, Args)]
#[command(after_help = "--timeout stops the job. The default is 1h, or none with --detach.")]
pub struct RunArgs {
    /// Service that provides the code, variables, limits and sandbox
    pub service: String,
    // A release is loaded while it runs frontends, whether or not it receives traffic.
    /// Release, loaded or not; default: the active one
    #[arg(long, value_name = "RELEASE")]
    pub release: Option<String>,
    /// Print the ID of the job and return; its output goes only to the logs
    #[arg(long)]
    pub detach: bool,
    /// CPU to request, in thousandths of a core
    #[arg(long, value_name = "MILLICORES")]
    pub cpu: Option<u32>,
    /// CPU limit
    #[arg(long, value_name = "MILLICORES")]
    pub cpu_limit: Option<u32>,
    /// Memory to request, such as 512M or 2G; also the default limit
    #[arg(long, value_name = "SIZE", value_parser = super::units::mebibytes::<u32>)]
    pub memory: Option<u32>,
    /// Memory limit
    #[arg(long, value_name = "SIZE", value_parser = super::units::mebibytes::<u32>)]
    pub memory_limit: Option<u32>,
    /// Number of GPUs
    #[arg(long, value_name = "COUNT")]
    pub gpu: Option<u32>,
    /// Labels that the node must have, instead of those of the service; "" allows any node
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = parse_labels)]
    pub node_labels: Option<BTreeMap<String, String>>,
    /// With =false, do not put ENTRYPOINT of the image before the command
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub entrypoint: Option<bool>,
    /// Program and arguments, or one quoted shell command
    #[arg(last = true, required = true)]
    pub command: Vec<String>,
}

fn parse_labels(text: &str) -> Result<BTreeMap<String, String>, String> {
    let parse = |pair: &str| match pair.trim().split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("{pair:?} is not KEY=VALUE")),
    };
    text.split_terminator(',').map(parse).collect()
}
