//! Selects files of a build context with fleet's own matcher. buildah's matcher misses exceptions
//! with wildcards, and older versions do not apply it to bind mounts.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use fleet_package::DockerIgnore;
use sha2::{Digest as _, Sha256};

use super::inputs;
use crate::error::{Error, WithPath as _};
use crate::{Dockerfile, cache};

/// Which paths below a directory [`replicate`] takes.
pub(super) enum Selection<'a> {
    All,
    Except(&'a DockerIgnore),
    Only(&'a DockerIgnore),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Method {
    HardLink,
    Copy,
}

/// Copies the files that the build may see to `scratch` and returns it. They are not linked, because
/// they get another owner.
pub(super) fn filtered(spec: &Dockerfile, scratch: PathBuf) -> Result<PathBuf, Error> {
    let context = spec.context.canonicalize().with_path(&spec.context)?;
    let (file, text) = inputs::ignore_file(spec)?.unwrap_or_default();
    let rules = rules(&context, &inputs::display_name(spec, &file), &text)?;
    fs::create_dir(&scratch).with_path(&scratch)?;
    replicate(&context, &scratch, &Selection::Except(&rules), Method::Copy).with_path(&scratch)?;
    Ok(scratch)
}

/// Parses patterns that are relative to `directory`. `origin` names them in an error.
pub(super) fn rules(directory: &Path, origin: &str, patterns: &str) -> Result<DockerIgnore, Error> {
    DockerIgnore::parse(directory, Path::new(origin), patterns).map_err(|error| {
        Error::InvalidInput(format!(
            "{error}; {}",
            error.hint.as_deref().unwrap_or_default()
        ))
    })
}

/// Recreates the selected part of `from` at `to`, with its modes and modification times.
pub(super) fn replicate(
    from: &Path,
    to: &Path,
    selection: &Selection,
    method: Method,
) -> io::Result<()> {
    let metadata = from.symlink_metadata()?;
    let (selected, descends) = match selection {
        Selection::All => (true, true),
        Selection::Except(rules) => (!rules.excludes(from), !rules.excludes_all(from)),
        Selection::Only(rules) => (rules.excludes(from), true),
    };
    if metadata.is_dir() {
        if selected {
            fs::create_dir_all(to)?;
        }
        if descends {
            for entry in fs::read_dir(from)? {
                let name = entry?.file_name();
                replicate(&from.join(&name), &to.join(&name), selection, method)?;
            }
        }
        if !to.exists() {
            return Ok(());
        }
    } else if selected {
        // A directory that is not selected exists only if something in it is selected.
        to.parent().map(fs::create_dir_all).transpose()?;
        if metadata.is_symlink() && method == Method::Copy {
            return std::os::unix::fs::symlink(fs::read_link(from)?, to);
        } else if method == Method::HardLink {
            return fs::hard_link(from, to);
        }
        fs::copy(from, to)?;
    } else {
        return Ok(());
    }
    fs::set_permissions(to, metadata.permissions())?;
    File::open(to)?.set_modified(metadata.modified()?)
}

pub(super) fn has_wildcards(pattern: &str) -> bool {
    pattern.contains(['*', '?', '['])
}

/// The paths in `context` that `pattern`, a clean absolute path with wildcards, matches.
pub(super) fn matches(context: &Path, pattern: &str) -> Result<Vec<PathBuf>, Error> {
    let mut paths = vec![context.to_owned()];
    for part in pattern.split('/').filter(|part| !part.is_empty()) {
        let rules = rules(Path::new(""), "the sources", &format!("/{part}"))?;
        let matches = |path: &PathBuf| {
            path.file_name()
                .is_some_and(|name| rules.excludes(name.as_ref()))
        };
        for directory in std::mem::take(&mut paths)
            .iter()
            .filter(|path| path.is_dir())
        {
            paths.extend(
                cache::list(directory)
                    .with_path(directory)?
                    .into_iter()
                    .filter(matches),
            );
        }
    }
    paths.sort();
    Ok(paths)
}

/// A hash of the names, modes and content of `root` and everything below it.
pub(super) fn hash(root: &Path) -> io::Result<String> {
    let root = root.canonicalize()?;
    let (mut hash, mut pending) = (Sha256::new(), vec![root.clone()]);
    while let Some(path) = pending.pop() {
        let metadata = path.symlink_metadata()?;
        let size = metadata.is_file().then_some(metadata.len());
        let name = path.strip_prefix(&root).ok();
        hash.update(format!(
            "{:?}",
            (name, metadata.mode(), size, fs::read_link(&path).ok())
        ));
        if metadata.is_dir() {
            pending.extend(cache::list(&path)?);
        } else if metadata.is_file() {
            io::copy(&mut File::open(&path)?, &mut hash)?;
        }
    }
    Ok(format!("{:.16x}", hash.finalize()))
}
