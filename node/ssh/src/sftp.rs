//! An SFTP server (version 3). It runs with the user and the file system of the frontend, so the
//! kernel checks all access.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions, ReadDir},
    io::{self, BufRead, ErrorKind, Write},
    os::{
        fd::AsFd as _,
        unix::fs::{
            self as unix, DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _,
            PermissionsExt as _,
        },
    },
    path::{Path, PathBuf},
};

use bytes::Bytes;
use russh_sftp::{
    de::from_bytes,
    extensions::{FsyncExtension, HardlinkExtension},
    protocol::{self, FileAttributes, Packet, StatusCode},
};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};

/// The same packet size limit as in OpenSSH.
const MAX_PACKET_BYTES: u32 = 256 << 10;
const MAX_READ_BYTES: u32 = MAX_PACKET_BYTES - 1024;
const MAX_HANDLES: usize = 256;
const NAMES_PER_PACKET: usize = 100;

const POSIX_RENAME: &str = "posix-rename@openssh.com";
const HARDLINK: &str = "hardlink@openssh.com";
const FSYNC: &str = "fsync@openssh.com";

/// Serves requests until standard input ends.
pub fn serve_stdio() -> io::Result<()> {
    serve(io::stdin().lock(), unbuffered_stdout()?)
}

/// Returns standard output without the line buffering of `Stdout`, which would split binary data at
/// newlines.
pub(crate) fn unbuffered_stdout() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

fn serve(mut input: impl BufRead, mut output: impl Write) -> io::Result<()> {
    let mut server = Server::default();
    while !input.fill_buf()?.is_empty() {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length);
        if length > MAX_PACKET_BYTES {
            return Err(io::Error::other(format!(
                "an SFTP packet has at most {MAX_PACKET_BYTES} bytes"
            )));
        }
        let mut packet = vec![0; length as usize];
        input.read_exact(&mut packet)?;
        let request = Packet::try_from(&mut Bytes::from(packet)).map_err(io::Error::other)?;
        let id = request.get_request_id();
        let response = server
            .respond(id, request)
            .unwrap_or_else(|error| failure(id, &error));
        output.write_all(&Bytes::try_from(response).map_err(io::Error::other)?)?;
    }
    Ok(())
}

#[derive(Default)]
struct Server {
    handles: BTreeMap<String, Handle>,
    /// The number of handles allocated so far, including closed ones. It names the next handle.
    open_count: u64,
}

enum Handle {
    File(File),
    Directory(ReadDir),
}

impl Server {
    fn respond(&mut self, id: u32, request: Packet) -> io::Result<Packet> {
        let stat = |metadata| {
            protocol::Attrs {
                id,
                attrs: attributes(&metadata),
            }
            .into()
        };
        let name = |path: PathBuf| {
            let files = vec![protocol::File::dummy(path.to_string_lossy())];
            protocol::Name { id, files }.into()
        };
        match request {
            Packet::Init(_) => {
                let extensions = [POSIX_RENAME, HARDLINK, FSYNC]
                    .map(|name| (name.into(), "1".into()))
                    .into();
                Ok(protocol::Version {
                    version: protocol::VERSION,
                    extensions,
                }
                .into())
            }
            Packet::Open(open) => self.open(id, || {
                let mode = open.attrs.permissions.unwrap_or(0o666);
                OpenOptions::from(open.pflags)
                    .mode(mode)
                    .open(open.filename)
                    .map(Handle::File)
            }),
            Packet::OpenDir(open) => {
                self.open(id, || fs::read_dir(open.path).map(Handle::Directory))
            }
            Packet::Read(read) => self.read(&read),
            Packet::ReadDir(read) => self.read_directory(&read),
            Packet::Stat(request) => fs::metadata(request.path).map(stat),
            Packet::Lstat(request) => fs::symlink_metadata(request.path).map(stat),
            Packet::Fstat(request) => self.file(&request.handle)?.metadata().map(stat),
            Packet::RealPath(request) => real_path(&request.path).map(name),
            Packet::ReadLink(request) => fs::read_link(request.path).map(name),
            other => self
                .execute(other)
                .map(|()| Packet::error(id, StatusCode::Ok)),
        }
    }

