//! Which paths of an app's source are uploaded for its services, according to their build contexts
//! and `.dockerignore` files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use fleet_manifest::text::decode_lossy;

use super::dockerfile::{copy_sources, read_patterns};
use super::dockerignore::DockerIgnore;
use super::manifest::Build;
use super::manifest::Manifest;
use super::tree::{Entries, Entry, Tree, ensure_file};
use super::{Error, Report};

const IGNORE_FILE: &str = ".dockerignore";
/// These files define timers, so they are uploaded even if an ignore rule excludes them.
pub const CRONTABS: [&str; 2] = [".crontab-admin", ".crontab-fe"];

/// A tree that can list the entries of a [`Selection`].
pub(super) trait ListSelected: Tree + Sized {
    /// Returns the tree of a subdirectory, if there is one at this normalised path.
    fn within(&self, directory: &Path) -> Option<Self>;

    fn list(&mut self, selection: &Selection, report: &mut Report) -> Result<Entries, Error>;
}

#[derive(Default)]
pub(super) struct Selection {
    contexts: Vec<Context>,
    /// The `.dockerignore` at the root. It applies outside the build contexts, and in contexts that
    /// have no ignore file.
    root_rules: DockerIgnore,
    /// Dockerfiles and their ignore files, with content. The ignore files are uploaded because the
    /// uploaded archive can contain several build contexts, so the builder must apply them again.
    required_files: BTreeMap<PathBuf, Vec<u8>>,
    /// The sources of COPY and ADD instructions.
    copy_source_paths: Vec<PathBuf>,
    /// The paths that services mount. `.dockerignore` does not apply to them.
    mounted: Vec<PathBuf>,
    /// Nothing is uploaded besides `contexts` and `mounted`.
    pub(super) only_listed: bool,
    /// See [`Manifest::generated`].
    generated: BTreeMap<PathBuf, Vec<u8>>,
    linked_files: BTreeMap<PathBuf, Vec<u8>>,
}

struct Context {
    directory: PathBuf,
    /// `None`: the root rules apply.
    rules: Option<DockerIgnore>,
    /// Matches what its Dockerfile reads. `None`: the whole context.
    read: Option<DockerIgnore>,
    /// Without one, a service runs in the whole source.
    has_dockerfile: bool,
}

impl Selection {
    pub(super) fn new<T: Tree>(tree: &T, manifest: Option<&Manifest>, report: &mut Report) -> Self {
        let mut selection = manifest.map_or_else(Self::default, |it| Self {
            mounted: it.mounted(),
            only_listed: it.needs_only_listed_paths(),
            generated: it.generated.clone(),
            ..Self::default()
        });
        let builds = manifest.map(Manifest::builds).unwrap_or_default();
        for build in builds.iter().filter(|b| tree.is_directory(&b.context)) {
            selection.add_context(tree, build, report);
        }
        // A mounted link to a file is uploaded as that file.
        selection.linked_files = selection
            .mounted
            .iter()
            .filter_map(|it| Some((it.clone(), tree.read(it).ok()??)))
            .collect();
        if !selection.has_dockerfile() {
            // Without a Dockerfile, forget the contexts so that symbolic links to them are not
            // followed. Following them would change the digest of a source that an earlier version
            // of fleet packed.
            selection.contexts.clear();
        }
        if selection.has_dockerfile() || T::ALWAYS_APPLIES_DOCKERIGNORE {
            let file = selection.read(tree, IGNORE_FILE.into(), report);
            selection.root_rules = parse(Path::new(""), file.as_ref(), report).unwrap_or_default();
        }
        selection
    }

    fn add_context(&mut self, tree: &impl Tree, build: &Build, report: &mut Report) {
        let directory = build.context.clone();
        let (mut rules, mut read, mut has_dockerfile) = (None, None, false);
        if let Some((path, bytes)) = build
            .dockerfile
            .clone()
            .and_then(|p| self.read(tree, p, report))
        {
            let ignore_file = self
                .read(tree, path.with_added_extension("dockerignore"), report)
                .or_else(|| self.read(tree, directory.join(IGNORE_FILE), report));
            rules = parse(&directory, ignore_file.as_ref(), report);
            let text = decode_lossy(&bytes);
            read = read_patterns(&text)
                .and_then(|it| DockerIgnore::parse(&directory, &path, &it).ok());
            has_dockerfile = true;
            self.copy_source_paths
                .extend(copy_sources(&directory, &text));
            self.required_files.insert(path, bytes);
            self.required_files.extend(ignore_file);
        }
        self.contexts.push(Context {
            directory,
            rules,
            read,
            has_dockerfile,
        });
    }

