//! Finds the manifest in the source (the directory or commit that is deployed), and in the manifest
//! the build contexts and Dockerfiles. The crate `fleet-manifest` validates it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use fleet_manifest::compose::PathKind;
use serde_json::Value;

use super::Options;
use super::report::join_paths;
use super::tree::{Entries, Entry, Tree, ensure_file, normalize};
use crate::error::Error;
use crate::{
    choice::{Choice, DEFAULT_NAMES, choose},
    compose::Files,
    report::Report,
    setup::Setup,
};

/// How many parent directories are searched for a manifest to suggest when the source has none.
const MAX_PARENTS: usize = 8;
/// How many top-level names are searched for such a manifest. In a commit, each lookup runs `git`.
const MAX_CHILDREN: usize = 200;

/// The first line of a manifest that exists only through [`Options::generates`].
pub const GENERATED_HEADER: &str = "# Generated, because the source has no manifest.\n";
const PROCFILE_HEADER: &str = "# Generated from the Procfile.\n";
pub(super) const PASTED_HEADER: &str = "# Generated from a Compose file without a source.\n";

/// Whether fleet has written a manifest, so that the user has no file in which to change it.
#[must_use]
pub fn is_generated(text: &str) -> bool {
    let headers = [GENERATED_HEADER, PROCFILE_HEADER, PASTED_HEADER];
    headers.iter().any(|it| text.starts_with(it))
}

pub(super) struct Manifest {
    /// Relative to the source.
    path: String,
    /// The name of the manifest in the artefact.
    packed_as: &'static str,
    text: String,
    /// Files that the upload has instead of those of the source.
    pub(super) generated: BTreeMap<PathBuf, Vec<u8>>,
    /// Files at the root of the upload that get this content, or are left out.
    pub(super) replaced: BTreeMap<PathBuf, Option<Vec<u8>>>,
}

/// The files that a service is built from. They may not exist.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Build {
    pub(super) context: PathBuf,
    pub(super) dockerfile: Option<PathBuf>,
}

/// What the cluster needs to check a build before the upload.
pub struct Inputs {
    pub manifest_path: String,
    pub manifest: String,
    pub dockerfiles: Vec<String>,
    pub contexts: Vec<String>,
}

/// Returns the manifest paths to try, in order.
pub(super) fn candidates(explicit_path: Option<&str>) -> Vec<&str> {
    explicit_path.map_or(DEFAULT_NAMES.to_vec(), |path| {
        vec![path.trim_start_matches("./")]
    })
}

impl Manifest {
    pub(super) fn new(path: &str, text: String) -> Self {
        Self {
            path: path.to_owned(),
            packed_as: DEFAULT_NAMES
                .into_iter()
                .find(|name| *name == path)
                .unwrap_or(DEFAULT_NAMES[0]),
            text,
            generated: BTreeMap::new(),
            replaced: BTreeMap::new(),
        }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }

    pub(super) fn with_header(mut self, header: &str) -> Self {
        self.text.insert_str(0, header);
        self
    }

    /// Reads the manifest, or derives it from a Compose file, or with `generate` from the code.
    pub(super) fn find(
        tree: &impl Tree,
        options: &Options,
        report: &mut Report,
        generate: impl FnOnce() -> Result<Setup, Error>,
    ) -> Result<Self, Error> {
        let (choice, left_out) = choose(tree, options)?;
        report.notes.extend(left_out);
        if let Choice::Compose(files) = choice {
            let translation = files.translate(tree, options);
            report.warnings.extend(translation.warnings);
            if translation.errors.is_empty() {
                report.notes.extend(translation.notes);
            }
            report
                .problems
                .extend(translation.errors.into_iter().map(Error::invalid));
            return Ok(Self::new(files.path(), translation.manifest));
        }
        if let Choice::Manifest(path) = choice
            && let Some(text) = tree.read_text(&path)?
        {
            return Ok(Self::new(&path, text));
        }
        let hint = nearby_manifest_hint(tree);
        let has_procfile = tree.kind(Path::new("Procfile")) == PathKind::File;
        if hint.is_some()
            || options.manifest().is_some()
            || options.manifest_only
            || !(has_procfile || options.generates)
        {
            return Err(missing(&tree.name(), options, hint));
        }
        let setup = generate()?;
        report.notes.extend(setup.findings);
        report.warnings.extend(setup.warnings);
        let mut files = BTreeMap::from_iter(setup.files);
        let text = files.remove(DEFAULT_NAMES[0]).unwrap_or_default();
        let (path, header) = match has_procfile {
            true => ("Procfile", PROCFILE_HEADER),
            false => (DEFAULT_NAMES[0], GENERATED_HEADER),
        };
        Ok(Self {
            generated: files
                .into_iter()
                .map(|(path, text)| (path.into(), text.into_bytes()))
                .collect(),
            ..Self::new(path, text).with_header(header)
        })
    }

    /// Returns the paths that services mount.
    pub(super) fn mounted(&self) -> Vec<PathBuf> {
        let root = self.value();
        let services = root["services"].as_object().into_iter().flatten();
        let entries =
            services.flat_map(|(_, service)| service["files"].as_array().into_iter().flatten());
        entries
            .filter_map(|it| normalize(Path::new(it.as_str()?.split_once(':')?.0)))
            .collect()
    }

    /// Whether a service is built from, or mounts, a path above the root of the source.
    pub(super) fn leaves_source(&self) -> bool {
        let leaves = |path: &Path| path.is_relative() && normalize(path).is_none();
        let root = self.value();
        let mut services = root["services"].as_object().into_iter().flatten();
        services.any(|(_, service)| {
            let dockerfile = service["build"]["manifest"].as_str().unwrap_or_default();
            let files = service["files"].as_array().into_iter().flatten();
            let mut mounted = files.filter_map(|it| Some(it.as_str()?.split_once(':')?.0));
            let context = context(&service["build"]);
            leaves(context)
                || leaves(&context.join(dockerfile))
                || mounted.any(|it| leaves(Path::new(it)))
        })
    }

