//! The problems, warnings and notes from packing an app's source into an archive for upload.

use std::path::Path;

use crate::error::Error;

/// How many paths one message names.
const MAX_NAMES: usize = 20;

#[derive(Debug, Default)]
pub struct Report {
    /// Errors, each of which prevents the upload.
    pub problems: Vec<Error>,
    pub warnings: Vec<String>,
    pub notes: Vec<String>,
}

impl Report {
    /// Records a failure as a problem, so that packing continues and finds further problems.
    pub(crate) fn record<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        match result {
            Ok(value) => return Some(value),
            Err(problem) if self.problems.contains(&problem) => {}
            Err(problem) => self.problems.push(problem),
        }
        None
    }

    pub(super) fn unreadable(&mut self, path: &Path, error: &std::io::Error) {
        let hint = "make it readable, or add it to .dockerignore";
        self.problems
            .push(Error::unreadable(path, error).hint(hint));
    }
}

/// Returns the paths for a message, sorted and comma-separated. Returns `None` if there are no
/// paths.
pub(super) fn join_paths(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Option<String> {
    let paths = paths.into_iter();
    let mut names: Vec<_> = paths.map(|p| p.as_ref().display().to_string()).collect();
    names.sort();
    if names.len() > MAX_NAMES {
        let more = names.split_off(MAX_NAMES).len();
        names.push(format!("and {more} more"));
    }
    (!names.is_empty()).then(|| names.join(", "))
}
