//! The paths that a Dockerfile copies.

use std::path::{Path, PathBuf};

use crate::tree::normalize;

/// Returns the source paths of the COPY and ADD instructions. Parses only instructions on one line,
/// which is enough because the result only serves for warnings and to propose a build context.
pub(super) fn copy_sources(context: &Path, dockerfile: &[u8]) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for line in String::from_utf8_lossy(dockerfile).lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        if let [instruction, sources @ .., _] = words.as_slice()
            && matches!(instruction.to_uppercase().as_str(), "COPY" | "ADD")
            && !line.contains("--from=")
        {
            let sources = sources.iter().map(|s| s.trim_matches(['[', '"', ',', '/']));
            paths.extend(sources.filter_map(|source| normalize(&context.join(source))));
        }
    }
    paths
}
