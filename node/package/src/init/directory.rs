//! Reads the files that identify a kind of app.

use std::{
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use crate::{
    error::{Error, Result},
    text::{decode, is_shell_safe},
};

/// The size limit of a file that is read. Such files are normally far smaller.
const MAX_BYTES: u64 = 1 << 20;

pub(super) struct Directory {
    path: PathBuf,
    /// The subdirectories with shell-safe names, sorted.
    pub(super) subdirectories: Vec<String>,
    /// The other entries with shell-safe names, sorted.
    pub(super) files: Vec<String>,
}

impl Directory {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let entries = fs::read_dir(path).map_err(|error| Error::unreadable(path, &error))?;
        let names = entries
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<_> = names.filter(|name| is_shell_safe(name)).collect();
        names.sort();
        let (subdirectories, files) = names.into_iter().partition(|name| path.join(name).is_dir());
        let path = path.to_owned();
        Ok(Self {
            path,
            subdirectories,
            files,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.path.join(name).is_file()
    }

    pub(super) fn first_existing(&self, names: &[&'static str]) -> Option<&'static str> {
        names.iter().copied().find(|name| self.has(name))
    }

    /// Returns `None` if there is no such file.
    pub(super) fn read(&self, name: &str) -> Result<Option<String>> {
        if !self.has(name) {
            return Ok(None);
        }
        let path = self.path.join(name);
        let mut bytes = Vec::new();
        fs::File::open(&path)
            .and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes))
            .map_err(|error| Error::unreadable(&path, &error))?;
        if bytes.len() as u64 > MAX_BYTES {
            return Err(Error::failed(format!("{name} is larger than 1 MiB")));
        }
        let not_text = || Error::failed(format!("{name} is not text")).hint("save it as UTF-8");
        let text = decode(bytes).ok_or_else(not_text)?;
        Ok(Some(text.trim_start_matches('\u{feff}').to_owned()))
    }

    /// Returns the version of a language from the first of `files` that has a number, or else from
    /// the line of one of `tools` in `.tool-versions`.
    pub(super) fn version(
        &self,
        files: &[&str],
        tools: &[&str],
        parts: usize,
    ) -> Result<Option<String>> {
        for file in files.iter().chain(&[".tool-versions"]) {
            let text = self.read(file)?.unwrap_or_default();
            let mut lines = text
                .lines()
                .filter_map(|line| line.split('#').next())
                .filter(|line| !line.contains("lts/"));
            let is_wanted = |line: &str| {
                *file != ".tool-versions"
                    || line
                        .split_whitespace()
                        .next()
                        .is_some_and(|it| tools.contains(&it))
            };
            if let Some(version) = lines.find_map(|line| {
                super::stack::parse_version(line, parts).filter(|_| is_wanted(line))
            }) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }
}
