//! Reads the files that identify a kind of app.

use std::{
    cell::{Cell, OnceCell},
    fs,
    path::{Path, PathBuf},
};

use fleet_manifest::text::decode_lossy;
use serde_json::Value;

use super::patterns::{has_word, parse_version, regex};
use crate::{
    checks::MAX_ENTRIES,
    dockerignore::DockerIgnore,
    error::{Error, Result},
    text::{self, is_shell_safe},
};

/// The size limit of a file that is read. Such files are normally far smaller.
const MAX_BYTES: u64 = 1 << 20;
/// Code in these directories does not show what the app is.
const AUXILIARY: &str = "_build bower_components deps doc docs e2e example examples fixtures samples scripts spec target test testdata tests tools vendor";
const TEST_MARKS: [&str; 3] = ["_test.", ".spec.", ".test."];

pub(super) struct Directory {
    path: PathBuf,
    /// The subdirectories with shell-safe names, sorted.
    pub(super) subdirectories: Vec<String>,
    /// Whether each deploy generates the files from a Procfile. Such an app may already run, so it
    /// gets no databases, settings or secrets that it has not declared.
    pub(super) is_heroku_deploy: bool,
    /// Whether each deploy generates the files. The type of a database must then never change.
    pub(super) is_deploy: bool,
    /// For the root of a workspace: the directory of the package that is the app, with a final slash.
    /// The code of other packages, and the root's own instructions for a deploy, are then hidden.
    pub(super) member: Option<String>,
    paths: OnceCell<Vec<String>>,
    unreadable: Cell<Option<Error>>,
}

impl Directory {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let entries = fs::read_dir(path).map_err(|error| Error::unreadable(path, &error))?;
        let names = entries
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<_> = names.filter(|name| is_shell_safe(name)).collect();
        names.sort();
        names.retain(|name| path.join(name).is_dir());
        let path = path.to_owned();
        Ok(Self {
            path,
            subdirectories: names,
            is_heroku_deploy: false,
            is_deploy: false,
            member: None,
            paths: OnceCell::new(),
            unreadable: Cell::new(None),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn has(&self, name: &str) -> bool {
        let is_hidden = self.member.is_some() && has_word("Dockerfile Procfile app.json", name);
        !is_hidden && self.path.join(name).is_file()
    }

    pub(super) fn first_existing(&self, names: &[&'static str]) -> Option<&'static str> {
        names.iter().copied().find(|name| self.has(name))
    }

    /// Returns `None` if there is no such file.
    pub(super) fn read(&self, name: &str) -> Result<Option<String>> {
        if !self.has(name) {
            return Ok(None);
        }
        let text = text::read(&self.path.join(name), MAX_BYTES);
        text.map(Some)
            .map_err(|error| Error::unreadable(name.as_ref(), &error))
    }

    /// For searches: the first MiB of a file, in a form that does not depend on its encoding, its
    /// line endings or the layout of its JSON. An error is deferred to [`Self::check_reads`].
    pub(super) fn text(&self, name: &str) -> String {
        let bytes = self
            .has(name)
            .then(|| text::read_limited(&self.path.join(name), MAX_BYTES));
        let bytes = bytes.transpose().unwrap_or_else(|error| {
            self.unreadable
                .set(Some(Error::unreadable(name.as_ref(), &error)));
            None
        });
        let text = decode_lossy(bytes.as_deref().unwrap_or_default());
        match name
            .ends_with(".json")
            .then(|| serde_json::from_str::<Value>(&text))
        {
            Some(Ok(json)) => format!("{json:#}"),
            _ => text.replace("\r\n", "\n"),
        }
    }

    /// Fails if a search has skipped a file.
    pub(super) fn check_reads(&self) -> Result<()> {
        self.unreadable
            .take()
            .map_or(Ok(()), |it| Err(it.hint("make it readable")))
    }

    /// Returns the texts of several files as one.
    pub(super) fn texts(&self, names: &str) -> String {
        names.split(' ').map(|it| self.text(it) + "\n").collect()
    }

    /// Returns the first of the app's own files with one of these extensions that matches.
    pub(super) fn search(&self, extensions: &'static str, pattern: &str) -> Option<&str> {
        let pattern = regex(pattern);
        self.code(extensions)
            .find(|it| pattern.is_match(&self.text(it)))
    }

    pub(super) fn json(&self, name: &str) -> Result<Option<Value>> {
        let json = self.read(name)?.map(|text| serde_json::from_str(&text));
        json.transpose()
            .map_err(|error| Error::failed(format!("{name} is invalid: {error}")))
    }

    /// Returns the files that are neither hidden nor ignored, those nearest to the root first.
    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        self.paths
            .get_or_init(|| self.walk())
            .iter()
            .map(String::as_str)
    }

    /// Returns the app's own files with one of these extensions.
    pub(super) fn code(&self, extensions: &'static str) -> impl Iterator<Item = &str> {
        self.own()
            .filter(move |path| has_extension(path, extensions))
    }

    /// Returns the app's own files with one of these names.
    pub(super) fn named(&self, names: &'static str) -> impl Iterator<Item = &str> {
        self.own()
            .filter(move |path| has_word(names, &path[parent(path).len()..]))
    }

    /// Returns the files that are neither tests nor in an auxiliary directory.
    pub(super) fn own(&self) -> impl Iterator<Item = &str> {
        self.paths().filter(|path| {
            let path = match self.member.as_ref().filter(|_| path.contains('/')) {
                Some(member) => match path.strip_prefix(member) {
                    Some(inner) => inner,
                    None => return false,
                },
                None => path,
            };
            // Deeper directories are packages of the app, as in `src/main/java/com/example`.
            let mut top = parent(path).split('/').take(2);
            let name = &path[parent(path).len()..];
            !top.any(|it| has_word(AUXILIARY, it))
                && !name.starts_with("test_")
                && !TEST_MARKS.iter().any(|it| name.contains(it))
        })
    }

    /// Does not run Git, which would obey settings among the files of a pushed commit.
    fn walk(&self) -> Vec<String> {
        let rules = self.text(".dockerignore");
        let rules =
            DockerIgnore::parse("".as_ref(), ".dockerignore".as_ref(), &rules).unwrap_or_default();
        let entries = ignore::WalkBuilder::new(&self.path)
            .standard_filters(false)
            .hidden(true)
            .git_ignore(true)
            .require_git(false)
            .filter_entry(|it| it.file_name() != "node_modules" && it.file_name() != "venv")
            .build();
        let mut paths: Vec<_> = entries
            .flatten()
            .take(MAX_ENTRIES)
            .filter(|it| it.path().is_file())
            .filter_map(|it| {
                Some(
                    it.path()
                        .strip_prefix(&self.path)
                        .ok()?
                        .display()
                        .to_string(),
                )
            })
            .filter(|it| !rules.excludes(it.as_ref()))
            .collect();
        paths.sort_by_cached_key(|it| (it.matches('/').count(), it.clone()));
        paths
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
            if let Some(version) =
                lines.find_map(|line| parse_version(line, parts).filter(|_| is_wanted(line)))
            {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }
}

/// Returns the directory of a path: empty, or with a final slash.
pub(super) fn parent(path: &str) -> &str {
    &path[..path.rfind('/').map_or(0, |slash| slash + 1)]
}

pub(super) fn has_extension(path: &str, extensions: &str) -> bool {
    // The generator of Express writes this script without an extension.
    let path = if path == "bin/www" { "www.js" } else { path };
    path.rsplit_once('.')
        .is_some_and(|(_, it)| has_word(extensions, &it.to_ascii_lowercase()))
}