    /// Whether only build contexts and mounted paths are uploaded. The directory of a Compose file
    /// often has data and secrets beside them.
    pub(super) fn needs_only_listed_paths(&self) -> bool {
        let root = self.value();
        root["services"].as_object().is_some_and(|all| {
            !all.is_empty() && all.values().all(|it| it["dockerDefaults"] == true)
        })
    }

    /// Adds the manifest under the name that the cluster expects. Returns whether that added the
    /// manifest to the entries or removed another `fleet.yml` from them.
    pub(super) fn add_to(&self, entries: &mut Entries) -> bool {
        let removed =
            self.path != DEFAULT_NAMES[0] && entries.remove(Path::new(DEFAULT_NAMES[0])).is_some();
        for (path, bytes) in &self.replaced {
            entries.remove(path);
            bytes.iter().for_each(|it| ensure_file(entries, path, it));
        }
        let path = Path::new(self.packed_as);
        let listed = matches!(entries.get(path), Some(Entry::File(_)));
        ensure_file(entries, path, self.text.as_bytes());
        removed || !listed
    }

    /// Returns the build contexts and Dockerfiles of the services. Skips a service whose context is
    /// outside the source, and returns nothing if the YAML is malformed.
    pub(super) fn builds(&self) -> BTreeSet<Build> {
        let root = self.value();
        let services = root["services"].as_object().into_iter().flatten();
        services.filter_map(|(_, service)| build(service)).collect()
    }

    /// Returns the content without validation, or null if the YAML is malformed.
    pub(super) fn value(&self) -> Value {
        crate::yaml::parse(&self.text)
    }

    /// `is_file` and `is_directory` look up paths in the artefact.
    pub(super) fn into_inputs(
        self,
        is_file: impl Fn(&Path) -> bool,
        is_directory: impl Fn(&Path) -> bool,
    ) -> Inputs {
        let builds = self.builds();
        let dockerfiles = builds
            .iter()
            .filter_map(|build| build.dockerfile.as_deref());
        let contexts = builds.iter().map(|build| build.context.as_path());
        let text = |path: &Path| path.display().to_string();
        Inputs {
            manifest_path: self.path,
            manifest: self.text,
            dockerfiles: dockerfiles.filter(|p| is_file(p)).map(text).collect(),
            contexts: contexts.filter(|p| is_directory(p)).map(text).collect(),
        }
    }
}

fn context(build: &Value) -> &Path {
    let mut forms = [build, &build["path"], &build["context"]].into_iter();
    Path::new(forms.find_map(Value::as_str).unwrap_or("."))
}

fn build(service: &Value) -> Option<Build> {
    let build = &service["build"];
    if build.is_null() && service["image"].is_string() {
        return None;
    }
    let context = normalize(context(build))?;
    let dockerfile = match build["manifest"].as_str().unwrap_or("Dockerfile") {
        "none" => None,
        _ if !build["command"].is_null() => None,
        name => normalize(&context.join(name)),
    };
    Some(Build {
        context,
        dockerfile,
    })
}

/// The error for a source without a manifest. Without a better hint, the message shows a minimal
/// manifest.
pub(super) fn missing(source: &str, options: &Options, hint: Option<String>) -> Error {
    let expected_names = candidates(options.manifest()).join(" or ");
    let message = format!("no {expected_names} in {source}");
    match hint {
        _ if options.manifest().is_some() => {
            Error::invalid(message).hint("give --manifest a path relative to the source")
        }
        Some(hint) => Error::invalid(message).hint(hint),
        None => Error::invalid(format!(
            "{message}; a minimal fleet.yml is:\nservices:\n  web:\n    port: 3000"
        ))
        .hint("run fleet init, or add this file with the port that the app listens on"),
    }
}

/// A hint about manifests with a similar name or in a directory nearby.
pub(super) fn nearby_manifest_hint(tree: &impl Tree) -> Option<String> {
    let top_level = tree.top_level();
    if let Some(name) = DEFAULT_NAMES
        .iter()
        .find(|name| top_level.contains(&name.into()))
    {
        return Some(format!(
            "{name} is a broken link or not a regular file: replace it"
        ));
    }
    let similar = top_level.iter().filter(|name| {
        let name = name.to_string_lossy().to_lowercase();
        (name.contains("fleet") || name.contains("convox"))
            && (name.contains(".yml") || name.contains(".yaml"))
    });
    if let Some(names) = join_paths(similar) {
        return Some(format!(
            "found {names}: rename it to fleet.yml, or use --manifest"
        ));
    }
    let parents = (1..=MAX_PARENTS).map(|levels| PathBuf::from("../".repeat(levels)));
    let elsewhere = parents
        .chain(top_level.into_iter().take(MAX_CHILDREN))
        .flat_map(|directory| DEFAULT_NAMES.map(|name| directory.join(name)))
        .filter(|path| matches!(tree.read(path), Ok(Some(_))));
    join_paths(elsewhere).map(|names| match names.starts_with("../") {
        true => format!("found {names}: run the command in that directory"),
        false => format!("found {names}: run the command in that directory, or choose it for all deploys and pushes with fleet deploy --manifest DIRECTORY"),
    })
}

/// Returns the Compose files, if they are what a deploy uses.
pub(super) fn compose_files(tree: &impl Tree, options: &Options) -> Result<Option<Files>, Error> {
    Ok(match choose(tree, options)?.0 {
        Choice::Compose(files) => Some(files),
        _ => None,
    })
}
