//! An app that is built from the root of its repository, because it needs files outside its own
//! directory.

use std::path::Path;

use serde_json::{Value, json};

use super::{Request, Setup, of_source};
use crate::{
    dockerfile::copy_sources,
    error::{Error, Result},
    init::{directory::Directory, node, patterns::is_match},
    yaml,
};

/// Commands that select one package of a workspace, and so run at its root.
const WORKSPACE_COMMAND: &str = r"(?im)^[^#\n]*\b(turbo\S* prune|(npm|pnpm|turbo) [^\n]*--(filter|workspace)|yarn workspaces? )";

/// Like [`of_source`], for the `directory` at `base` in the repository at `root`.
pub(in crate::init) fn of_subdirectory(
    root: &Path,
    base: &Path,
    directory: &Directory,
    request: &Request,
) -> Result<Setup> {
    let mut repository = Directory::open(root)?;
    repository.is_deploy = directory.is_deploy;
    repository.member = Some(format!("{}/", base.display()));
    let mut setup = match directory.has("Dockerfile") {
        true if copies_from(root, directory) => of_source(directory, request)?,
        false if !directory.has("Procfile") && node::is_workspace_server(&repository) => {
            of_source(&repository, request)?
        }
        _ => return of_source(directory, request),
    };
    let (up, dockerfile) = ("../".repeat(base.iter().count()), base.join("Dockerfile"));
    for (name, text) in &mut setup.files {
        match name.as_str() {
            // The ignore file of a Dockerfile applies to its context, wherever that is.
            ".dockerignore" => *name = "Dockerfile.dockerignore".into(),
            "fleet.yml" => {
                *text = with_build(text, up.trim_end_matches('/'), &dockerfile)
                    .ok_or_else(|| Error::failed("cannot write the build context to fleet.yml"))?;
            }
            _ => {}
        }
    }
    let finding = "the build context is the root of the repository";
    setup.findings.push(finding.into());
    Ok(setup)
}

/// Whether the Dockerfile of `directory` is written for the context `root`.
fn copies_from(root: &Path, directory: &Directory) -> bool {
    let text = directory.text("Dockerfile");
    let sources = copy_sources(Path::new(""), &text);
    let found = |context: &Path| {
        let existing = sources.iter().filter(|it| context.join(it).exists());
        existing.count()
    };
    (found(root), is_match(WORKSPACE_COMMAND, &text)) > (found(directory.path()), false)
}

fn with_build(text: &str, context: &str, dockerfile: &Path) -> Option<String> {
    let mut wanted = yaml::parse(text);
    for service in wanted.get_mut("services")?.as_object_mut()?.values_mut() {
        let build = service.get_mut("build")?;
        if !build.is_object() {
            *build = json!({});
        }
        build["path"] = context.into();
        build["manifest"] = Value::from(dockerfile.to_str()?);
    }
    yaml::edit(text, &wanted)
}