    /// Executes a request whose response is only a status.
    fn execute(&mut self, request: Packet) -> io::Result<()> {
        match request {
            Packet::Close(close) => self
                .handles
                .remove(&close.handle)
                .map(drop)
                .ok_or_else(bad_handle),
            Packet::Write(write) => self
                .file(&write.handle)?
                .write_all_at(&write.data, write.offset),
            Packet::SetStat(set) => set_path_attributes(&set.path, &set.attrs),
            Packet::FSetStat(set) => set_file_attributes(self.file(&set.handle)?, &set.attrs),
            Packet::Remove(remove) => fs::remove_file(remove.filename),
            Packet::MkDir(make) => DirBuilder::new()
                .mode(make.attrs.permissions.unwrap_or(0o777))
                .create(make.path),
            Packet::RmDir(remove) => fs::remove_dir(remove.path),
            Packet::Rename(rename) if fs::symlink_metadata(&rename.newpath).is_ok() => {
                Err(ErrorKind::AlreadyExists.into())
            }
            Packet::Rename(rename) => fs::rename(rename.oldpath, rename.newpath),
            // The arguments are swapped on purpose: clients follow OpenSSH, which sends the target
            // first, contrary to the specification.
            Packet::Symlink(link) => unix::symlink(link.linkpath, link.targetpath),
            Packet::Extended(extended) => self.extension(&extended.request, extended.data.into()),
            _ => Err(ErrorKind::Unsupported.into()),
        }
    }

    fn extension(&self, name: &str, mut data: Bytes) -> io::Result<()> {
        let mut paths = || from_bytes::<HardlinkExtension>(&mut data).map_err(io::Error::other);
        match name {
            POSIX_RENAME => paths().and_then(|paths| fs::rename(paths.oldpath, paths.newpath)),
            HARDLINK => paths().and_then(|paths| fs::hard_link(paths.oldpath, paths.newpath)),
            FSYNC => {
                let FsyncExtension { handle } = from_bytes(&mut data).map_err(io::Error::other)?;
                self.file(&handle)?.sync_all()
            }
            _ => Err(ErrorKind::Unsupported.into()),
        }
    }

    fn open(&mut self, id: u32, open: impl FnOnce() -> io::Result<Handle>) -> io::Result<Packet> {
        if self.handles.len() >= MAX_HANDLES {
            return Err(io::Error::other(format!(
                "at most {MAX_HANDLES} files can be open"
            )));
        }
        self.open_count += 1;
        let handle = self.open_count.to_string();
        self.handles.insert(handle.clone(), open()?);
        Ok(protocol::Handle { id, handle }.into())
    }

    fn file(&self, handle: &str) -> io::Result<&File> {
        match self.handles.get(handle) {
            Some(Handle::File(file)) => Ok(file),
            _ => Err(bad_handle()),
        }
    }

    fn read(&self, read: &protocol::Read) -> io::Result<Packet> {
        let mut data = vec![0; read.len.min(MAX_READ_BYTES) as usize];
        let length = self.file(&read.handle)?.read_at(&mut data, read.offset)?;
        if length == 0 && read.len > 0 {
            return Ok(Packet::error(read.id, StatusCode::Eof));
        }
        data.truncate(length);
        Ok(protocol::Data { id: read.id, data }.into())
    }

    fn read_directory(&mut self, read: &protocol::ReadDir) -> io::Result<Packet> {
        let Some(Handle::Directory(entries)) = self.handles.get_mut(&read.handle) else {
            return Err(bad_handle());
        };
        let mut files = Vec::new();
        for entry in entries.take(NAMES_PER_PACKET) {
            let entry = entry?;
            // The file may have been deleted since the directory was read.
            let attrs = entry
                .metadata()
                .as_ref()
                .map(attributes)
                .unwrap_or_default();
            files.push(protocol::File::new(
                entry.file_name().to_string_lossy(),
                attrs,
            ));
        }
        if files.is_empty() {
            return Ok(Packet::error(read.id, StatusCode::Eof));
        }
        Ok(protocol::Name { id: read.id, files }.into())
    }
}

