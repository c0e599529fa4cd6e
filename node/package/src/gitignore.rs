//! Which files Git ignores.
//!
//! Inside a repository `git status` decides, because only Git knows all its settings and which
//! files are tracked. If Git cannot list the ignored files, or ignores the whole start directory,
//! the ignore files are read directly.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use fleet_manifest::text::decode_lossy;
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
        // The user named this directory (`fleet deploy dist`), so rules that ignore all of it do
        // not apply.
        let exempt = git::is_ignored(directory).then_some(directory);
        if exempt.is_none()
            && let Some(paths) = git::ignored_paths(directory)
        {
            return Ok(Self::Listed(Rc::new(paths)));
        }
        let mut rules = Self::Files(Vec::new());
        let parents: Vec<&Path> = directory.ancestors().collect();
        if let Some(top) = parents.iter().position(|parent| is_repository(parent)) {
            for file in git::exclude_files(parents[top]) {
                rules = rules.with_file(parents[top], file, exempt)?;
            }
            for parent in parents[1..=top].iter().rev() {
                rules = rules.with_file(parent, ".gitignore", exempt)?;
            }
        }
        rules.with_file(directory, ".gitignore", None)
    }

    /// The rules for a subdirectory. A submodule or nested repository has its own.
    pub(super) fn enter(&self, directory: &Path) -> io::Result<Self> {
        if is_repository(directory) {
            return Self::at(directory);
        }
        self.clone().with_file(directory, ".gitignore", None)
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

    /// Adds the ignore file `name` in `directory`, without the patterns that ignore all of the
    /// directory `exempt`.
    fn with_file(
        mut self,
        directory: &Path,
        name: impl AsRef<Path>,
        exempt: Option<&Path>,
    ) -> io::Result<Self> {
        let path = directory.join(name);
        if let Self::Files(files) = &mut self
            && path.is_file()
        {
            let bytes = std::fs::read(&path)
                .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
            let mut builder = GitignoreBuilder::new(directory);
            for line in decode_lossy(&bytes).lines() {
                if exempt.is_some_and(|exempt| ignores_all(directory, line, exempt)) {
                    continue;
                }
                // As in Git, an invalid pattern matches nothing.
                let _ = builder.add_line(None, line);
            }
            files.push(Rc::new(builder.build().map_err(io::Error::other)?));
        }
        Ok(self)
    }
}

/// Whether a pattern, relative to `base`, ignores everything in a directory below `base`.
fn ignores_all(base: &Path, pattern: &str, directory: &Path) -> bool {
    // `.*` never counts: it matches a directory such as `.output`, but must still exclude a `.env`
    // inside that directory.
    if pattern.trim_end().trim_start_matches("**/") == ".*" {
        return false;
    }
    // An improbable file name, which only a pattern that covers the whole directory matches.
    let file = directory.join(git::IGNORE_PROBE_NAME);
    GitignoreBuilder::new(base)
        .add_line(None, pattern)
        .and_then(|builder| builder.build())
        .is_ok_and(|rule| rule.matched_path_or_any_parents(file, false).is_ignore())
}

fn is_repository(directory: &Path) -> bool {
    directory.join(".git").exists()
}
