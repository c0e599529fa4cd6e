//! `config sql`: the SQL scripts that run in each new clone, which is an environment that is
//! created with a copy of another one's data.

use clap::{Args, Subcommand, ValueHint};

#[derive(Debug, Args)]
pub struct SqlArgs {
    #[command(subcommand)]
    pub verb: Option<SqlVerb>,
}

#[derive(Debug, Subcommand)]
pub enum SqlVerb {
    /// List the scripts in the order in which they run
    List,
    /// Save a script; {{environment}} and {{base_url}} in it stand for those of the clone
    Add {
        /// Scripts run in the order of their names
        name: String,
        /// A file, or an http or https URL that is read once; default: standard input
        #[arg(value_name = "FILE|URL", value_hint = ValueHint::FilePath)]
        source: Option<String>,
        /// The database to run in; needed if the app has several
        #[arg(long, value_name = "RESOURCE")]
        resource: Option<String>,
    },
    /// Print a script
    Show { name: String },
    /// Remove a script
    Remove { name: String },
}
