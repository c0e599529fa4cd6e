//! Turns a commit, a directory or an archive into the artefact to upload (docs/packing.md).
//!
//! The same content gives the same bytes, so it is uploaded once. The checks here only fail early:
//! the cluster checks every archive again.

mod archive;
mod checks;
mod commit;
mod directory;
mod dockerignore;
mod git;
mod gitignore;
mod image;
mod manifest;
mod report;
mod scratch;
mod selection;
mod source;
mod tree;
mod writer;

use std::path::{Path, PathBuf};

use crate::failure::Failure;
pub(crate) use git::Revision;
pub(crate) use image::Image;
pub(crate) use manifest::Inputs;
pub(crate) use report::Report;
pub(crate) use scratch::{Scratch, ScratchDirectory};
pub(crate) use source::Source;

use commit::CommitTree;
use directory::DirectoryTree;
use manifest::Manifest;
use selection::Selection;
use tree::{Entries, Entry, Tree};

/// An artefact ready to be sent.
#[derive(Debug)]
pub(crate) struct Package {
    pub(crate) sha256: String,
    pub(crate) size: u64,
    file: Location,
}

#[derive(Debug)]
enum Location {
    Existing(PathBuf),
    Temporary(Scratch),
}

impl Package {
    pub(crate) fn path(&self) -> &Path {
        match &self.file {
            Location::Existing(path) => path,
            Location::Temporary(scratch) => scratch.path(),
        }
    }
}

pub(crate) struct Options {
    /// The manifest to use instead of the default ones, relative to the source.
    pub(crate) manifest: Option<String>,
    /// The services run an existing image and need no source files.
    pub(crate) manifest_only: bool,
}

pub(crate) struct Packed {
    /// `None` if the report has problems.
    pub(crate) package: Option<Package>,
    /// `None` if no manifest could be read.
    pub(crate) inputs: Option<Inputs>,
    pub(crate) report: Report,
}

/// Makes the artefact of a source. Fails only if the source cannot be examined; what is wrong
/// with its content is in the report.
pub(crate) fn pack(source: &Source, options: &Options) -> Result<Packed, Failure> {
    match source {
        Source::Commit(commit) => pack_tree(CommitTree::new(commit)?, options),
        Source::Directory(path) => pack_tree(DirectoryTree::new(path)?, options),
        Source::Archive(path) => archive::pack(path, options),
    }
}

fn pack_tree(mut tree: impl Tree, options: &Options) -> Result<Packed, Failure> {
    let manifest = Manifest::find(&tree, options);
    if options.manifest_only {
        return pack_manifest(manifest?);
    }
    let mut report = Report::default();
    let manifest = report.record(manifest);
    let builds = manifest.as_ref().map(Manifest::builds).unwrap_or_default();
    let selection = Selection::new(&tree, &builds, &mut report);
    let mut entries = tree.list(&selection, &mut report)?;
    selection.add_required(&mut entries);
    let rewritten = manifest.as_ref().is_some_and(|m| m.add_to(&mut entries));
    checks::check(&entries, &mut report);
    let inputs = manifest.map(|manifest| {
        manifest.into_inputs(
            |path| matches!(entries.get(path), Some(Entry::File(_))),
            |path| tree.is_directory(path) && tree::contains(&entries, path),
        )
    });
    let modified = tree.modified();
    let write = || {
        // These bytes must not change between versions: a restore needs the same digest again.
        if !selection.has_dockerfile() {
            if !rewritten && let Some(archive) = tree.into_archive() {
                return writer::unchanged(archive);
            }
            entries.retain(|_, entry| !matches!(entry, Entry::Directory));
        }
        writer::write(&entries, modified)
    };
    Ok(Packed {
        package: report.problems.is_empty().then(write).transpose()?,
        inputs,
        report,
    })
}

fn pack_manifest(manifest: Manifest) -> Result<Packed, Failure> {
    let mut entries = Entries::new();
    manifest.add_to(&mut entries);
    Ok(Packed {
        package: Some(writer::write(&entries, 0)?),
        inputs: Some(manifest.into_inputs(|_| false, |_| false)),
        report: Report::default(),
    })
}