    /// Whether the app depends on every entry of the upload, or on entries that cannot be determined.
    pub(super) fn uses_everything(&self, entries: &Entries) -> bool {
        let is_followed = |link: &Path| {
            self.is_copied(link)
                || self.contains_build_path(link)
                || self.uses(link) && link.parent().is_none_or(|it| !self.uses(it))
        };
        let is_whole =
            |it: &Context| !it.has_dockerfile || it.read.is_none() && it.directory == Path::new("");
        let mut links = entries.iter().filter(|it| matches!(it.1, Entry::Link(_)));
        self.contexts.is_empty()
            || self.contexts.iter().any(is_whole)
            || links.any(|(path, _)| is_followed(path))
    }

    /// Whether a Dockerfile reads an entry, or a service mounts it.
    pub(super) fn uses(&self, path: &Path) -> bool {
        let reads = |it: &Context| {
            path.starts_with(&it.directory) && it.read.as_ref().is_none_or(|it| it.excludes(path))
        };
        self.required_files.contains_key(path)
            || self.mounted.iter().any(|it| path.starts_with(it))
            || self.contexts.iter().any(reads)
    }

    pub(super) fn has_dockerfile(&self) -> bool {
        !self.required_files.is_empty()
    }

    pub(super) fn includes(&self, path: &Path) -> bool {
        CRONTABS.map(Path::new).contains(&path)
            || !self.excluded_everywhere(path, |rules| rules.excludes(path))
    }

    /// Whether anything below a directory may be included.
    pub(super) fn may_include_below(&self, directory: &Path) -> bool {
        self.contains_build_path(directory)
            || !self.excluded_everywhere(directory, |rules| rules.excludes_all(directory))
    }

    /// Whether the rules of every build context that contains `path` exclude it. Outside the
    /// contexts, the root rules decide.
    fn excluded_everywhere(&self, path: &Path, excludes: impl Fn(&DockerIgnore) -> bool) -> bool {
        if self.mounted.iter().any(|it| path.starts_with(it)) {
            return false;
        }
        let contexts = self.contexts.iter();
        let mut contexts = contexts
            .filter(|c| path.starts_with(&c.directory))
            .peekable();
        if contexts.peek().is_none() {
            return self.only_listed || excludes(&self.root_rules);
        }
        contexts.all(|context| excludes(context.rules.as_ref().unwrap_or(&self.root_rules)))
    }

    /// Whether a context or a Dockerfile is in this directory or below. A symbolic link to such a
    /// directory is followed, as `docker build` follows it.
    pub(super) fn contains_build_path(&self, path: &Path) -> bool {
        self.directories()
            .chain(self.mounted.iter().map(PathBuf::as_path))
            .any(|needed| needed.starts_with(path))
    }

    /// Whether a Dockerfile copies this path, or something below it, by name.
    pub(super) fn is_copied(&self, path: &Path) -> bool {
        !self.required_files.contains_key(path)
            && self
                .copy_source_paths
                .iter()
                .any(|source| source.starts_with(path))
    }

    /// Adds the build contexts, Dockerfiles and ignore files, which no ignore rule may remove.
    pub(super) fn add_required(&self, entries: &mut Entries) {
        for directory in self.directories().filter(|path| *path != Path::new("")) {
            entries.insert(directory.to_owned(), Entry::Directory);
        }
        for (path, bytes) in &self.linked_files {
            if matches!(entries.get(path), Some(Entry::Link(_))) {
                ensure_file(entries, path, bytes);
            }
        }
        for (path, bytes) in &self.required_files {
            ensure_file(entries, path, bytes);
        }
    }

    fn directories(&self) -> impl Iterator<Item = &Path> {
        let contexts = self.contexts.iter().map(|c| c.directory.as_path());
        contexts.chain(self.required_files.keys().filter_map(|path| path.parent()))
    }

    /// Whether empty directories matter, or the upload differs from the archive of a commit.
    pub(super) fn is_for_containers(&self) -> bool {
        self.has_dockerfile() || self.only_listed || !self.mounted.is_empty()
    }

    fn read(
        &self,
        tree: &impl Tree,
        path: PathBuf,
        report: &mut Report,
    ) -> Option<(PathBuf, Vec<u8>)> {
        let bytes = self
            .generated
            .get(&path)
            .cloned()
            .or_else(|| report.record(tree.read(&path))?)?;
        Some((path, bytes))
    }
}

fn parse(
    context: &Path,
    file: Option<&(PathBuf, Vec<u8>)>,
    report: &mut Report,
) -> Option<DockerIgnore> {
    let (path, bytes) = file?;
    report.record(DockerIgnore::parse(context, path, &decode_lossy(bytes)))
}
