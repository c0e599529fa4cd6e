//! Which files Git ignores.
//!
//! Inside a repository `git status` decides, because only Git knows all its settings and which
//! files are tracked. Where Git cannot answer, the ignore files are read directly.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ignore::gitignore::{Gitignore, GitignoreBuilder};

use super::git;

/// The rules for the entries of one directory. All paths are canonical.
#[derive(Clone)]
pub(super) enum GitRules {
    /// The paths that `git status` lists as ignored.
    Listed(Rc<HashSet<PathBuf>>),
    /// Ignore files, lowest precedence first.
    Files(Vec<Rc<Gitignore>>),
}

impl GitRules {
    /// The rules for the directory where a walk starts.
    pub(super) fn at(directory: &Path) -> io::Result<Self> {
        // The user named this directory (`fleet deploy dist`), so the repository's rules, which
        // would leave nothing of it, do not apply.
        if git::is_ignored(directory) {
            return Self::Files(Vec::new()).with_file(directory, ".gitignore");
        }
        if let Some(paths) = git::ignored_paths(directory) {
            return Ok(Self::Listed(Rc::new(paths)));
        }
        let parents: Vec<&Path> = directory.ancestors().collect();
        let Some(top) = parents.iter().position(|parent| is_repository(parent)) else {
            return Self::Files(Vec::new()).with_file(directory, ".gitignore");
        };
        let (global, _) = GitignoreBuilder::new(parents[top]).build_global();
        let mut rules = Self::Files(vec![Rc::new(global)]);
        rules = rules.with_file(parents[top], ".git/info/exclude")?;
        for parent in parents[..=top].iter().rev() {
            rules = rules.with_file(parent, ".gitignore")?;
        }
        Ok(rules)
    }

    /// The rules for a subdirectory. A submodule or nested repository has its own.
    pub(super) fn enter(&self, directory: &Path) -> io::Result<Self> {
        if is_repository(directory) {
            return Self::at(directory);
        }
        self.clone().with_file(directory, ".gitignore")
    }

    pub(super) fn ignores(&self, path: &Path, is_directory: bool) -> bool {
        match self {
            Self::Listed(paths) => paths.contains(path),
            Self::Files(files) => files
                .iter()
                .map(|file| file.matched(path, is_directory))
                .rfind(|found| !found.is_none())
                .is_some_and(|found| found.is_ignore()),
        }
    }

    fn with_file(mut self, directory: &Path, name: &str) -> io::Result<Self> {
        let path = directory.join(name);
        if let Self::Files(files) = &mut self
            && path.is_file()
        {
            let bytes = std::fs::read(&path)
                .map_err(|error| io::Error::other(format!("{name}: {error}")))?;
            let text = String::from_utf8_lossy(&bytes);
            let mut builder = GitignoreBuilder::new(directory);
            for line in text.trim_start_matches('\u{feff}').lines() {
                // As in Git, an invalid pattern matches nothing.
                let _ = builder.add_line(None, line);
            }
            files.push(Rc::new(builder.build().map_err(io::Error::other)?));
        }
        Ok(self)
    }
}

fn is_repository(directory: &Path) -> bool {
    directory.join(".git").exists()
}
