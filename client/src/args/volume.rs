//! `volumes`, and the verbs of `config` for the configuration files that the manifest key
//! `configMounts` mounts into frontends.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum VolumeVerb {
    /// List the volumes of an environment and their nodes
    List,
    /// Delete a volume that nothing uses, with its data
    Destroy {
        /// As shown by fleet volumes
        name: String,
        /// Do not ask for confirmation
        #[arg(long)]
        no_confirm: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum ConfigFileVerb {
    /// Print a file of configMounts
    Get {
        /// As shown by fleet configs
        id: String,
    },
    /// Set a file of configMounts, by default from standard input
    Set(SetConfigFile),
    /// Use the value of the manifest for a file of configMounts again
    Unset {
        /// As shown by fleet configs
        id: String,
    },
}

#[derive(Debug, Args)]
pub struct SetConfigFile {
    /// The id in the manifest
    pub id: String,
    /// File with the content: UTF-8, up to 256 KiB
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// The content
    #[arg(long, value_name = "TEXT", conflicts_with = "file")]
    pub value: Option<String>,
    /// Restart all services, so that they get the new content
    #[arg(long)]
    pub restart: bool,
}
