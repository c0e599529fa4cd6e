//! A directory with an app, and what a deploy makes of it.

use std::{fs, path::Path, process::Command};

use fleet_model::manifest::{Manifest, Service, Variables};
use fleet_package::{Options, Source};
use tempfile::TempDir;

pub(crate) fn directory(files: &[(&str, &str)]) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    directory
}

/// Commits all files, and returns the commit.
pub(crate) fn commit(directory: &Path) -> Source {
    for line in [
        "init -q",
        "add .",
        "-c user.name=test -c user.email=test@example.org -c commit.gpgsign=false commit -qm first",
    ] {
        assert!(
            Command::new("git")
                .args(line.split(' '))
                .current_dir(directory)
                .status()
                .unwrap()
                .success()
        );
    }
    Source::find("HEAD", directory).unwrap()
}

pub(crate) struct Packed {
    pub(crate) manifest: Manifest,
    /// Those that a deploy offers to import.
    pub(crate) variables: Variables,
    pub(crate) problems: String,
    pub(crate) messages: String,
    pub(crate) files: Vec<String>,
}

impl Packed {
    pub(crate) fn of(files: &[(&str, &str)]) -> Self {
        Self::at(directory(files).path())
    }

    pub(crate) fn at(directory: &Path) -> Self {
        Self::new(&Source::Directory(directory.into()), &Options::default())
    }

    pub(crate) fn new(source: &Source, options: &Options) -> Self {
        let packed = fleet_package::pack(source, options).unwrap();
        let local = fleet_package::local_variables(source, options).unwrap_or_default();
        Self {
            manifest: packed
                .inputs
                .map(|it| fleet_manifest::parse(&it.manifest).unwrap())
                .unwrap_or_default(),
            variables: local
                .into_iter()
                .map(|(name, (value, _))| (name, value))
                .collect(),
            problems: packed
                .report
                .problems
                .iter()
                .map(|it| format!("{it}\n"))
                .collect(),
            messages: [packed.report.warnings, packed.report.notes]
                .concat()
                .join("\n"),
            files: packed
                .files
                .iter()
                .map(|it| it.0.display().to_string())
                .collect(),
        }
    }

    pub(crate) fn service(&self, name: &str) -> &Service {
        assert_eq!(self.problems, "");
        self.manifest
            .services
            .iter()
            .find(|it| it.0.as_str() == name)
            .unwrap()
            .1
    }
}
