//! Access to the image's files before the container starts. The image is untrusted, so the kernel
//! resolves its symlinks as if the image were the root directory.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::{fd::AsRawFd as _, unix::fs::fchown},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{Mode, OFlags, ResolveFlags, mkdirat, openat2},
    io::Errno,
};

use crate::{Error, error::Context as _};

pub(super) struct Rootfs(File);

impl Rootfs {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    pub(super) fn metadata(&self, path: &Path) -> io::Result<fs::Metadata> {
        self.resolve(path, OFlags::PATH)?.metadata()
    }

    /// Reads at most `limit` bytes of a regular file.
    pub(super) fn read(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        if !self.metadata(path)?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let mut bytes = Vec::new();
        self.resolve(path, OFlags::RDONLY)?
            .take(limit as u64)
            .read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Creates the missing directories of `path`, with `owner` as their user and group id on the
    /// host. Returns the path outside the container, with symlinks resolved.
    pub(super) fn create_directory(&self, path: &Path, owner: u32) -> Result<PathBuf, Error> {
        self.open_or_create(&Path::new("/").join(path), owner)
            .and_then(path_of)
            .context(format!("create the directory {path:?} in the container"))
    }

    fn open_or_create(&self, path: &Path, owner: u32) -> io::Result<File> {
        match (
            self.resolve(path, OFlags::DIRECTORY),
            path.parent(),
            path.file_name(),
        ) {
            (Err(error), Some(parent), Some(name)) if error.kind() == io::ErrorKind::NotFound => {
                mkdirat(self.open_or_create(parent, owner)?, name, Mode::from(0o755))?;
                let directory = self.resolve(path, OFlags::DIRECTORY)?;
                fchown(&directory, Some(owner), Some(owner))?;
                Ok(directory)
            }
            (result, ..) => result,
        }
    }

    fn resolve(&self, path: &Path, flags: OFlags) -> io::Result<File> {
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        loop {
            match openat2(
                &self.0,
                path,
                flags | OFlags::CLOEXEC,
                Mode::empty(),
                resolve,
            ) {
                // Retry, because a rename or mount anywhere on the machine interrupts the
                // resolution of "..".
                Err(Errno::AGAIN) => {}
                result => return Ok(result?.into()),
            }
        }
    }

    /// Returns where a directory of the image is mounted, if it exists.
    pub(super) fn directory(&self, path: &Path) -> Option<PathBuf> {
        self.resolve(path, OFlags::DIRECTORY).and_then(path_of).ok()
    }
}

fn path_of(directory: File) -> io::Result<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd()))
}
