//! Changes the tree of the destination. No path that it is given can lead out of the tree.

use std::{
    ffi::OsStr,
    fs::{self, File, Metadata, Permissions},
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::SystemTime,
};

use rustix::{
    fs::{AtFlags, FallocateFlags, FileType, Mode, OFlags, Timespec},
    io::Errno,
};
use tar::EntryType;

use super::{
    blocks::{BLOCK, ZEROS, is_zero},
    listing::{self, Kind, as_path, split},
    protocol::Put,
};
use crate::{error::invalid, layer::metadata, tar_entry, tree, volume::mark_if_unowned};

/// Up to this many changed files and directories are synced one by one. `syncfs` is faster for
/// more, but also waits for the writes of every other process.
const MAX_SINGLE_SYNCS: usize = 128;

/// The smallest hole.
const PAGE: usize = 4 << 10;

pub(super) struct Editor {
    root: File,
    /// The directory for files that are set aside. It is next to the root.
    aside: PathBuf,
    parent: Option<Parent>,
    /// What [`listing::Listing::seal`] must be. Each change subtracts the seal that it finds and
    /// adds the one that it leaves, so a change by another process makes the sum wrong.
    pub(super) seal: u64,
    /// `None` if the whole file system has to be synced.
    unsynced: Option<Vec<File>>,
    buffer: Vec<u8>,
}

/// The directory whose entries are being changed.
struct Parent {
    path: Vec<u8>,
    file: File,
    /// To be restored afterwards.
    modified: SystemTime,
}

impl Editor {
    /// `is_synced` states that the tree is on disk as it is now.
    pub(super) fn new(root: &Path, seal: u64, is_synced: bool) -> io::Result<Self> {
        let aside = root.with_file_name("renamed");
        match fs::remove_dir_all(&aside) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => fs::create_dir(&aside)?,
        }
        Ok(Self {
            root: File::open(root)?,
            aside,
            parent: None,
            seal,
            unsynced: is_synced.then(Vec::new),
            buffer: vec![0; tree::XATTR_BUFFER],
        })
    }

    pub(super) fn remove(&mut self, path: &[u8]) -> io::Result<()> {
        let (parent, name) = match self.enter(path) {
            Err(error) if tree::is_gone(&error) => return Ok(()),
            entered => entered?,
        };
        let handle = match tree::open_entry(&parent, name) {
            Err(Errno::NOENT) => return Ok(()),
            handle => handle?,
        };
        self.sealed(&handle, || {
            match rustix::fs::unlinkat(&parent, name, AtFlags::empty()) {
                Err(Errno::ISDIR) => fs::remove_dir_all(tree::stable_path(&parent).join(name)),
                unlinked => Ok(unlinked?),
            }
        })
    }

    pub(super) fn set_aside(&mut self, path: &[u8], number: u64) -> io::Result<()> {
        let (parent, name) = self.enter(path)?;
        let aside = self.aside.join(number.to_string());
        let rename = || fs::rename(tree::stable_path(&parent).join(name), aside);
        self.sealed(&tree::open_entry(&parent, name)?, rename)
    }

    /// Creates or updates anything but a file.
    pub(super) fn put(&mut self, put: &Put) -> io::Result<()> {
        let (path, target) = (&put.entry.path, &put.entry.target);
        if put.entry.kind == Kind::Directory {
            return self.put_directory(path, put);
        }
        self.remove(path)?;
        let (parent, name) = self.enter(path)?;
        match put.entry.kind {
            Kind::Symlink => rustix::fs::symlinkat(as_path(target), &parent, name)?,
            Kind::Fifo => {
                rustix::fs::mknodat(&parent, name, FileType::Fifo, Mode::empty(), 0)?;
                metadata::apply_at(&parent, name, &attributes(put))?;
                // After the owner, which clears some bits.
                let mode = Mode::from_raw_mode(put.entry.mode);
                return Ok(rustix::fs::chmodat(&parent, name, mode, AtFlags::empty())?);
            }
            _ => {
                let (directory, original) = split(target);
                let directory = tree::open_directory(&self.root, as_path(directory))?;
                let (original, flags) = (file_name(original)?, AtFlags::empty());
                let link = || {
                    Ok(rustix::fs::linkat(
                        &directory, original, &parent, name, flags,
                    )?)
                };
                return self.sealed(&tree::open_entry(&directory, original)?, link);
            }
        }
        metadata::apply_at(&parent, name, &attributes(put))
    }

    fn put_directory(&mut self, path: &[u8], put: &Put) -> io::Result<()> {
        if path.is_empty() {
            self.leave()?;
        } else {
            let (parent, name) = self.enter(path)?;
            match rustix::fs::mkdirat(&parent, name, Mode::RWXU) {
                Err(Errno::EXIST) => {}
                created => created?,
            }
        }
        let directory = tree::open_directory(&self.root, as_path(path))?;
        self.set_attributes(&directory, put)?;
        if path.is_empty() {
            mark_if_unowned(&directory, put.entry.uid.into())?;
        }
        self.sync_later(directory);
        Ok(())
    }

    /// Creates or opens the file of `put`, and sets its size. [`Self::close`] must follow.
    pub(super) fn open(&mut self, put: &Put) -> io::Result<File> {
        let path = &put.entry.path;
        let (parent, name) = self.enter(path)?;
        if let Some(number) = put.renamed {
            self.remove(path)?;
            let aside = self.aside.join(number.to_string());
            let handle = tree::open_entry(&self.root, aside.as_os_str())?;
            self.sealed(&handle, || {
                fs::rename(aside, tree::stable_path(&parent).join(name))
            })?;
        }
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = match rustix::fs::openat(&parent, name, flags, Mode::RUSR | Mode::WUSR) {
            Err(Errno::EXIST) => {
                let handle = tree::open_entry(&parent, name)?;
                let found = handle.metadata()?;
                if !found.is_file() {
                    return self.remove(path).and_then(|()| self.open(put));
                }
                self.seal = self.seal.wrapping_sub(seals(&found));
                let path = tree::stable_path(&handle);
                // Only root can write to a read-only file.
                fs::set_permissions(&path, Permissions::from_mode(0o600))?;
                File::options().read(true).write(true).open(path)?
            }
            created => created?.into(),
        };
        file.set_len(put.entry.size)?;
        Ok(file)
    }

    pub(super) fn close(&mut self, file: File, put: &Put) -> io::Result<()> {
        self.set_attributes(&file, put)?;
        self.seal = self.seal.wrapping_add(seals(&file.metadata()?));
        self.sync_later(file);
        Ok(())
    }

    /// Follows the last change.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.leave()?;
        fs::remove_dir_all(&self.aside)
    }

    pub(super) fn sync(self) -> io::Result<()> {
        match self.unsynced {
            Some(files) => files.iter().try_for_each(File::sync_all),
            None => Ok(rustix::fs::syncfs(&self.root)?),
        }
    }

    fn set_attributes(&mut self, file: &File, put: &Put) -> io::Result<()> {
        // A new file can have attributes too: it inherits the default ACL of its directory.
        if rustix::fs::flistxattr_query(file).is_ok_and(|length| length > 0) {
            let found = tree::xattrs(&tree::stable_path(file), &mut self.buffer)?;
            for (name, _) in found.iter().filter(|(name, _)| metadata::is_kept(name)) {
                rustix::fs::fremovexattr(file, name)?;
            }
        }
        metadata::apply_to(file, &attributes(put))
    }

    /// Runs a change that may affect the change time or the number of names of `file`.
    fn sealed(&mut self, file: &File, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let before = seals(&file.metadata()?);
        change()?;
        let after = seals(&file.metadata()?);
        self.seal = self.seal.wrapping_sub(before).wrapping_add(after);
        Ok(())
    }

    /// Returns the directory and the name of `path`, in order to change that entry.
    fn enter<'a>(&mut self, path: &'a [u8]) -> io::Result<(File, &'a OsStr)> {
        let (directory, name) = split(path);
        let name = file_name(name)?;
        if let Some(parent) = self.parent.as_ref().filter(|it| it.path == directory) {
            return Ok((parent.file.try_clone()?, name));
        }
        self.leave()?;
        let file = tree::open_directory(&self.root, as_path(directory))?;
        self.parent = Some(Parent {
            path: directory.to_vec(),
            modified: file.metadata()?.modified()?,
            file: file.try_clone()?,
        });
        Ok((file, name))
    }

    fn leave(&mut self) -> io::Result<()> {
        if let Some(Parent { file, modified, .. }) = self.parent.take() {
            file.set_modified(modified)?;
            self.sync_later(file);
        }
        Ok(())
    }

    fn sync_later(&mut self, file: File) {
        match &mut self.unsynced {
            Some(files) if files.len() < MAX_SINGLE_SYNCS => files.push(file),
            _ => self.unsynced = None,
        }
    }
}

