//! Packs a directory tree into an archive.
//!
//! The output is reproducible: entries are sorted, belong to root, and share one date. Packing does
//! not check everything that [`inspect`](super::inspect()) does, such as links that leave the tree,
//! so the archive of an untrusted tree must be inspected afterwards.

use std::{
    fs::{self, File, Metadata},
    io::{self, Read as _, Write},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use rustix::fs::OFlags;
use tar::{Builder, EntryType, Header};

/// An entry that cannot be packed.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct PackError {
    /// The path relative to the root of the tree.
    pub path: PathBuf,
    pub source: io::Error,
}

/// Writes the tree below `root` as a tar archive. Every entry gets the date `modified`, in seconds
/// since 1970. The tree must not change meanwhile.
///
/// # Errors
/// If writing fails, or an entry is unreadable or not a file, directory or link.
pub fn pack(root: &Path, modified: u64, out: impl Write) -> Result<(), PackError> {
    let mut tar = Builder::new(out);
    let mut found = Vec::new();
    list(root, Path::new(""), &mut found)?;
    for (path, metadata) in found {
        let packed = append(&mut tar, root, &path, &metadata, modified);
        packed.map_err(|source| PackError { path, source })?;
    }
    let root_error = |source| PackError {
        path: PathBuf::from("."),
        source,
    };
    tar.into_inner()
        .and_then(|mut out| out.flush())
        .map_err(root_error)
}

/// Lists everything below `path` in `root`, with each directory before its contents.
fn list(root: &Path, path: &Path, found: &mut Vec<(PathBuf, Metadata)>) -> Result<(), PackError> {
    let failed = |source| PackError {
        path: path.to_owned(),
        source,
    };
    let entries = fs::read_dir(root.join(path)).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut entries = entries.map_err(failed)?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let metadata = entry.metadata().map_err(failed)?;
        let path = path.join(entry.file_name());
        let subdirectory = metadata.is_dir().then(|| path.clone());
        found.push((path, metadata));
        if let Some(subdirectory) = subdirectory {
            list(root, &subdirectory, found)?;
        }
    }
    Ok(())
}

fn append(
    tar: &mut Builder<impl Write>,
    root: &Path,
    path: &Path,
    metadata: &Metadata,
    modified: u64,
) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(modified);
    header.set_size(0);
    let from = root.join(path);
    if metadata.is_dir() {
        header.set_entry_type(EntryType::Directory);
        header.set_mode(0o755);
        tar.append_data(&mut header, path, io::empty())
    } else if metadata.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
        header.set_mode(0o777);
        tar.append_link(&mut header, path, fs::read_link(&from)?)
    } else if metadata.is_file() {
        let executable = metadata.permissions().mode() & 0o111 != 0;
        header.set_entry_type(EntryType::Regular);
        header.set_mode(if executable { 0o755 } else { 0o644 });
        header.set_size(metadata.len());
        let mut content = open(&from)?.take(metadata.len());
        tar.append_data(&mut header, path, &mut content)?;
        match content.limit() {
            0 => Ok(()),
            _ => Err(io::Error::other("became shorter while it was read")),
        }
    } else {
        Err(io::Error::other("is not a file, directory or link"))
    }
}

/// Opens a file without following links, even if it was replaced since it was listed.
fn open(path: &Path) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    File::options()
        .read(true)
        .custom_flags(i32::try_from(flags.bits()).unwrap_or_default())
        .open(path)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::{fs::symlink, net::UnixListener};

    use super::*;
    use crate::archive::{Limits, inspect, unpack};

    fn tree() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let long = "d".repeat(120);
        fs::create_dir_all(dir.path().join("empty")).unwrap();
        fs::create_dir_all(dir.path().join(&long).join(&long)).unwrap();
        fs::write(dir.path().join("fleet.yml"), "services: {}\n").unwrap();
        fs::write(dir.path().join(&long).join(&long).join("deep"), "deep").unwrap();
        fs::write(dir.path().join("run"), "#!/bin/sh\n").unwrap();
        fs::set_permissions(dir.path().join("run"), fs::Permissions::from_mode(0o700)).unwrap();
        symlink("run", dir.path().join("link")).unwrap();
        dir
    }

    fn packed(dir: &Path) -> Vec<u8> {
        let mut bytes = Vec::new();
        pack(dir, 1_500_000_000, &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn packing_is_reproducible_and_round_trips() {
        let (first, second) = (tree(), tree());
        let bytes = packed(first.path());
        assert_eq!(bytes, packed(second.path()));
        let inspected = inspect(bytes.as_slice(), &Limits::default()).unwrap();
        assert_eq!(inspected.manifest, "services: {}\n");
        let out = tempfile::tempdir().unwrap();
        let again = out.path().join("tree");
        unpack(bytes.as_slice(), &again, &Limits::default()).unwrap();
        assert_eq!(packed(&again), bytes);
        assert!(again.join("empty").is_dir());
    }

    #[test]
    fn a_socket_is_refused_and_the_error_names_it() {
        let dir = tree();
        let _socket = UnixListener::bind(dir.path().join("agent.sock")).unwrap();
        let refusal = pack(dir.path(), 1, io::sink()).unwrap_err().to_string();
        assert_eq!(refusal, "agent.sock: is not a file, directory or link");
    }

    #[test]
    fn inspection_refuses_a_packed_link_that_leaves_the_tree() {
        let dir = tree();
        symlink("/etc/passwd", dir.path().join("away")).unwrap();
        let bytes = packed(dir.path());
        let refusal = inspect(bytes.as_slice(), &Limits::default()).unwrap_err();
        assert!(refusal.to_string().contains("away"), "{refusal}");
    }
}
