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
mod fingerprint;
mod git;
mod gitignore;
mod image;
pub mod init;
mod manifest;
mod monorepo;
mod options;
mod report;
pub mod resources;
mod scratch;
mod scripts;
mod selection;
mod setup;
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
pub use manifest::{GENERATED_HEADER, Inputs, is_generated};
pub use monorepo::{directory_in, locate};
pub use options::Options;
pub use report::Report;
pub use scratch::{Scratch, scratch_directory};
pub use selection::CRONTABS;
pub use source::Source;
pub use subprocess::output_with_input;
pub use text::is_shell_safe;

use commit::CommitTree;
use directory::DirectoryTree;
use manifest::Manifest;
use monorepo::Subdirectory;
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
    /// For an app in a subdirectory: a digest of the files that it uses. Sources with the same one give
    /// the same app.
    pub fingerprint: Option<String>,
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
    let (tree, mut report) = (single_file::SingleFileTree(text), Report::default());
    let manifest = find_manifest(&tree, options, &mut report);
    let manifest = manifest.map(|it| it.with_header(manifest::PASTED_HEADER));
    pack_with(tree, manifest, options, report, Extent::Source)
}

/// Where the app is in the tree that is packed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// The app is the whole source.
    Source,
    /// The tree is the app's subdirectory.
    Subdirectory,
    /// The tree is the source, of which the app uses its subdirectory and other parts.
    Parts,
}

fn find_manifest(
    tree: &impl Tree,
    options: &Options,
    report: &mut Report,
) -> Result<Manifest, Error> {
    let generate = || tree.on_disk(init::generate::for_deploy);
    Manifest::find(tree, options, report, generate)
}

fn pack_tree<T: ListSelected>(tree: T, options: &Options) -> Result<PackOutput, Error> {
    let mut report = Report::default();
    let Some(app) = Subdirectory::of(&tree, options)? else {
        let manifest = find_manifest(&tree, options, &mut report);
        return pack_with(tree, manifest, options, report, Extent::Source);
    };
    match app.manifest(&tree, &mut report) {
        Ok((manifest, true)) => pack_with(tree, Ok(manifest), options, report, Extent::Parts),
        found => pack_with(
            app.tree,
            found.map(|it| it.0),
            options,
            report,
            Extent::Subdirectory,
        ),
    }
}

fn pack_with<T: ListSelected>(
    mut tree: T,
    manifest: Result<Manifest, Error>,
    options: &Options,
    mut report: Report,
    extent: Extent,
) -> Result<PackOutput, Error> {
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
            fingerprint: None,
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
    let fingerprint = (extent != Extent::Source && report.problems.is_empty())
        .then(|| fingerprint(&entries, &selection, extent, &mut report))
        .transpose()?;
    let modified = tree.modified();
    let write = || {
        // Without a Dockerfile, produce the same bytes as earlier versions of fleet did. If the
        // cluster has lost an artefact, as after a restore from a backup, only an upload with the
        // same digest replaces it.
        if !selection.is_for_containers() {
            if !manifest_changed_entries && let Some(archive) = tree.take_archive() {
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
        fingerprint,
    })
}

fn fingerprint(
    entries: &Entries,
    selection: &Selection,
    extent: Extent,
    report: &mut Report,
) -> Result<String, Error> {
    let uses_everything = extent == Extent::Subdirectory || selection.uses_everything(entries);
    if uses_everything && extent == Extent::Parts && selection.has_dockerfile() {
        report.notes.push("the build can read the whole repository, so a push that changes any file deploys this app; list the paths that it does not need in Dockerfile.dockerignore beside its Dockerfile".into());
    }
    let is_for_cluster =
        |path: &Path| path == choice::DEFAULT_NAMES[0] || CRONTABS.iter().any(|it| path == *it);
    fingerprint::of(entries, |path| {
        uses_everything || is_for_cluster(path) || selection.uses(path)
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
        fingerprint: None,
    })
}

/// For a source with a Compose file: the variables in its files that are not uploaded, each with
/// its value and file.
pub fn local_variables(
    source: &Source,
    options: &Options,
) -> Option<std::collections::BTreeMap<String, (String, String)>> {
    fn of(
        tree: &impl ListSelected,
        options: &Options,
    ) -> Option<fleet_manifest::compose::Translation> {
        if let Some(app) = Subdirectory::of(tree, options).ok()? {
            return match app.compose_options_at_root().ok()? {
                Some(options) => of(tree, &options),
                None => of(&app.tree, &app.options),
            };
        }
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
