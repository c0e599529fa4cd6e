//! Copies files from the writable layer of a container, which may still run.
//!
//! overlayfs marks a deleted file with a character device, and a directory that hides the image's
//! with an attribute. The copy keeps both marks until it is laid over the files of the image.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _, lchown, symlink},
    path::{Path, PathBuf},
};

use rustix::fs::{
    CWD, FileType, Mode, XattrFlags, getxattr, mknodat, readlinkat, setxattr, syncfs,
};

use crate::tree::{self, Node};

const OPAQUE: &str = "trusted.overlay.opaque";

/// The ids of a container begin at a multiple of this on its node.
const IDS: u32 = 1 << 16;

/// Copies `paths` of a layer beside an empty volume, where [`fill`](super::fill) takes them from.
/// `base` is the directory of the layer that the volume stands for. This works once per volume.
pub fn stage_written(
    layer: &File,
    base: &Path,
    paths: &[PathBuf],
    volume: &Path,
) -> io::Result<()> {
    let volume = volume.canonicalize()?;
    let (partial, complete) = (volume.with_extension("writing"), staged(&volume));
    if complete.exists() || fs::read_dir(&volume)?.next().is_some() {
        return Ok(());
    }
    let _ = fs::remove_dir_all(&partial);
    copy_layer(layer, base, paths, &partial).inspect_err(|_| drop(fs::remove_dir_all(&partial)))?;
    syncfs(File::open(&partial)?)?;
    fs::rename(partial, complete)
}

/// Copies `paths` of a layer, which are `base` or its entries, to the new directory `to`.
pub fn copy_layer(layer: &File, base: &Path, paths: &[PathBuf], to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    paths.iter().try_for_each(|path| {
        tree::walk_at(layer, path, true, |node| {
            match node.path.strip_prefix(base) {
                Ok(rest) if node.path != base => copy(node, &to.join(rest)),
                _ => Ok(()),
            }
        })
    })
}

fn copy(node: &Node<'_>, to: &Path) -> io::Result<()> {
    let (metadata, from) = (node.metadata, node.stable_path());
    let chown = || lchown(to, Some(metadata.uid() % IDS), Some(metadata.gid() % IDS));
    if metadata.is_symlink() {
        let target = readlinkat(node.handle, "", Vec::new())?;
        return symlink(&*target.to_string_lossy(), to).and_then(|()| chown());
    } else if metadata.file_type().is_char_device() {
        return Ok(mknodat(
            CWD,
            to,
            FileType::CharacterDevice,
            Mode::empty(),
            0,
        )?);
    } else if metadata.is_dir() {
        fs::create_dir(to)?;
        if is_opaque(&from) {
            setxattr(to, OPAQUE, b"y", XattrFlags::empty())?;
        }
    } else if metadata.is_file() {
        let mut copy = File::create_new(to)?;
        io::copy(&mut File::open(from)?, &mut copy)?;
        copy.set_modified(metadata.modified()?)?;
    } else {
        return Ok(());
    }
    chown()?;
    fs::set_permissions(to, metadata.permissions())
}

fn is_opaque(directory: &Path) -> bool {
    getxattr(directory, OPAQUE, &mut [0; 1]).is_ok()
}

/// It stays as an empty directory, so that a volume that the app has emptied does not get the files again.
pub(super) fn staged(volume: &Path) -> PathBuf {
    volume.with_extension("written")
}

/// Lays the staged files over a directory. They are linked, so that this can be repeated after a crash.
pub(super) fn overlay(staged: &Path, onto: &Path) -> io::Result<()> {
    for entry in fs::read_dir(staged)? {
        let entry = entry?;
        let (metadata, from, to) = (
            entry.metadata()?,
            entry.path(),
            onto.join(entry.file_name()),
        );
        match fs::symlink_metadata(&to) {
            Ok(old) if old.is_dir() && metadata.is_dir() && !is_opaque(&from) => {}
            Ok(old) if old.is_dir() => fs::remove_dir_all(&to)?,
            Ok(_) => fs::remove_file(&to)?,
            Err(_) => {}
        }
        if metadata.is_dir() {
            fs::create_dir_all(&to)?;
            overlay(&from, &to)?;
            lchown(&to, Some(metadata.uid()), Some(metadata.gid()))?;
            fs::set_permissions(&to, metadata.permissions())?;
        } else if !metadata.file_type().is_char_device() {
            fs::hard_link(&from, &to)?;
        }
    }
    Ok(())
}
