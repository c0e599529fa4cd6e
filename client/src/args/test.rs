//! The arguments of `fleet test`.

use clap::Args;

use super::release::SourceArgs;

#[derive(Debug, Args)]
#[command(
    after_help = "The tests are the key test of the services in the manifest. They run in a temporary \
                  copy of the environment, with its variables and a copy of its data.\n\
                  --timeout stops a test. The default is 1h."
)]
pub struct TestArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    /// Test this release instead of building the directory
    #[arg(long, value_name = "RELEASE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    #[arg(conflicts_with_all = ["dir", "description", "manifest", "image", "build_args", "no_cache", "import_env"])]
    pub release: Option<String>,
    /// Make no copy: the tests can change the data of the environment
    #[arg(long)]
    pub in_place: bool,
}
