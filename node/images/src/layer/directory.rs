//! Resolves paths without leaving the directory of a layer, and creates the whiteouts and opaque
//! directories with which overlayfs hides the files of lower layers.
//!
//! Each directory is opened from its parent with `O_NOFOLLOW`. Symbolic links are resolved here as
//! in a chroot, never by the kernel.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    os::unix::ffi::OsStrExt as _,
    path::{Component, Path, PathBuf},
};

use rustix::{
    fs::{AtFlags, FileType, Mode, OFlags, XattrFlags},
    io::Errno,
};

use crate::{error::invalid, space, tree::MAX_DEPTH};

const MAX_SYMLINKS: u32 = 40;
/// An upper estimate of the disk space for an inode, a directory entry and a partial block.
const ENTRY_OVERHEAD: u64 = 64 << 10;

/// The directory that a layer, a volume or an artefact is unpacked into.
pub struct Root<'a> {
    pub(crate) path: &'a Path,
    pub file: File,
    /// False on a volume's own file system, which may be filled completely.
    pub(crate) keeps_reserve: bool,
}

/// An open directory of the layer.
pub(crate) struct Directory<'a> {
    root: &'a Root<'a>,
    /// Relative to the root, and free of symbolic links.
    path: PathBuf,
    depth: usize,
    pub(super) file: File,
}

/// The type of a directory entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Missing,
    Directory,
    Symlink,
    Whiteout,
    Other,
}

impl<'a> Root<'a> {
    pub fn open(path: &'a Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self {
            path,
            file,
            keeps_reserve: true,
        })
    }

    /// Opens a directory of the layer. Creates missing ones, because a tar need not list them.
    pub(crate) fn resolve(&self, path: &Path) -> io::Result<Directory<'_>> {
        self.root_directory()?.walk(path, &mut 0)
    }

    pub(super) fn root_directory(&self) -> io::Result<Directory<'_>> {
        Ok(Directory {
            root: self,
            path: PathBuf::new(),
            depth: 0,
            file: self.file.try_clone()?,
        })
    }

    /// Fails if an entry of `size` bytes would use the disk space that is kept free for the Raft
    /// log.
    pub(super) fn ensure_space(&self, size: u64) -> io::Result<()> {
        if !self.keeps_reserve {
            return Ok(());
        }
        // Measure the parent directory: the error message names the measured path, and the
        // directory of a layer that failed to unpack is deleted before the user reads the message.
        let layers = self.path.parent().unwrap_or(self.path);
        space::ensure(layers, size + ENTRY_OVERHEAD).map_err(io::Error::other)
    }
}

impl Directory<'_> {
    /// Follows `path` from this directory. `symlinks` counts the symbolic links followed so far.
    fn walk(mut self, path: &Path, symlinks: &mut u32) -> io::Result<Self> {
        for component in path.components() {
            self = match component {
                Component::Normal(name) => self.enter(name, symlinks)?,
                Component::RootDir => self.root.root_directory()?,
                Component::ParentDir if self.depth > 0 => {
                    self.file = self.open("..".as_ref())?;
                    self.path.pop();
                    self.depth -= 1;
                    self
                }
                _ => self,
            };
        }
        Ok(self)
    }

    fn enter(self, name: &OsStr, symlinks: &mut u32) -> io::Result<Self> {
        match self.kind(name)? {
            Kind::Directory => self.child(name),
            Kind::Missing | Kind::Whiteout => self.ensure_directory(name),
            Kind::Symlink if *symlinks < MAX_SYMLINKS => {
                *symlinks += 1;
                let target = rustix::fs::readlinkat(&self.file, name, Vec::new())?;
                self.walk(OsStr::from_bytes(target.as_bytes()).as_ref(), symlinks)
            }
            Kind::Symlink => Err(invalid("too many levels of symbolic links")),
            Kind::Other => Err(invalid(format!("{name:?} is not a directory"))),
        }
    }

    fn open(&self, name: &OsStr) -> io::Result<File> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(rustix::fs::openat(&self.file, name, flags, Mode::empty())?.into())
    }

    fn child(&self, name: &OsStr) -> io::Result<Self> {
        if self.depth == MAX_DEPTH {
            return Err(invalid(format!("more than {MAX_DEPTH} nested directories")));
        }
        Ok(Self {
            root: self.root,
            path: self.path.join(name),
            depth: self.depth + 1,
            file: self.open(name)?,
        })
    }

    pub(super) fn kind(&self, name: &OsStr) -> io::Result<Kind> {
        let stat = match rustix::fs::statat(&self.file, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(Kind::Missing),
            stat => stat?,
        };
        Ok(match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => Kind::Directory,
            FileType::Symlink => Kind::Symlink,
            FileType::CharacterDevice => Kind::Whiteout,
            _ => Kind::Other,
        })
    }

    /// The path of `name` on the host.
    pub(super) fn host_path(&self, name: &OsStr) -> PathBuf {
        self.root.path.join(&self.path).join(name)
    }

    /// Removes `name` if it exists, then calls `create`. An existing file is never written to.
    pub(super) fn replace<T>(
        &self,
        name: &OsStr,
        create: impl FnOnce(&File) -> rustix::io::Result<T>,
    ) -> io::Result<T> {
        self.root.ensure_space(0)?;
        // Restore the directory's modification time after each change. Doing so at the end would
        // require a list of all directories.
        let modified = self.file.metadata()?.modified()?;
        match self.kind(name)? {
            Kind::Missing => {}
            Kind::Directory => fs::remove_dir_all(self.host_path(name))?,
            _ => rustix::fs::unlinkat(&self.file, name, AtFlags::empty())?,
        }
        let created = create(&self.file)?;
        self.file.set_modified(modified)?;
        Ok(created)
    }

    /// Opens the subdirectory `name`. Creates it if `name` is missing or is something else.
    pub(super) fn ensure_directory(&self, name: &OsStr) -> io::Result<Self> {
        let previous = self.kind(name)?;
        if previous == Kind::Directory {
            return self.child(name);
        }
        self.replace(name, |parent| rustix::fs::mkdirat(parent, name, Mode::RWXU))?;
        let child = self.child(name)?;
        rustix::fs::fchmod(&child.file, Mode::from_raw_mode(0o755))?;
        // The replaced file or whiteout hid the lower layers, and they must stay hidden.
        if previous != Kind::Missing {
            child.make_opaque()?;
        }
        Ok(child)
    }

    /// Hides `name` in the lower layers. An entry of this layer stays visible.
    pub(super) fn whiteout(&self, name: &OsStr) -> io::Result<()> {
        match self.kind(name)? {
            Kind::Directory => self.child(name)?.make_opaque(),
            Kind::Missing => {
                self.replace(name, |parent| {
                    rustix::fs::mknodat(parent, name, FileType::CharacterDevice, Mode::empty(), 0)
                })?;
                // Without this attribute, overlayfs shows the whiteout in directory listings if no
                // other layer has this directory.
                self.set_xattr("trusted.overlay.origin", b"")
            }
            _ => Ok(()),
        }
    }

    /// Hides the content that this directory has in the lower layers.
    pub(super) fn make_opaque(&self) -> io::Result<()> {
        self.set_xattr("trusted.overlay.opaque", b"y")
    }

    fn set_xattr(&self, attribute: &str, value: &[u8]) -> io::Result<()> {
        rustix::fs::fsetxattr(&self.file, attribute, value, XattrFlags::empty()).map_err(Into::into)
    }
}
