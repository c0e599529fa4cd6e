//! The files of the source that a container mounts.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use fleet_images::{tree, volume::copy_tree};

/// Copies `source` from the unpacked artefact `code` to `to`, unless that was done before. A
/// stateful frontend outlives its release, and with it the artefact, so it needs its own copy.
///
/// `nested` has the mounts below this one, and whether each is a directory. The runtime cannot
/// create their mount points in a read-only mount.
pub(super) fn copy(
    code: &Path,
    source: &str,
    to: &Path,
    nested: &[(&Path, bool)],
) -> io::Result<()> {
    if to.exists() {
        return Ok(());
    }
    let from = code.join(source).canonicalize()?;
    if !from.starts_with(code.canonicalize()?) {
        return Err(io::Error::other("it is outside the source"));
    }
    let partial = to.with_extension("partial");
    let _ = fs::remove_dir_all(&partial).or_else(|_| fs::remove_file(&partial));
    fs::create_dir(&partial)?;
    let copy = partial.join("copy");
    copy_tree(&from, &copy, &|_| (0, 0))?;
    for (path, is_directory) in nested {
        let at = copy.join(path);
        if path.ancestors().any(|it| copy.join(it).is_symlink()) || at.exists() {
            continue;
        }
        fs::create_dir_all(at.parent().filter(|_| !is_directory).unwrap_or(&at))?;
        if !is_directory {
            fs::write(&at, "")?;
        }
    }
    // The modes of a checkout: those in the cache of artefacts are stricter.
    tree::walk(&partial, |node| {
        match node.metadata.permissions().mode() & 0o100 {
            _ if node.metadata.is_symlink() => Ok(()),
            0 => fs::set_permissions(node.stable_path(), Permissions::from_mode(0o644)),
            _ => fs::set_permissions(node.stable_path(), Permissions::from_mode(0o755)),
        }
    })?;
    tree::walk(&partial, |node| match node.metadata.is_symlink() {
        true => Ok(()),
        false => fs::File::open(node.stable_path())?.sync_all(),
    })?;
    fs::rename(&copy, to)?;
    fs::remove_dir(&partial)
}
