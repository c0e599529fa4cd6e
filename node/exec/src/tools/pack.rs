//! Writes a file or a directory tree as records, the format in which `fleet cp` transfers files.

use std::{
    fs::{self, File, Metadata},
    io::{self, BufWriter, Read as _, Write},
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::Path,
};

use bytes::Bytes;
use fleet_proto::v1::{CopyRecord, SessionMarker, copy_record::Kind};

use super::{Totals, cannot, record};
use crate::MAX_CHUNK;

/// Leaves space for the framing, so that a record fits into one message of the exec session that
/// carries the copy.
const DATA_BYTES: usize = MAX_CHUNK - 16;

/// Writes `path`, following it if it is a symbolic link. Links below it are copied as links.
///
/// # Errors
/// If something cannot be read, or `output` fails.
pub fn pack(path: &Path, output: impl Write, warn: &mut dyn FnMut(&str)) -> io::Result<Totals> {
    let mut packer = Packer {
        output: BufWriter::with_capacity(MAX_CHUNK, output),
        totals: Totals::default(),
        warn,
    };
    let metadata = fs::metadata(path).map_err(cannot("read", path))?;
    if metadata.is_dir() {
        packer.directory(path, &metadata, 0)?;
    } else {
        packer.file(path, &metadata)?;
    }
    packer.output.flush()?;
    Ok(packer.totals)
}

struct Packer<'a, W> {
    output: W,
    totals: Totals,
    warn: &'a mut dyn FnMut(&str),
}

impl<W: Write> Packer<'_, W> {
    fn directory(&mut self, path: &Path, metadata: &Metadata, depth: usize) -> io::Result<()> {
        record::check_depth(depth).map_err(cannot("copy", path))?;
        let entries = fs::read_dir(path).map_err(cannot("read", path))?;
        self.header(path, metadata, Kind::Directory(SessionMarker {}))?;
        for entry in entries {
            let path = entry.map_err(cannot("read", path))?.path();
            self.entry(&path, depth + 1)?;
        }
        self.write(Kind::End(SessionMarker {}))
    }

    fn entry(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        let metadata = match fs::symlink_metadata(path) {
            // Deleted since the directory was read.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            result => result.map_err(cannot("read", path))?,
        };
        if metadata.is_dir() {
            self.directory(path, &metadata, depth)
        } else if metadata.is_file() {
            self.file(path, &metadata)
        } else if metadata.is_symlink() {
            let target = fs::read_link(path).map_err(cannot("read", path))?;
            let target = Bytes::copy_from_slice(target.as_os_str().as_bytes());
            self.header(path, &metadata, Kind::Link(target))
        } else {
            let path = path.display();
            (self.warn)(&format!("skipped {path}: a socket, pipe or device"));
            Ok(())
        }
    }

    fn file(&mut self, path: &Path, metadata: &Metadata) -> io::Result<()> {
        // Copy only the current size, so that a growing log does not make the copy endless. Pipes
        // and files in /proc report size 0, and are read to their end.
        let limit = match metadata.len() {
            0 => u64::MAX,
            size => size,
        };
        let mut file = File::open(path).map_err(cannot("read", path))?.take(limit);
        self.header(path, metadata, Kind::File(SessionMarker {}))?;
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

    fn header(&mut self, path: &Path, metadata: &Metadata, kind: Kind) -> io::Result<()> {
        let record = CopyRecord {
            name: Bytes::copy_from_slice(path.file_name().unwrap_or_default().as_bytes()),
            mode: metadata.mode() & 0o777,
            modified_unix_seconds: metadata.mtime(),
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
