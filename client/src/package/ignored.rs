//! What a directory keeps to itself: `.gitignore` as git reads it, `.dockerignore` as Docker
//! does, and version control's own directories always.

use std::fs;
use std::path::{Path, PathBuf};

use ignore::gitignore::{Gitignore, GitignoreBuilder};

use super::gitignore::GitRules;
use crate::failure::Failure;

/// Directories of version control.
const NEVER: &[&str] = &[".git", ".hg", ".svn", ".jj"];

/// All entries below `root` that belong to the artefact, as paths below it, sorted by bytes.
pub(super) fn walk(root: &Path) -> Result<Vec<PathBuf>, Failure> {
    let docker = docker_rules(root)?;
    let mut paths = files(root)
        .map_err(|error| Failure::failed(format!("cannot read {}: {error}", root.display())))?;
    paths.retain(|path| {
        let found = docker.matched_path_or_any_parents(root.join(path), false);
        !found.is_ignore()
    });
    paths.sort();
    Ok(paths)
}

/// Everything but directories that Git does not ignore.
fn files(root: &Path) -> std::io::Result<Vec<PathBuf>> {
    let root = root.canonicalize()?;
    let mut paths = Vec::new();
    let mut pending = vec![(PathBuf::new(), GitRules::at(&root)?)];
    while let Some((directory, rules)) = pending.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let is_directory = entry.file_type()?.is_dir();
            if NEVER.iter().any(|name| entry.file_name() == *name)
                || rules.ignores(&entry.path(), is_directory)
            {
                continue;
            }
            let path = directory.join(entry.file_name());
            if is_directory {
                pending.push((path, rules.enter(&entry.path())?));
            } else {
                paths.push(path);
            }
        }
    }
    Ok(paths)
}

/// Docker anchors every pattern at the root; git lets one without a slash match anywhere.
fn docker_rules(root: &Path) -> Result<Gitignore, Failure> {
    let path = root.join(".dockerignore");
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Gitignore::empty()),
        Err(error) => {
            return Err(Failure::failed(format!(
                "cannot read {}: {error}",
                path.display()
            )));
        }
    };
    let mut rules = GitignoreBuilder::new(root);
    for line in text
        .lines()
        .map(str::trim)
        .filter(|l| !l.is_empty() && !l.starts_with('#'))
    {
        let (not, pattern) = match line.strip_prefix('!') {
            Some(pattern) => ("!", pattern),
            None => ("", line),
        };
        let pattern = pattern.trim_start_matches("./").trim_start_matches('/');
        rules
            .add_line(None, &format!("{not}/{pattern}"))
            .map_err(|error| {
                Failure::failed(format!("cannot understand {}: {error}", path.display()))
            })?;
    }
    rules
        .build()
        .map_err(|error| Failure::failed(format!("cannot understand {}: {error}", path.display())))
}
