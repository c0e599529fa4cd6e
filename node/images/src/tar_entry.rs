//! Reads one entry of a layer, a volume or a saved image, with its GNU and PAX extensions.

use std::{
    ffi::OsStr,
    io::{self, Read, Take},
    os::unix::ffi::OsStrExt as _,
    path::{Component, Path, PathBuf},
    str::FromStr,
};

use rustix::fs::Timespec;
use tar::EntryType;

use crate::{
    Error,
    error::invalid,
    stream::read_up_to,
    tar_header::{self, Header, next_record, number, padding, split_once},
};

const MAX_PATH: usize = 4095;

pub struct Entry {
    pub(crate) kind: EntryType,
    pub(crate) path: PathBuf,
    /// The target of a symbolic or hard link.
    pub link: PathBuf,
    /// Bytes of content that follow the header, without the padding.
    pub size: u64,
    pub(crate) mode: u32,
    pub(crate) uid: u64,
    pub(crate) gid: u64,
    pub mtime: Timespec,
    /// Major and minor number.
    pub(crate) device: (u32, u32),
    pub(crate) xattrs: Vec<(String, Vec<u8>)>,
}

impl Entry {
    /// Returns an empty entry that belongs to the user of this process and has the current time.
    #[must_use]
    pub fn new(kind: EntryType, path: PathBuf, mode: u32) -> Self {
        Self {
            kind,
            path,
            link: PathBuf::new(),
            size: 0,
            mode,
            uid: rustix::process::geteuid().as_raw().into(),
            gid: rustix::process::getegid().as_raw().into(),
            mtime: Timespec {
                tv_sec: 0,
                tv_nsec: rustix::fs::UTIME_NOW,
            },
            device: (0, 0),
            xattrs: Vec::new(),
        }
    }

    /// Reads up to the content of the next entry. Returns `None` at the end of the tar.
    pub(crate) fn read(tar: &mut impl Read) -> io::Result<Option<Self>> {
        let (mut path, mut link, mut pax) = (None, None, Vec::new());
        let header = loop {
            let Some(Header { fields, extension }) = Header::read(tar)? else {
                return Ok(None);
            };
            match fields.entry_type() {
                EntryType::GNULongName => path = extension,
                EntryType::GNULongLink => link = extension,
                EntryType::XHeader => pax = extension.unwrap_or_default(),
                EntryType::XGlobalHeader => {}
                _ => break fields,
            }
        };
        let fields = header.as_old();
        let link = link.or_else(|| header.link_name_bytes().map(Into::into));
        let mut entry = Self {
            kind: header.entry_type(),
            path: parse_path(&path.unwrap_or_else(|| header.path_bytes().into()))?,
            link: parse_path(&link.unwrap_or_default())?,
            size: number(&fields.size, header.entry_size())?,
            mode: number(&fields.mode, header.mode())? & 0o7777,
            uid: number(&fields.uid, header.uid())?,
            gid: number(&fields.gid, header.gid())?,
            mtime: Timespec {
                tv_sec: number(&fields.mtime, header.mtime())?.cast_signed(),
                tv_nsec: 0,
            },
            device: (
                header.device_major().ok().flatten().unwrap_or(0),
                header.device_minor().ok().flatten().unwrap_or(0),
            ),
            xattrs: Vec::new(),
        };
        entry.apply_pax(&pax)?;
        // The V7 format marks a directory only with a trailing slash.
        if fields.linkflag == [0] && entry.path.as_os_str().as_bytes().ends_with(b"/") {
            entry.kind = EntryType::Directory;
        }
        // Links, devices, directories and FIFOs have no content, even if a size is set.
        if matches!(entry.kind.as_byte(), b'1'..=b'6') {
            entry.size = 0;
        }
        Ok(Some(entry))
    }

    fn apply_pax(&mut self, mut records: &[u8]) -> io::Result<()> {
        let malformed = || invalid("a PAX header is malformed");
        while !records.is_empty() {
            let (key, value) = next_record(&mut records).ok_or_else(malformed)?;
            if let Some(name) = key.strip_prefix(b"SCHILY.xattr.") {
                let name = String::from_utf8_lossy(name).into_owned();
                self.xattrs.push((name, value.to_vec()));
            }
            match key {
                _ if value.is_empty() => {}
                b"path" | b"GNU.sparse.name" => self.path = parse_path(value)?,
                b"linkpath" => self.link = parse_path(value)?,
                b"size" => self.size = decimal(value).ok_or_else(malformed)?,
                b"uid" => self.uid = decimal(value).ok_or_else(malformed)?,
                b"gid" => self.gid = decimal(value).ok_or_else(malformed)?,
                b"mtime" => self.mtime = parse_time(value).ok_or_else(malformed)?,
                _ if key.starts_with(b"GNU.sparse.") => self.kind = EntryType::GNUSparse,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Passes each entry and its content to `visit`, and returns the number of entries. Reads `tar` to
/// its end, past the end blocks. `failed` converts the errors of reading.
pub(crate) fn for_each_entry<R: Read>(
    tar: &mut R,
    failed: impl Fn(io::Error) -> Error,
    mut visit: impl FnMut(Entry, &mut Take<&mut R>) -> Result<(), Error>,
) -> Result<u64, Error> {
    let mut entries = 0;
    while let Some(entry) = Entry::read(tar).map_err(&failed)? {
        let size = entry.size;
        let mut content = Read::take(&mut *tar, size);
        visit(entry, &mut content)?;
        io::copy(&mut content, &mut io::sink()).map_err(&failed)?;
        read_up_to(&mut *tar, padding(size)).map_err(&failed)?;
        entries += 1;
    }
    io::copy(tar, &mut io::sink()).map_err(failed)?;
    Ok(entries)
}

/// Makes a path relative to the root of the tar and removes `.` and `..` lexically.
pub(crate) fn normalize(path: &Path) -> io::Result<PathBuf> {
    let mut normal = PathBuf::new();
    for component in path.components() {
        if let Component::Normal(name) = component {
            normal.push(name);
        } else if component == Component::ParentDir && !normal.pop() {
            return Err(invalid(format!("{path:?} is outside the root directory")));
        }
    }
    Ok(normal)
}

pub(crate) fn truncated() -> io::Error {
    tar_header::Error::Truncated.into()
}

fn parse_path(bytes: &[u8]) -> io::Result<PathBuf> {
    let bytes = split_once(bytes, 0).map_or(bytes, |(path, _)| path);
    if bytes.len() > MAX_PATH {
        return Err(invalid(format!("a path is longer than {MAX_PATH} bytes")));
    }
    Ok(OsStr::from_bytes(bytes).into())
}

fn parse_time(value: &[u8]) -> Option<Timespec> {
    let (seconds, fraction) = split_once(value, b'.').unwrap_or((value, b""));
    let nanos: u32 = decimal(&[fraction, b"000000000"].concat()[..9])?;
    Some(Timespec {
        tv_sec: decimal(seconds)?,
        tv_nsec: nanos.into(),
    })
}

fn decimal<T: FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}
