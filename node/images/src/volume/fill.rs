//! Gives an empty volume its first files.

use std::{
    fs::{self, File, Metadata},
    io,
    os::unix::fs::{MetadataExt as _, lchown, symlink},
    path::Path,
};

use rustix::fs::{CWD, RenameFlags, renameat_with, syncfs};

use super::layer;

/// Returns the user and group of a copy.
type Owner<'a> = &'a dyn Fn(&Metadata) -> (u32, u32);

/// Copies the directory or file `from` into `volume` if that is empty, and then what was
/// [staged](super::stage_written). With `takes_mode`, the volume gets the owner and mode of `from`.
///
/// The copy is made beside the volume, where no container can change it. Another container may have
/// mounted the volume already, so the entries are then renamed one by one. After a crash, the next
/// call completes that.
pub fn fill(
    from: Option<&Path>,
    volume: &Path,
    takes_mode: bool,
    owner: Owner<'_>,
) -> io::Result<()> {
    let volume = volume.canonicalize()?;
    let (partial, complete) = (
        volume.with_extension("filling"),
        volume.with_extension("filled"),
    );
    let staged = layer::staged(&volume);
    let is_empty = || Ok::<_, io::Error>(fs::read_dir(&volume)?.next().is_none());
    if !is_empty()? && !complete.exists() {
        return Ok(());
    }
    let parent = File::open(volume.join(".."))?;
    parent.lock()?;
    if !complete.exists() {
        if !is_empty()? {
            return Ok(());
        }
        let _ = fs::remove_dir_all(&partial);
        assemble(from, &staged, &partial, owner)
            .inspect_err(|_| drop(fs::remove_dir_all(&partial)))?;
        if fs::read_dir(&partial)?.next().is_some() {
            syncfs(&parent)?;
        }
        fs::rename(&partial, &complete)?;
    }
    if staged.exists() {
        parent.sync_all()?;
        fs::remove_dir_all(&staged).and_then(|()| fs::create_dir(&staged))?;
    }
    if takes_mode && from.is_some() {
        let root = fs::metadata(&complete)?;
        lchown(&volume, Some(root.uid()), Some(root.gid()))?;
        fs::set_permissions(&volume, root.permissions())?;
    }
    for entry in fs::read_dir(&complete)? {
        let name = entry?.file_name();
        match renameat_with(
            CWD,
            complete.join(&name),
            CWD,
            volume.join(&name),
            RenameFlags::NOREPLACE,
        ) {
            Err(rustix::io::Errno::EXIST) => {}
            result => result?,
        }
    }
    fs::remove_dir_all(&complete)
}

fn assemble(from: Option<&Path>, staged: &Path, to: &Path, owner: Owner<'_>) -> io::Result<()> {
    match from {
        Some(from) if from.is_dir() => copy_tree(from, to, owner)?,
        Some(file) => {
            fs::create_dir(to)?;
            copy_tree(file, &to.join(file.file_name().unwrap_or_default()), owner)?;
        }
        None => fs::create_dir(to)?,
    }
    match staged.exists() {
        true => layer::overlay(staged, to),
        false => Ok(()),
    }
}

/// Copies files, directories and links with their modes. `to` must not exist, and no other process
/// may change either tree meanwhile.
pub fn copy_tree(from: &Path, to: &Path, owner: Owner<'_>) -> io::Result<()> {
    let mut pending = vec![(from.to_owned(), to.to_owned())];
    while let Some((from, to)) = pending.pop() {
        let metadata = fs::symlink_metadata(&from)?;
        if metadata.is_dir() {
            fs::create_dir(&to)?;
            for entry in fs::read_dir(&from)? {
                let name = entry?.file_name();
                pending.push((from.join(&name), to.join(&name)));
            }
        } else if metadata.is_symlink() {
            symlink(fs::read_link(&from)?, &to)?;
        } else if metadata.is_file() {
            let mut copy = File::create_new(&to)?;
            io::copy(&mut File::open(&from)?, &mut copy)?;
            copy.set_modified(metadata.modified()?)?;
        } else {
            continue;
        }
        let (user, group) = owner(&metadata);
        lchown(&to, Some(user), Some(group))?;
        if !metadata.is_symlink() {
            fs::set_permissions(&to, metadata.permissions())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_filled_once_and_an_interrupted_fill_is_completed() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let fill = || {
            fill(Some(&path("image")), &path("data"), true, &|it| {
                (it.uid(), it.gid())
            })
            .unwrap()
        };
        for name in ["image/a", "data", "data.filling/left"] {
            fs::create_dir_all(path(name)).unwrap();
        }
        fs::write(path("image/a/file"), "first").unwrap();
        symlink("/etc", path("image/link")).unwrap();
        fill();
        fs::write(path("image/a/file"), "second").unwrap();
        fill();
        assert_eq!(fs::read_to_string(path("data/a/file")).unwrap(), "first");
        assert!(path("data/link").is_symlink() && !path("data/left").exists());

        fs::create_dir_all(path("data.filled/rest")).unwrap();
        fill();
        assert!(path("data/rest").is_dir() && !path("data.filled").exists());
    }
}
