//! Access by name to the files of a saved container image, which is a directory or a tar.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use fleet_storage::Digest;
use serde::de::DeserializeOwned;
use tar::EntryType;

use crate::{
    config::{MAX_JSON, from_json},
    error::invalid,
    sha256::Sha256,
    space,
    stream::{Decompressor, for_each_chunk, read_up_to},
    tar_entry::{Entry, normalize, truncated},
    tar_header::padding,
};

const MAX_MEMBERS: usize = 10_000;
/// Limits the length of a chain of links in a tar, so that a cycle ends.
const MAX_LINKS: usize = 8;

#[derive(Debug)]
pub(super) enum Files {
    Directory(PathBuf),
    Tar(File, BTreeMap<PathBuf, Member>),
}

#[derive(Debug)]
pub(super) enum Member {
    File {
        offset: u64,
        size: u64,
    },
    /// `docker save` stores a repeated layer as a link.
    Link(PathBuf),
}

impl Files {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Ok(Self::Directory(path.to_owned()));
        }
        let content = Decompressor::new(file.try_clone()?)?;
        let tar = if content.is_compressed || !metadata.is_file() {
            spool(content)?
        } else {
            file
        };
        let members = list(&tar)?;
        Ok(Self::Tar(tar, members))
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        !matches!(self.find(name), Ok(None))
    }

    pub(super) fn reader(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        self.find(name)?
            .ok_or_else(|| invalid(format!("{name:?} is missing; save the image again")))
    }

    /// Reads a small file, and verifies it if its name is a digest.
    pub(super) fn document(&self, name: &str) -> io::Result<Vec<u8>> {
        let bytes = read_up_to(self.reader(name)?, MAX_JSON + 1)?;
        if bytes.len() > MAX_JSON {
            let limit = MAX_JSON >> 20;
            return Err(invalid(format!("{name:?} is larger than {limit} MiB")));
        }
        let stem = Path::new(name).file_stem().and_then(|stem| stem.to_str());
        if let Some(expected) = stem.and_then(Digest::parse)
            && expected != Sha256::of(&bytes)
        {
            return Err(invalid(format!(
                "{name:?} is corrupt; save the image again"
            )));
        }
        Ok(bytes)
    }

    pub(super) fn json<T: DeserializeOwned>(&self, name: &str) -> io::Result<T> {
        from_json(&self.document(name)?)
            .map_err(|error| invalid(format!("{name:?} is invalid: {error}")))
    }

    fn find(&self, name: &str) -> io::Result<Option<Box<dyn Read + '_>>> {
        let mut path = normalize(name.as_ref())?;
        match self {
            // Opening a FIFO would block.
            Self::Directory(root) if !root.join(&path).is_file() => Ok(None),
            Self::Directory(root) => Ok(Some(Box::new(File::open(root.join(path))?))),
            Self::Tar(file, members) => {
                for _ in 0..MAX_LINKS {
                    match members.get(&path) {
                        Some(&Member::File { offset, size }) => {
                            return Ok(Some(Box::new(OffsetReader { file, offset }.take(size))));
                        }
                        Some(Member::Link(target)) => path = normalize(target)?,
                        None => break,
                    }
                }
                Ok(None)
            }
        }
    }
}

/// Copies a stream to a seekable file, because the manifest may follow the layers.
fn spool(content: impl Read) -> io::Result<File> {
    let directory = std::env::temp_dir();
    let mut file = tempfile::tempfile_in(&directory).map_err(|error| {
        let action = format!("create a temporary file in {}", directory.display());
        io::Error::other(crate::Error::io(action, error))
    })?;
    let mut is_first = true;
    for_each_chunk(content, |chunk| {
        // Parse the first header, so that a stream that is not a tar fails early.
        if std::mem::take(&mut is_first) && Entry::read(&mut &*chunk)?.is_none() {
            return Err(invalid("the tar is empty"));
        }
        space::ensure(&directory, chunk.len() as u64).map_err(io::Error::other)?;
        file.write_all(chunk)
    })?;
    Ok(file)
}

fn list(file: &File) -> io::Result<BTreeMap<PathBuf, Member>> {
    let length = file.metadata()?.len();
    let mut tar = OffsetReader { file, offset: 0 };
    let mut members = BTreeMap::new();
    while let Some(entry) = Entry::read(&mut tar)? {
        let (offset, size) = (tar.offset, entry.size);
        if offset.saturating_add(size) > length {
            return Err(truncated());
        }
        tar.offset += size + padding(size) as u64;
        let member = match entry.kind {
            EntryType::Regular => Member::File { offset, size },
            EntryType::Link => Member::Link(entry.link),
            EntryType::Symlink => Member::Link(entry.path.with_file_name(entry.link)),
            _ => continue,
        };
        members.insert(normalize(&entry.path)?, member);
        if members.len() > MAX_MEMBERS {
            return Err(invalid(format!(
                "it has more than {MAX_MEMBERS} files; create it with `docker save IMAGE`"
            )));
        }
    }
    Ok(members)
}

/// Reads without using the file's position, so that threads can share the file.
struct OffsetReader<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for OffsetReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}
