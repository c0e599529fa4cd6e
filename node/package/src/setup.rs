//! The result of examining a directory, for `fleet init` or for a deploy without a manifest.

use crate::error::Error;

/// What was found in a directory, and the files to add to it.
#[derive(Debug, Default)]
pub struct Setup {
    pub findings: Vec<String>,
    pub warnings: Vec<String>,
    pub problems: Vec<Error>,
    /// Paths and contents.
    pub files: Vec<(String, String)>,
    /// The path and new content of a file that exists.
    pub changed: Option<(String, String)>,
    /// The `fleet.yml` that a Compose file stands for.
    pub equivalent: Option<String>,
}
