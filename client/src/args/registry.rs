//! `fleet registries`, which manages the credentials for private images.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum RegistryVerb {
    /// List the registries
    List,
    /// Add a registry, or change the given settings of one
    Add(RegistryAdd),
    /// Remove the login and settings of a registry
    Remove {
        /// Host with optional port
        server: String,
    },
}

#[derive(Debug, Args)]
pub struct RegistryAdd {
    /// Host with optional port, as for docker login
    #[arg(required_unless_present = "docker_config")]
    pub server: Option<String>,
    /// Log in as this user; the password is read from standard input
    #[arg(short, long, value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    pub username: Option<String>,
    /// Try this server first; repeat for several, in order
    #[arg(long = "mirror", value_name = "HOST")]
    pub mirrors: Vec<String>,
    /// Allow plain HTTP
    #[arg(long)]
    pub insecure: bool,
    /// Add all logins of Docker's configuration (default: ~/.docker/config.json)
    #[arg(long, value_name = "FILE", conflicts_with_all = ["server", "username", "mirrors", "insecure"])]
    pub docker_config: Option<Option<PathBuf>>,
}
