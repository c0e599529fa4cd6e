//! `fleet key`, which manages SSH keys.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum KeyVerb {
    /// List the keys
    List,
    /// Add the public key on standard input
    #[command(
        after_help = "A key has the roles of its user. With the operator token and no --user, it is valid for all \
                      environments of all apps. -e and --environments restrict it."
    )]
    Add(KeyAdd),
    /// Show a key and its restrictions
    Describe {
        /// Name of the key
        name: String,
    },
    /// Remove a key and close its connections
    Remove {
        /// Name of the key
        name: String,
    },
    /// Show the host key of the nodes
    Host,
}

#[derive(Debug, Args)]
pub struct KeyAdd {
    /// Name of the key
    pub name: String,
    /// The user or robot whose roles it has; default: you
    #[arg(long)]
    pub user: Option<String>,
    /// Restrict the key to these environments, comma-separated
    #[arg(long, value_name = "[APP/]ENV", value_delimiter = ',')]
    pub environments: Vec<String>,
    /// Do not allow commands, file transfers and port forwarding
    #[arg(long)]
    pub no_shell: bool,
    /// Do not allow git push
    #[arg(long)]
    pub no_push: bool,
}
