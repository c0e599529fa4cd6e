//! The arguments of `fleet check`.

use clap::Args;

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The root of the app
    #[arg(value_name = "DIR", default_value = ".")]
    pub dir: String,
    /// The manifest or Compose file, relative to the source; repeat it to merge Compose files
    #[arg(short, long, value_name = "PATH")]
    pub manifest: Vec<String>,
    /// List the files that a deploy would upload
    #[arg(long)]
    pub files: bool,
}

#[derive(Debug, clap::Args)]
pub struct InitArgs {
    /// The root of the app; default: the working directory
    #[arg(value_name = "DIR")]
    pub directory: Option<std::path::PathBuf>,
    /// The port that the app listens on, instead of the detected one
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..), conflicts_with_all = ["manifest", "public"])]
    pub port: Option<u16>,
    /// A Compose file, relative to DIR; repeat it to merge several
    #[arg(short, long, value_name = "PATH")]
    pub manifest: Vec<String>,
    /// A service of the Compose file that gets requests, or none; written to compose.fleet.yaml
    #[arg(long, value_name = "SERVICE[:PORT]")]
    pub public: Vec<String>,
    /// Write a fleet.yml although there is a Compose file
    #[arg(long, conflicts_with_all = ["manifest", "public"])]
    pub no_compose: bool,
}
