//! The arguments of `fleet domains`.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum DomainVerb {
    /// List the hosts and paths that lead to an environment
    List,
    /// Route a host or path to a service or redirect it, and get its certificate
    #[command(
        after_help = "Adding it again replaces its options, and repeats a failed order. By ordering a \
                            certificate you accept the terms of its authority, by default Let's Encrypt."
    )]
    Add(DomainAdd),
    /// Stop routing a host or path
    Remove {
        /// As shown by fleet domains
        #[arg(value_name = "HOST[/PATH]")]
        name: String,
    },
}

#[derive(Debug, Args)]
pub struct DomainAdd {
    /// Such as example.org, example.org/api or '*.example.org'
    #[arg(value_name = "HOST[/PATH]")]
    pub name: String,
    /// Default: web or www, or the only public service
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Remove PATH before the service gets the request
    #[arg(long)]
    pub strip: bool,
    /// Redirect to this host, with the rest of the path and the query
    #[arg(long, value_name = "HOST[/PATH]", conflicts_with_all = ["service", "strip", "compress"], value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub redirect: Option<String>,
    /// Redirect with 307 instead of 308, which browsers remember
    #[arg(long, requires = "redirect")]
    pub temporary: bool,
    /// Set a response header; without a value, remove it
    #[arg(long = "header", value_name = "NAME: VALUE")]
    pub headers: Vec<String>,
    /// Make browsers refuse plain HTTP for this host, for a year after each visit
    #[arg(long)]
    pub hsts: bool,
    /// Compress text with gzip or zstd
    #[arg(long)]
    pub compress: bool,
    /// Take it from the environment that has it
    #[arg(long = "move")]
    pub take_over: bool,
    /// Do not order a certificate
    #[arg(long)]
    pub no_certificate: bool,
    /// Do not look up the host
    #[arg(long)]
    pub no_dns_check: bool,
}
