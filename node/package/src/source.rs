//! What the user means by OBJECT|DIR|FILE.

use std::path::{Path, PathBuf};

use super::git::{self, Commit};
use crate::error::Error;

/// Endings that make a file an archive.
pub(super) const ARCHIVES: &[&str] = &[".tar", ".tar.gz", ".tgz", ".tar.zst", ".tzst"];

/// Where an artefact comes from.
#[derive(Debug)]
pub enum Source {
    Commit(Commit),
    Directory(PathBuf),
    Archive(PathBuf),
}

impl Source {
    /// A warning if the name of the commit has two meanings.
    pub fn ambiguity(&self) -> Option<String> {
        match self {
            Self::Commit(commit) => commit.ambiguity(),
            _ => None,
        }
    }

    /// Decides by what is there. A word with a slash, or a dot in front, is a path; any other word
    /// is a git object or a path, and refused if it could be both.
    pub fn find(word: &str, directory: &Path) -> Result<Self, Error> {
        let path = directory.join(word);
        let is_path = word.starts_with(['.', '/']) || word.ends_with('/');
        let commit = if is_path {
            Ok(None)
        } else {
            git::resolve(word, directory)
        };
        match (commit, path.is_dir(), path.is_file()) {
            (Ok(Some(_)), true, _) => Err(Error::usage(format!(
                "{word} is a git object and a directory"
            ))
            .hint(format!(
                "the directory: ./{word}; the git object: refs/heads/{word}, or its hash"
            ))),
            (Ok(Some(commit)), false, _) => Ok(Self::Commit(commit)),
            // Also where git refuses to look: these need none.
            (_, true, _) => Ok(Self::Directory(path)),
            (_, _, true) if ARCHIVES.iter().any(|end| word.ends_with(end)) => {
                Ok(Self::Archive(path))
            }
            (Err(refusal), ..) => Err(refusal),
            (Ok(None), _, true) => Err(Error::usage(format!("{word} is no archive"))
                .hint(format!("archives end in {}", ARCHIVES.join(", ")))),
            (Ok(None), false, false) => {
                let what = format!("{word} is no git object here, and no directory or archive");
                let unknown = Error::not_found(what);
                Err(if is_path {
                    unknown
                } else {
                    unknown.hint("run it in a clone that has this commit (git fetch)")
                })
            }
        }
    }
}
