//! An app in a subdirectory of its source.
//!
//! The first of [`Options::manifests`] then is that directory, with a final slash, and the paths in
//! the manifest are relative to it. If they all stay within it, only the directory is packed.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::{
    choice::{Choice, choose},
    commit::CommitTree,
    directory::DirectoryTree,
    error::{Error, Result},
    git,
    init::generate,
    manifest::{Manifest, compose_files},
    options::Options,
    report::Report,
    selection::{CRONTABS, ListSelected},
    source::Source,
    tree::{Tree, normalize},
    yaml,
};

pub(super) struct Subdirectory<T> {
    pub(super) path: PathBuf,
    pub(super) tree: T,
    /// Without the directory.
    pub(super) options: Options,
}

impl<T: ListSelected> Subdirectory<T> {
    /// Returns `None` if the app is at the root.
    pub(super) fn of(root: &T, options: &Options) -> Result<Option<Self>> {
        let Some(name) = directory_in(&options.manifests) else {
            return Ok(None);
        };
        let path = normalize(Path::new(name)).filter(|it| *it != Path::new(""));
        let found = path.and_then(|path| Some((root.within(&path)?, path)));
        let (tree, path) = found.ok_or_else(|| {
            Error::invalid(format!("{} has no directory {name}", root.name()))
                .hint("give --manifest the directory of the app, or . if the app is at the root")
        })?;
        let mut options = options.clone();
        options.manifests.remove(0);
        Ok(Some(Self {
            path,
            tree,
            options,
        }))
    }

    /// Returns the manifest, and whether its paths are relative to `root` instead of the directory.
    pub(super) fn manifest(&self, root: &T, report: &mut Report) -> Result<(Manifest, bool)> {
        let generate = || root.on_disk(|root| generate::for_deploy_in(root, &self.path));
        let mut manifest = match self.compose_options_at_root()? {
            Some(options) => Manifest::find(root, &options, report, generate)?,
            None => match Manifest::find(&self.tree, &self.options, report, generate)? {
                manifest if self.options.manifest_only || !manifest.leaves_source() => {
                    return Ok((manifest, false));
                }
                manifest => self.rebase(manifest)?,
            },
        };
        // The cluster reads them at the root of the upload.
        for name in CRONTABS {
            let bytes = self.tree.read(Path::new(name))?;
            manifest.replaced.insert(name.into(), bytes);
        }
        Ok((manifest, true))
    }

    /// Returns how to read the app's Compose files at the root, if they name paths outside the
    /// directory.
    pub(super) fn compose_options_at_root(&self) -> Result<Option<Options>> {
        let Some(files) = compose_files(&self.tree, &self.options)? else {
            return Ok(None);
        };
        if !files.contains("../") && !leaves_source(&self.tree, &self.options) {
            return Ok(None);
        }
        let paths = files.0.iter().map(|it| self.path.join(&it.0));
        Ok(Some(Options {
            manifests: paths.map(|it| it.display().to_string()).collect(),
            ..self.options.clone()
        }))
    }

    /// Makes the paths of a manifest relative to the root.
    fn rebase(&self, mut manifest: Manifest) -> Result<Manifest> {
        // The cluster refuses a path that also leaves the root, and quotes it as it was written.
        let rebased = |path: &str| match normalize(&self.path.join(path)) {
            Some(path) => format!("./{}", path.display()),
            None => path.to_owned(),
        };
        let mut wanted = manifest.value();
        let services = wanted.get_mut("services").and_then(Value::as_object_mut);
        let services = services.into_iter().flat_map(|it| it.values_mut());
        for service in services.filter_map(Value::as_object_mut) {
            let files = service.get_mut("files").and_then(Value::as_array_mut);
            for entry in files.into_iter().flatten() {
                if let Some((from, to)) = entry.as_str().and_then(|it| it.split_once(':')) {
                    *entry = format!("{}:{to}", rebased(from)).into();
                }
            }
            if !service.contains_key("build") && service.contains_key("image") {
                continue;
            }
            let path = match service.entry("build").or_insert(Value::Null) {
                Value::Object(build) if build.contains_key("context") => &mut build["context"],
                Value::Object(build) => build.entry("path").or_insert(Value::Null),
                path => path,
            };
            *path = rebased(path.as_str().unwrap_or(".")).into();
        }
        let generated = std::mem::take(&mut manifest.generated).into_iter();
        let path = self.path.join(manifest.path()).display().to_string();
        let text = yaml::edit(&manifest.into_text(), &wanted).ok_or_else(|| {
            Error::invalid(format!(
                "the paths in {path} cannot be made relative to the root"
            ))
            .hint("write build and files without YAML anchors")
        })?;
        let mut manifest = Manifest::new(&path, text);
        manifest.generated = generated
            .map(|(name, it)| (self.path.join(name), it))
            .collect();
        Ok(manifest)
    }
}

/// Returns the directory of the app in the paths of a manifest, unless the app is at the root.
#[must_use]
pub fn directory_in(manifests: &[String]) -> Option<&str> {
    let first = manifests.first().map(String::as_str);
    first.filter(|it| it.ends_with('/'))
}

/// Returns the source that contains all files of an app, and the [`Options::manifests`] for it.
/// `named` are the paths of `--manifest`, or those that the environment remembers.
///
/// The result is the repository around `source` if `source` is the directory in `named`, or if its
/// manifest builds from a directory above it.
#[must_use]
pub fn locate(source: &Source, named: &[String]) -> (Source, Vec<String>) {
    let named = named.iter().map(|it| it.trim_start_matches("./"));
    let named = named.filter(|it| !matches!(*it, "" | "."));
    let mut options = Options {
        manifests: named.map(str::to_owned).collect(),
        ..Options::default()
    };
    let root = match source {
        Source::Commit(commit) => CommitTree::new(commit)
            .ok()
            .and_then(|tree| find_root(&tree, commit.directory(), &mut options))
            .map(|root| Source::Commit(commit.resolved_in(root))),
        Source::Directory(path) => DirectoryTree::new(path)
            .ok()
            .and_then(|tree| find_root(&tree, path, &mut options))
            .map(Source::Directory),
        Source::Archive(_) => None,
    };
    (root.unwrap_or_else(|| source.clone()), options.manifests)
}

/// `tree` is the content of `place`.
fn find_root(tree: &impl Tree, place: &Path, options: &mut Options) -> Option<PathBuf> {
    let first = options.manifests.first_mut();
    if let Some(first) = first.filter(|it| tree.is_directory(Path::new(it))) {
        *first = format!("{}/", first.trim_end_matches('/'));
    }
    if let Some(directory) = directory_in(&options.manifests) {
        let (root, prefix) = git::place_in_repository(place)?;
        return (prefix == Path::new(directory)).then_some(root);
    }
    let is_inside = |it: &String| normalize(Path::new(it)).is_some();
    if !options.manifests.iter().all(is_inside) || !leaves_source(tree, options) {
        return None;
    }
    let (root, prefix) = git::place_in_repository(place)?;
    options
        .manifests
        .insert(0, format!("{}/", prefix.display()));
    Some(root)
}

/// Whether the manifest of a tree builds or mounts something above it.
fn leaves_source(tree: &impl Tree, options: &Options) -> bool {
    let text = match choose(tree, options) {
        Ok((Choice::Manifest(path), _)) => tree.read_text(&path).ok().flatten(),
        Ok((Choice::Compose(files), _)) => Some(files.translate(tree, options).manifest),
        _ => None,
    };
    text.is_some_and(|text| Manifest::new("", text).leaves_source())
}
