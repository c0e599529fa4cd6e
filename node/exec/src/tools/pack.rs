//! Writes a file or a directory tree as records, the format in which `fleet cp` transfers files.

use std::{
    ffi::OsStr,
    fs::File,
    io::{self, BufWriter, Read as _, Write},
    os::unix::ffi::OsStrExt as _,
    path::Path,
};

use bytes::Bytes;
use fleet_proto::v1::{CopyRecord, SessionMarker, copy_record::Kind};
use rustix::{
    fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, fstat, openat, readlinkat, statat},
    io::Errno,
};

use super::{Totals, cannot, record};
use crate::MAX_CHUNK;

/// Leaves space for the framing, so that a record fits into one message of the exec session that
/// carries the copy.
const DATA_BYTES: usize = MAX_CHUNK - 16;

/// Opening a pipe must not wait for its writer.
const READ: OFlags = OFlags::NONBLOCK.union(OFlags::CLOEXEC);

/// Writes `path`, following it if it is a symbolic link. Links below it are copied as links.
///
/// # Errors
/// If something cannot be read, or `output` fails.
pub fn pack(path: &Path, output: impl Write, warn: &mut dyn FnMut(&str)) -> io::Result<Totals> {
    pack_open(
        File::open(path).map_err(cannot("read", path))?,
        path,
        true,
        output,
        warn,
    )
}

/// Opens `path` for [`pack_open`], as if `root` were the root directory.
///
/// # Errors
/// If it cannot be opened.
#[cfg(feature = "node")]
pub fn open_in(root: &Path, path: &Path) -> io::Result<File> {
    let resolve = rustix::fs::ResolveFlags::IN_ROOT | rustix::fs::ResolveFlags::NO_MAGICLINKS;
    let file = rustix::fs::openat2(
        File::open(root)?,
        Path::new(".").join(path),
        READ,
        Mode::empty(),
        resolve,
    );
    file.map(File::from).map_err(cannot("read", path))
}

/// Like [`pack`], for an open file or directory. `path` is only its name, so no process that
/// changes the tree meanwhile can lead this out of it.
///
/// # Errors
/// As for [`pack`].
pub fn pack_open(
    file: File,
    path: &Path,
    with_data: bool,
    output: impl Write,
    warn: &mut dyn FnMut(&str),
) -> io::Result<Totals> {
    let mut packer = Packer {
        output: BufWriter::with_capacity(MAX_CHUNK, output),
        totals: Totals::default(),
        with_data,
        warn,
    };
    packer.opened(file, path, 0)?;
    packer.output.flush()?;
    Ok(packer.totals)
}

struct Packer<'a, W> {
    output: W,
    totals: Totals,
    with_data: bool,
    warn: &'a mut dyn FnMut(&str),
}

impl<W: Write> Packer<'_, W> {
    fn opened(&mut self, file: File, path: &Path, depth: usize) -> io::Result<()> {
        let stat = fstat(&file).map_err(cannot("read", path))?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
            return self.file(file, path, &stat);
        }
        record::check_depth(depth).map_err(cannot("copy", path))?;
        let mut entries = Dir::new(file).map_err(cannot("read", path))?;
        self.header(path, &stat, Kind::Directory(SessionMarker {}))?;
        while let Some(entry) = entries.read() {
            let entry = entry.map_err(cannot("read", path))?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." {
                self.entry(&entries, name, &path.join(name), depth + 1)?;
            }
        }
        self.write(Kind::End(SessionMarker {}))
    }

    fn entry(&mut self, parent: &Dir, name: &OsStr, path: &Path, depth: usize) -> io::Result<()> {
        let (parent, failed) = (parent.fd()?, cannot("read", path));
        let stat = match statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            // Deleted since the directory was read.
            Err(Errno::NOENT) => return Ok(()),
            result => result.map_err(&failed)?,
        };
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory | FileType::RegularFile => {
                let file = openat(parent, name, READ | OFlags::NOFOLLOW, Mode::empty());
                self.opened(file.map_err(failed)?.into(), path, depth)
            }
            FileType::Symlink => {
                let target = readlinkat(parent, name, Vec::new()).map_err(failed)?;
                self.header(path, &stat, Kind::Link(target.into_bytes().into()))
            }
            _ => {
                let path = path.display();
                (self.warn)(&format!("skipped {path}: a socket, pipe or device"));
                Ok(())
            }
        }
    }

    fn file(&mut self, file: File, path: &Path, stat: &Stat) -> io::Result<()> {
        // Copy only the current size, so that a growing log does not make the copy endless. Pipes
        // and files in /proc report size 0, and are read to their end.
        let mut file = file.take(match stat.st_size {
            _ if !self.with_data => 0,
            0 => u64::MAX,
            size => size.cast_unsigned(),
        });
        self.header(path, stat, Kind::File(SessionMarker {}))?;
        self.totals.files += 1;
        loop {
            let mut data = Vec::with_capacity(DATA_BYTES);
            let mut chunk = (&mut file).take(DATA_BYTES as u64);
            if chunk.read_to_end(&mut data).map_err(cannot("read", path))? == 0 {
                return self.write(Kind::End(SessionMarker {}));
            }
            self.totals.bytes += data.len() as u64;
            self.write(Kind::Data(data.into()))?;
        }
    }

    fn header(&mut self, path: &Path, stat: &Stat, kind: Kind) -> io::Result<()> {
        let record = CopyRecord {
            name: Bytes::copy_from_slice(path.file_name().unwrap_or_default().as_bytes()),
            mode: u32::from(stat.st_mode as u16) & 0o777,
            modified_unix_seconds: stat.st_mtime,
            size_bytes: stat.st_size.cast_unsigned(),
            kind: Some(kind),
        };
        record::write(&mut self.output, &record)
    }

    fn write(&mut self, kind: Kind) -> io::Result<()> {
        let record = CopyRecord {
            kind: Some(kind),
            ..CopyRecord::default()
        };
        record::write(&mut self.output, &record)
    }
}
