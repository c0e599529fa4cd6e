//! Finds a Dockerfile below the root of an app.

use std::path::Path;

use super::directory::Directory;
use crate::{
    dockerfile::copy_sources,
    error::{Error, Result},
};

/// Their Dockerfiles do not build the app.
const SKIPPED: [&str; 9] = [
    "node_modules",
    "vendor",
    "target",
    "venv",
    "test",
    "tests",
    "examples",
    "docs",
    "dev",
];
const MAX_DIRECTORIES: usize = 1000;

/// Returns the directories with a Dockerfile, at most two levels down.
pub(super) fn directories(root: &Directory) -> Vec<String> {
    let children = |it: &Directory| {
        Vec::from_iter(
            it.subdirectories
                .iter()
                .filter(|it| !SKIPPED.contains(&it.as_str()))
                .cloned(),
        )
    };
    let mut all = children(root);
    for parent in all.clone().iter().take(MAX_DIRECTORIES) {
        let names = Directory::open(&root.path().join(parent))
            .map(|it| children(&it))
            .unwrap_or_default();
        all.extend(names.iter().map(|name| format!("{parent}/{name}")));
    }
    all.retain(|path| root.has(&format!("{path}/Dockerfile")));
    all
}

/// Returns the key `build` for the Dockerfile in `path`. Its context is the directory that has more
/// of the files that it copies.
pub(super) fn build(root: &Directory, path: &str) -> Result<String> {
    let text = root
        .read(&format!("{path}/Dockerfile"))?
        .unwrap_or_default();
    let found = |context: &str| {
        copy_sources(Path::new(context), &text)
            .iter()
            .filter(|it| root.path().join(it).exists())
            .count()
    };
    let is_for_tools = ["docker", "deploy", "build", "ops"]
        .iter()
        .any(|it| path.starts_with(it));
    Ok(match (found(""), is_for_tools) > (found(path), false) {
        true => format!("{{path: ., manifest: {path}/Dockerfile}}"),
        false => format!("./{path}"),
    })
}

pub(super) fn ambiguous(directories: &[String]) -> Error {
    Error::failed(format!("several directories have a Dockerfile: {}", directories.join(", ")))
        .hint("choose one as the directory of the app and run fleet init there, or list them as services in fleet.yml, each with build: ./DIRECTORY")
}
