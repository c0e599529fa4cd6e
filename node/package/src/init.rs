//! Generates the `fleet.yml` and the Dockerfile that a directory needs, for `fleet init`.

mod app_json;
mod database;
mod detect;
mod directory;
mod django;
mod dotenv;
mod dotnet;
mod elixir;
mod entrypoint;
pub(crate) mod generate;
mod go;
mod install;
mod java;
pub(crate) mod languages;
mod manifest;
mod nested;
mod node;
mod overlay;
mod package_json;
mod patterns;
mod php;
mod pitfalls;
mod port;
mod procfile;
mod python;
mod resources;
mod ruby;
mod rust;
mod shell;
mod site;
mod stack;
#[cfg(test)]
mod tests;
mod variables;

use std::path::Path;

pub use self::generate::Request;
use self::{
    directory::Directory,
    generate::{of_source, of_subdirectory},
};
use crate::error::{Error, Result};
pub use crate::setup::Setup;
use crate::{
    choice::{Choice, choose},
    compose::Files,
    directory::DirectoryTree,
    git,
    manifest::nearby_manifest_hint,
    options::Options,
};

/// Whether a directory can be deployed only with the files of [`plan`]. That is not so if a
/// manifest is nearby, because then the user is probably in the wrong directory.
#[must_use]
pub fn is_needed(path: &Path) -> bool {
    DirectoryTree::new(path).is_ok_and(|tree| {
        matches!(choose(&tree, &Options::default()), Ok((Choice::Code, _)))
            && !path.join("Procfile").is_file()
            && nearby_manifest_hint(&tree).is_none()
    })
}

/// Examines a directory. Nothing is written.
pub fn plan(path: &Path, request: &Request) -> Result<Setup> {
    let directory = Directory::open(path)?;
    let tree = DirectoryTree::new(path)?;
    let options = Options {
        manifests: request.manifests.clone(),
        ..Options::default()
    };
    let (choice, mut left_out) = choose(&tree, &options)?;
    let is_requested = !request.public.is_empty() || !request.manifests.is_empty();
    let mut setup = match choice {
        Choice::Compose(files)
            if is_requested || !request.ignores_compose && request.port.is_none() =>
        {
            of_compose(files, &tree, &options, &request.public)?
        }
        Choice::Manifest(name) if !request.public.is_empty() => {
            return Err(Error::usage(format!(
                "--public needs a Compose file, but a deploy uses {name}"
            ))
            .hint("name the Compose file with --manifest"));
        }
        _ if is_requested => {
            let missing =
                || Error::usage("--public and --manifest need a Compose file, and there is none");
            let files = Files::find(&tree, &options)?.ok_or_else(missing)?;
            return of_compose(files, &tree, &options, &request.public);
        }
        Choice::Manifest(name) if directory.has(&name) => Setup {
            findings: vec![format!("{name}: the directory is ready")],
            ..Setup::default()
        },
        Choice::Compose(files) => {
            left_out = vec![format!(
                "{}: not used; to run it instead: fleet deploy --manifest {0}",
                files.path()
            )];
            of_code(&directory, request)?
        }
        _ => of_code(&directory, request)?,
    };
    match setup.problems.is_empty() {
        true => setup.findings.extend(left_out),
        // One of the other files may be the remedy.
        false => setup.warnings.extend(left_out),
    }
    Ok(setup)
}

fn of_code(directory: &Directory, request: &Request) -> Result<Setup> {
    match git::place_in_repository(directory.path()) {
        Some((root, base)) => of_subdirectory(&root, &base, directory, request),
        None => of_source(directory, request),
    }
}

fn of_compose(
    mut files: Files,
    tree: &DirectoryTree,
    options: &Options,
    public: &[String],
) -> Result<Setup> {
    let mut setup = Setup::default();
    let overlay = files.overlay_path().unwrap_or_default();
    if !public.is_empty() {
        if let Some(file) = files.0.iter_mut().find(|it| it.0 == overlay) {
            file.1 = overlay::with_public(&overlay, Some(&file.1), public)?;
            setup.changed = Some(file.clone());
        } else {
            setup.files.push((
                overlay.clone(),
                overlay::with_public(&overlay, None, public)?,
            ));
            files.0.extend(setup.files.clone());
        }
    }
    let translation = files.translate(tree, options);
    // Problems in other files do not prevent the choice, because their remedies go into this one.
    if translation.errors.iter().any(|it| it.starts_with(&overlay)) {
        setup = Setup::default();
    }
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