/// Writes a block. In a sparse file, its pages of zeros become holes.
pub(super) fn write(file: &File, offset: u64, data: &[u8], is_sparse: bool) -> io::Result<()> {
    if !is_sparse || !data.chunks(PAGE).any(is_zero) {
        return file.write_all_at(data, offset);
    }
    punch(file, offset, data.len())?;
    let pages = data.chunks(PAGE).zip((offset..).step_by(PAGE));
    let mut pages = pages.filter(|(page, _)| !is_zero(page));
    pages.try_for_each(|(page, offset)| file.write_all_at(page, offset))
}

/// Turns the block at `offset`, of which the file has `length` bytes, into a hole.
pub(super) fn punch(file: &File, offset: u64, length: usize) -> io::Result<()> {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    match rustix::fs::fallocate(file, flags, offset, BLOCK as u64) {
        Err(Errno::NOTSUP) => file.write_all_at(&ZEROS[..length], offset),
        punched => Ok(punched?),
    }
}

/// The seals of all names of a file.
fn seals(file: &Metadata) -> u64 {
    listing::seal(file).wrapping_mul(file.nlink())
}

fn file_name(name: &[u8]) -> io::Result<&OsStr> {
    match name {
        b"" | b"." | b".." => Err(invalid(format!("{:?} is not a valid name", as_path(name)))),
        _ => Ok(as_path(name).as_os_str()),
    }
}

/// Returns the attributes in the form that unpacking an archive applies.
fn attributes(put: &Put) -> tar_entry::Entry {
    let entry = &put.entry;
    // Only root can create files in a directory that is not writable.
    let must_be_writable = entry.kind == Kind::Directory && !rustix::process::geteuid().is_root();
    tar_entry::Entry {
        kind: EntryType::Regular,
        path: PathBuf::new(),
        link: PathBuf::new(),
        size: entry.size,
        mode: entry.mode & 0o7777 | if must_be_writable { 0o700 } else { 0 },
        uid: entry.uid.into(),
        gid: entry.gid.into(),
        mtime: Timespec {
            tv_sec: entry.seconds,
            tv_nsec: entry.nanoseconds.into(),
        },
        device: (0, 0),
        xattrs: put.xattrs.clone(),
    }
}
