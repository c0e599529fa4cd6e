//! Turns a commit, a directory or an archive into the artefact: the tar of the source that is
//! uploaded to the cluster (docs/reference/builds.md).
//!
//! The same source gives the same bytes, so it is uploaded once. The checks here only report
//! problems earlier: the cluster checks every archive again.

mod archive;
mod checks;
mod choice;
mod commit;
mod compose;
mod directory;
mod dockerfile;
mod dockerignore;
mod error;
mod git;
mod gitignore;
mod image;
pub mod init;
mod manifest;
mod options;
mod report;
mod scratch;
mod scripts;
mod selection;
mod single_file;
mod source;
mod subprocess;
pub mod text;
mod tree;
mod writer;
mod yaml;

use std::path::{Path, PathBuf};

pub use checks::MAX_ENTRIES;
pub use dockerignore::DockerIgnore;
pub use error::{Error, ErrorKind};
pub use git::{Commit, Revision};
pub use image::Image;
pub use manifest::{GENERATED_HEADER, Inputs};
pub use options::Options;
pub use report::Report;
pub use scratch::{Scratch, ScratchDirectory};
pub use selection::CRONTABS;
pub use source::Source;
pub use subprocess::output_with_input;
pub use text::{decode, is_shell_safe};

use commit::CommitTree;
use directory::DirectoryTree;
use manifest::Manifest;
use selection::{ListSelected, Selection};
use tree::Tree;
use tree::{Entries, Entry};

/// An artefact ready to be sent.
#[derive(Debug)]
pub struct Package {
    pub sha256: String,
    pub size: u64,
    file: Location,
}

#[derive(Debug)]
enum Location {
    Existing(PathBuf),
    Temporary(Scratch),
}

impl Package {
    pub fn path(&self) -> &Path {
        match &self.file {
            Location::Existing(path) => path,
            Location::Temporary(scratch) => scratch.path(),
        }
    }
}

pub struct PackOutput {
    /// `None` if the report has problems.
    pub package: Option<Package>,
    /// The manifest and the paths with which the cluster checks the build before the upload. `None`
    /// if no manifest could be read.
    pub inputs: Option<Inputs>,
    pub report: Report,
    /// The paths and sizes of the files and links that were packed from a directory or a commit.
    pub files: Vec<(PathBuf, u64)>,
}

/// Makes the artefact of a source. Fails only if the source cannot be examined; problems with its
/// content are in the report.
pub fn pack(source: &Source, options: &Options) -> Result<PackOutput, Error> {
    match source {
        Source::Commit(commit) => pack_tree(CommitTree::new(commit)?, options),
        Source::Directory(path) => pack_tree(DirectoryTree::new(path)?, options),
        Source::Archive(path) => archive::pack(path, options),
    }
}

/// Like [`pack`], for the text of a Compose file that has no other files beside it.
pub fn pack_compose(text: &str, options: &Options) -> Result<PackOutput, Error> {
    pack_tree(single_file::SingleFileTree(text), options)
}

fn pack_tree<T: ListSelected>(mut tree: T, options: &Options) -> Result<PackOutput, Error> {
    let mut report = Report::default();
    let manifest = Manifest::find(&tree, options, &mut report);
    if options.manifest_only {
        return pack_manifest(manifest?);
    }
    let manifest = report.record(manifest);
    if manifest
        .as_ref()
        .is_some_and(|_| !report.problems.is_empty())
    {
        return Ok(PackOutput {
            package: None,
            inputs: None,
            report,
            files: Vec::new(),
        });
    }

    let selection = Selection::new(&tree, manifest.as_ref(), &mut report);
    let mut entries = tree.list(&selection, &mut report)?;
    selection.add_required(&mut entries);
    let manifest_changed_entries = manifest.as_ref().is_some_and(|m| m.add_to(&mut entries));
    checks::check(&entries, T::LFS_REMEDY, &mut report);
    let files = tree::files(&entries);
    let inputs = manifest.map(|manifest| {
        scripts::check(&manifest, &entries, &mut report);
        manifest.into_inputs(
            |path| matches!(entries.get(path), Some(Entry::File(_))),
            |path| tree.is_directory(path) && tree::contains(&entries, path),
        )
    });
    let modified = tree.modified();
    let write = || {
        // Without a Dockerfile, produce the same bytes as earlier versions of fleet did. If the
        // cluster has lost an artefact, as after a restore from a backup, only an upload with the
        // same digest replaces it.
        if !selection.is_for_containers() {
            if !manifest_changed_entries && let Some(archive) = tree.into_archive() {
                return writer::unchanged(archive);
            }
            entries.retain(|_, entry| !matches!(entry, Entry::Directory));
        }
        writer::write(&entries, modified)
    };
    Ok(PackOutput {
        package: report.problems.is_empty().then(write).transpose()?,
        inputs,
        report,
        files,
    })
}

fn pack_manifest(manifest: Manifest) -> Result<PackOutput, Error> {
    let mut entries = Entries::new();
    manifest.add_to(&mut entries);
    Ok(PackOutput {
        package: Some(writer::write(&entries, 0)?),
        inputs: Some(manifest.into_inputs(|_| false, |_| false)),
        report: Report::default(),
        files: tree::files(&entries),
    })
}

/// For a source with a Compose file: the variables in its files that are not uploaded, each with
/// its value and file.
pub fn local_variables(
    source: &Source,
    options: &Options,
) -> Option<std::collections::BTreeMap<String, (String, String)>> {
    fn of(tree: &impl Tree, options: &Options) -> Option<fleet_manifest::compose::Translation> {
        Some(
            manifest::compose_files(tree, options)
                .ok()??
                .translate(tree, options),
        )
    }
    let translation = match source {
        Source::Commit(commit) => of(&CommitTree::new(commit).ok()?, options),
        Source::Directory(path) => of(&DirectoryTree::new(path).ok()?, options),
        Source::Archive(_) => None,
    };
    Some(translation?.local_variables)
}
