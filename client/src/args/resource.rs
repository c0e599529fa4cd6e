//! `resources` and `database`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum ResourceVerb {
    /// List the resources of an environment
    List,
    /// Add a database or a cache to the manifest, and link it to the services
    Add(AddResourceArgs),
    /// Show one resource, without its password
    Info { resource: String },
    /// Print the URL that services get, with the password
    Url { resource: String },
    /// Start the client of a resource, or run the commands on standard input
    Console { resource: String },
    /// Write a consistent dump of a resource
    Export {
        resource: String,
        /// Default: standard output
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Load a dump, also a compressed one, into a resource; stops at the first error
    Import {
        resource: String,
        /// Default: standard input
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Replace the current data; Redis always needs this
        #[arg(long)]
        replace: bool,
    },
    /// Forward a local port to a resource
    Proxy(ResourceProxyArgs),
    /// Stop and start the server of a resource
    Restart { resource: String },
    /// Replace the password of a resource; it restarts, and so do the services that use it
    Rotate { resource: String },
    /// Start a planned failover: make the standby of a database its primary
    Switchover {
        resource: String,
        /// If the primary is down, use the replica anyway, although it may lack commits
        #[arg(long)]
        force: bool,
    },
    /// Copy PostgreSQL to the major version in the newest build; the old data is kept
    Upgrade { resource: String },
    /// Turn a PostgreSQL service into a resource with its data; the old volume is kept
    Convert(ConvertArgs),
    /// Rename a resource, so that a changed manifest finds its data
    Rename(super::volume::RenameArgs),
    /// Remove a resource; its data is kept for 7 days
    Destroy {
        resource: String,
        /// Destroy it even if a loaded release uses it; an empty one then replaces it
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub struct AddResourceArgs {
    /// postgres, postgis, mysql, mariadb, redis, valkey or memcached
    #[arg(value_name = "TYPE")]
    pub kind: String,
    /// Services get its URL in NAME_URL; default: database, redis or memcached
    #[arg(long)]
    pub name: Option<String>,
    /// Give services only this variable; a form such as postgresql:// or {host} sets its value
    #[arg(long, value_name = "VARIABLE[=FORM]")]
    pub variable: Option<String>,
    /// A service that gets it; repeat for several. Default: those that run the app's code
    #[arg(long)]
    pub service: Vec<String>,
    /// The manifest, as for deploy
    #[arg(short, long, value_name = "PATH")]
    pub manifest: Vec<String>,
}

#[derive(Debug, Args)]
pub struct ConvertArgs {
    pub service: String,
    /// Only check the service, and show what would change
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Args)]
pub struct ResourceProxyArgs {
    pub resource: String,
    /// The local port (0: any); default: the port of the resource
    #[arg(short, long)]
    pub port: Option<u16>,
    /// The local address to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub address: IpAddr,
}

#[derive(Debug, Subcommand)]
pub enum DatabaseVerb {
    /// Start the SQL client, or run the SQL on standard input
    Connect(DatabaseArgs),
    /// Write a consistent dump to standard output
    Dump(DatabaseArgs),
    /// Stop and start the database server
    Reboot(DatabaseArgs),
}

#[derive(Debug, Args)]
pub struct DatabaseArgs {
    #[arg(value_name = "ENV")]
    pub environment: String,
    // "The only one" is the environment's only SQL resource, and "its URL" is that resource's.
    /// An SQL resource, or a database in the only one; default: the database of its URL
    #[arg(value_name = "DB", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub database: Option<String>,
}
