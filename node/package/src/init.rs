//! Generates the `fleet.yml` and the Dockerfile that a directory needs, for `fleet init`.

mod app_json;
mod detect;
mod directory;
mod entrypoint;
pub(crate) mod generate;
mod install;
mod manifest;
mod nested;
mod node;
mod procfile;
mod python;
mod resources;
mod ruby;
mod rust;
mod shell;
mod stack;
#[cfg(test)]
mod tests;

use std::path::Path;

pub use self::generate::{Request, Setup};
use self::{directory::Directory, generate::of_source};
use crate::error::{Error, Result};
use crate::{compose::Files, directory::DirectoryTree, options::Options};

/// Examines a directory. Nothing is written.
pub fn plan(path: &Path, request: &Request) -> Result<Setup> {
    let directory = Directory::open(path)?;
    if let Some(name) = directory.first_existing(&["fleet.yml", "convox.yml"])
        && request.manifests.is_empty()
        && request.public.is_empty()
    {
        return Ok(Setup {
            findings: vec![format!("{name}: the directory is ready")],
            ..Setup::default()
        });
    }
    let (tree, options) = (
        DirectoryTree::new(path)?,
        Options {
            manifests: request.manifests.clone(),
            ..Options::default()
        },
    );
    let is_requested = !request.public.is_empty() || !request.manifests.is_empty();
    match Files::find(&tree, &options)? {
        Some(files)
            if is_requested
                || !request.ignores_compose
                    && request.port.is_none()
                    && !files.is_for_development(&tree, &options) =>
        {
            of_compose(files, &tree, &options, &request.public)
        }
        None if is_requested => Err(Error::usage(
            "--public and --manifest need a Compose file, and there is none",
        )),
        files => {
            let mut setup = of_source(path, request)?;
            setup.findings.extend(files.map(|it| {
                format!(
                    "{}: not used; to run it instead: fleet deploy --manifest {0}",
                    it.path()
                )
            }));
            Ok(setup)
        }
    }
}

fn of_compose(
    mut files: Files,
    tree: &DirectoryTree,
    options: &Options,
    public: &[String],
) -> Result<Setup> {
    let mut setup = Setup::default();
    if let Some(path) = files.overlay_path().filter(|_| !public.is_empty()) {
        let choice = format!(
            "public: [{}]",
            Vec::from_iter(public.iter().map(|it| fleet_manifest::compose::quoted(it))).join(", ")
        );
        if files.0.iter().any(|it| it.0 == path) {
            return Err(Error::invalid(format!("{path} exists already"))
                .hint(format!("write this under its key x-fleet: {choice}")));
        }
        setup.files.push((
            path,
            format!(
                "# fleet merges this file into the Compose file beside it.\nx-fleet:\n  {choice}\n"
            ),
        ));
        files.0.extend(setup.files.clone());
    }
    let translation = files.translate(tree, options);
    let first = format!(
        "{}: fleet deploy reads it directly, as the fleet.yml below; --no-compose ignores it",
        files.path()
    );
    Ok(Setup {
        findings: [first].into_iter().chain(translation.notes).collect(),
        warnings: translation.warnings,
        problems: translation.errors.into_iter().map(Error::invalid).collect(),
        equivalent: Some(translation.manifest),
        ..setup
    })
}