/// Resolves a path whose last component may not exist: `scp -r` resolves the directory that it is
/// about to create.
fn real_path(path: &str) -> io::Result<PathBuf> {
    let path = Path::new(".").join(path);
    path.canonicalize().or_else(
        |error| match (error.kind(), path.parent(), path.file_name()) {
            (ErrorKind::NotFound, Some(parent), Some(name)) => {
                Ok(parent.canonicalize()?.join(name))
            }
            _ => Err(error),
        },
    )
}

/// Converts the metadata by hand, because the SFTP library's conversion reports devices and pipes
/// with a wrong type.
fn attributes(metadata: &Metadata) -> FileAttributes {
    FileAttributes {
        size: Some(metadata.len()),
        uid: Some(metadata.uid()),
        gid: Some(metadata.gid()),
        permissions: Some(metadata.mode()),
        atime: metadata.atime().try_into().ok(),
        mtime: metadata.mtime().try_into().ok(),
        ..FileAttributes::default()
    }
}

fn set_path_attributes(path: &str, attrs: &FileAttributes) -> io::Result<()> {
    if let Some(size) = attrs.size {
        File::options().write(true).open(path)?.set_len(size)?;
    }
    if let Some(mode) = attrs.permissions {
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    if let Some((accessed, modified)) = attrs.atime.zip(attrs.mtime) {
        rustix::fs::utimensat(CWD, path, &timestamps(accessed, modified), AtFlags::empty())?;
    }
    if attrs.uid.is_some() {
        unix::chown(path, attrs.uid, attrs.gid)?;
    }
    Ok(())
}

fn set_file_attributes(file: &File, attrs: &FileAttributes) -> io::Result<()> {
    if let Some(size) = attrs.size {
        file.set_len(size)?;
    }
    if let Some(mode) = attrs.permissions {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    if let Some((accessed, modified)) = attrs.atime.zip(attrs.mtime) {
        rustix::fs::futimens(file, &timestamps(accessed, modified))?;
    }
    if attrs.uid.is_some() {
        unix::fchown(file, attrs.uid, attrs.gid)?;
    }
    Ok(())
}

pub(crate) fn timestamps(accessed: u32, modified: u32) -> Timestamps {
    let time = |seconds: u32| Timespec {
        tv_sec: seconds.into(),
        tv_nsec: 0,
    };
    Timestamps {
        last_access: time(accessed),
        last_modification: time(modified),
    }
}

fn bad_handle() -> io::Error {
    io::Error::other("invalid handle")
}

fn failure(id: u32, error: &io::Error) -> Packet {
    let code = match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => StatusCode::NoSuchFile,
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => StatusCode::PermissionDenied,
        ErrorKind::Unsupported => StatusCode::OpUnsupported,
        _ => StatusCode::Failure,
    };
    Packet::status(id, code, &error.to_string(), "en")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_reads_and_handles_are_bounded() {
        let error = serve(&[0xff; 4][..], io::sink()).unwrap_err();
        assert!(error.to_string().contains("at most"), "{error}");

        let mut server = Server::default();
        let open = || File::open("/dev/zero").map(Handle::File);
        let successful_opens = (0..300).filter(|id| server.open(*id, open).is_ok());
        assert_eq!(successful_opens.count(), MAX_HANDLES);

        let read = protocol::Read {
            id: 1,
            handle: "1".into(),
            offset: 0,
            len: u32::MAX,
        };
        let response = Bytes::try_from(server.read(&read).unwrap()).unwrap();
        assert!((MAX_READ_BYTES..MAX_PACKET_BYTES).contains(&(response.len() as u32)));
    }
}
