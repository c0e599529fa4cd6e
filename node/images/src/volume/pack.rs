//! Copies a volume in two passes, so that the processes that use it are paused only briefly.
//!
//! The first pass copies the files while they are in use. The second runs while the processes are
//! paused, and copies only the files that have changed. Both append to one temporary file (the
//! spool), and the archive is a sequence of byte ranges of that file. So a slow reader of the
//! archive does not prolong the pause.

use std::{
    collections::{HashMap, VecDeque},
    fs::{File, Metadata},
    io::{self, Read, Write as _},
    mem,
    ops::Range,
    os::unix::{
        ffi::{OsStrExt as _, OsStringExt as _},
        fs::{FileExt as _, FileTypeExt as _, MetadataExt as _},
    },
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use tar::{Builder, EntryType, Header};

use crate::{
    Error, space,
    tar_header::padding,
    tree::{self, Node},
};

/// A file that changed less than this many seconds before the first pass is left to the second.
/// Timestamps are coarse, so a further change of such a file might not alter its change time.
pub(super) const SETTLE_SECONDS: i64 = 2;

/// The device and inode number of a file.
type Inode = (u64, u64);

/// The size of a file, and its change time in seconds and nanoseconds. Programs can set the
/// modification time, but not the change time.
type Version = (u64, i64, i64);

/// Creates the archive of a volume.
pub struct Packer {
    root: PathBuf,
    spool: Spool,
    /// The contents that the first pass has copied.
    copies: HashMap<Inode, (Version, Range<u64>)>,
}

/// The archive of a volume, as a reader.
pub struct Archive {
    file: File,
    parts: VecDeque<Range<u64>>,
}

struct Spool {
    file: File,
    length: u64,
    directory: PathBuf,
}

impl Packer {
    /// Creates the spool as an unnamed file in `scratch`. It grows to at least the size of the
    /// volume.
    pub fn new(root: &Path, scratch: &Path) -> Result<Self, Error> {
        Ok(Self {
            root: root.to_owned(),
            spool: Spool {
                file: tempfile::tempfile_in(scratch).map_err(failed)?,
                length: 0,
                directory: scratch.to_owned(),
            },
            copies: HashMap::new(),
        })
    }

    /// The first pass, which is optional.
    pub fn first_pass(&mut self) -> Result<(), Error> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        self.copy_older_than(now.unwrap_or_default().as_secs().cast_signed() - SETTLE_SECONDS)
            .map_err(failed)
    }

    fn copy_older_than(&mut self, unix_seconds: i64) -> io::Result<()> {
        // A write through a memory mapping updates the change time only if the page was clean.
        // Syncing makes all pages clean, so that the second pass notices such writes.
        rustix::fs::syncfs(File::open(&self.root)?)?;
        tree::walk(&self.root, |node| {
            let file = node.metadata;
            if file.is_file()
                && file.ctime() < unix_seconds
                && !self.copies.contains_key(&inode(file))
            {
                let content = self.spool.append_content(node)?;
                self.copies.insert(inode(file), (version(file), content));
            }
            Ok(())
        })
    }

    /// The second pass. No process may change the volume during it.
    pub fn finish(self) -> Result<Archive, Error> {
        let Self {
            root,
            mut spool,
            mut copies,
        } = self;
        let mut parts = VecDeque::new();
        let mut first_link_paths: HashMap<Inode, PathBuf> = HashMap::new();
        let mut buffer = vec![0; tree::XATTR_BUFFER];
        let add = |node: &Node<'_>| {
            let file = node.metadata;
            let (kind, link) = match (file.file_type(), first_link_paths.get(&inode(file))) {
                (_, Some(first)) => (EntryType::Link, first.clone().into_os_string().into_vec()),
                (kind, _) if kind.is_file() => (EntryType::Regular, Vec::new()),
                (kind, _) if kind.is_dir() => (EntryType::Directory, Vec::new()),
                (kind, _) if kind.is_fifo() => (EntryType::Fifo, Vec::new()),
                (kind, _) if kind.is_symlink() => {
                    let target = rustix::fs::readlinkat(node.handle, "", Vec::new())?;
                    (EntryType::Symlink, target.into_bytes())
                }
                _ => return Ok(()),
            };
            parts.push_back(spool.append(&header(node, kind, &link, &mut buffer)?)?);
            if kind == EntryType::Regular {
                parts.push_back(match copies.remove(&inode(file)) {
                    Some((copied_version, content)) if copied_version == version(file) => content,
                    _ => spool.append_content(node)?,
                });
                if file.nlink() > 1 {
                    first_link_paths.insert(inode(file), node.path.to_owned());
                }
            }
            Ok(())
        };
        tree::walk(&root, add).map_err(failed)?;
        parts.push_back(spool.append(&[0; 1024]).map_err(failed)?);
        let file = spool.file;
        Ok(Archive { file, parts })
    }
}

impl Spool {
    fn append(&mut self, bytes: &[u8]) -> io::Result<Range<u64>> {
        self.file.write_all(bytes)?;
        Ok(self.grow(bytes.len() as u64))
    }

    /// Appends as many bytes as the file's metadata states, even if it has changed since, and the
    /// padding.
    fn append_content(&mut self, node: &Node<'_>) -> io::Result<Range<u64>> {
        let size = node.metadata.len();
        space::ensure(&self.directory, size).map_err(io::Error::other)?;
        let copied = io::copy(
            &mut File::open(node.stable_path())?.take(size),
            &mut self.file,
        )?;
        let padded = size + padding(size) as u64;
        io::copy(&mut io::repeat(0).take(padded - copied), &mut self.file)?;
        Ok(self.grow(padded))
    }

    fn grow(&mut self, bytes: u64) -> Range<u64> {
        self.length += bytes;
        self.length - bytes..self.length
    }
}

impl Read for Archive {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(part) = self.parts.front_mut() {
            if !part.is_empty() {
                let length = (part.end - part.start).min(buffer.len() as u64);
                self.file
                    .read_exact_at(&mut buffer[..length as usize], part.start)?;
                part.start += length;
                return Ok(length as usize);
            }
            self.parts.pop_front();
        }
        Ok(0)
    }
}

/// Returns the blocks that precede the content of an entry.
fn header(node: &Node<'_>, kind: EntryType, link: &[u8], buffer: &mut [u8]) -> io::Result<Vec<u8>> {
    let file = node.metadata;
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(if kind.is_file() { file.len() } else { 0 });
    header.set_mode(file.mode() & 0o7777);
    header.set_uid(file.uid().into());
    header.set_gid(file.gid().into());
    header.set_mtime(file.mtime().try_into().unwrap_or(0));
    let mut extensions = match kind {
        EntryType::Regular | EntryType::Directory => xattrs(node, buffer)?,
        _ => Vec::new(),
    };
    // The setters of `Header` would normalise the target of a link.
    let (fields, path) = (header.as_old_mut(), Path::new(".").join(node.path));
    for (key, field, value) in [
        ("path", &mut fields.name, path.as_os_str().as_bytes()),
        ("linkpath", &mut fields.linkname, link),
    ] {
        let length = value.len().min(field.len());
        field[..length].copy_from_slice(&value[..length]);
        if length < value.len() {
            extensions.push((key.to_owned(), value.to_vec()));
        }
    }
    header.set_cksum();
    let mut blocks = Builder::new(Vec::new());
    blocks.append_pax_extensions(extensions.iter().map(|(key, value)| (&**key, &**value)))?;
    blocks.append(&header, io::empty())?;
    Ok(mem::take(blocks.get_mut()))
}

/// Returns the extended attributes of a file or directory as PAX records.
fn xattrs(node: &Node<'_>, buffer: &mut [u8]) -> io::Result<Vec<(String, Vec<u8>)>> {
    let all = tree::xattrs(&node.stable_path(), buffer)?.into_iter();
    // The key of a record ends at the first "=".
    let all = all.filter(|(name, _)| !name.contains('='));
    Ok(all
        .map(|(name, value)| (format!("SCHILY.xattr.{name}"), value))
        .collect())
}

fn inode(file: &Metadata) -> Inode {
    (file.dev(), file.ino())
}

fn version(file: &Metadata) -> Version {
    (file.len(), file.ctime(), file.ctime_nsec())
}

fn failed(error: io::Error) -> Error {
    Error::io("copy the volume", error)
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, Permissions},
        os::unix::{
            fs::{PermissionsExt as _, symlink},
            net::UnixListener,
        },
    };

    use rustix::fs::XattrFlags;

    use super::*;
    use crate::volume::unpack;

    fn directories() -> (tempfile::TempDir, PathBuf, PathBuf) {
        let scratch = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| scratch.path().join(name));
        fs::create_dir(&from).unwrap();
        fs::create_dir(&to).unwrap();
        (scratch, from, to)
    }

    #[test]
    fn a_round_trip_keeps_files_links_and_attributes_but_not_sockets() {
        let (scratch, from, to) = directories();
        let long = format!("{0}/{0}", "n".repeat(200));
        fs::create_dir(from.join(&long[..200])).unwrap();
        fs::write(from.join(&long), "long").unwrap();
        fs::hard_link(from.join(&long), from.join("hard")).unwrap();
        fs::write(from.join(".wh.file"), "").unwrap();
        symlink("/etc//./passwd", from.join("link")).unwrap();
        UnixListener::bind(from.join("socket")).unwrap();
        fs::set_permissions(&from, Permissions::from_mode(0o2750)).unwrap();
        let xattr_result =
            rustix::fs::setxattr(from.join("hard"), "user.a", b"\n\0", XattrFlags::empty());

        let archive = Packer::new(&from, scratch.path()).unwrap().finish();
        unpack(archive.unwrap(), &to, true).unwrap();
        let stat = |name: &str| fs::metadata(to.join(name)).unwrap();
        assert_eq!(fs::read(to.join(&long)).unwrap(), b"long");
        assert_eq!(stat("hard").ino(), stat(&long).ino());
        assert!(stat(".wh.file").is_file());
        assert_eq!(stat("").mode() & 0o7777, 0o2750);
        let target = fs::read_link(to.join("link")).unwrap();
        assert_eq!(target.as_os_str(), "/etc//./passwd");
        assert!(!to.join("socket").exists());
        let length = rustix::fs::getxattr(to.join("hard"), "user.a", &mut [0_u8; 8][..]);
        assert_eq!(length.ok(), xattr_result.ok().map(|()| 2));
    }

    #[test]
    fn the_second_pass_copies_only_what_has_changed() {
        let (scratch, from, to) = directories();
        fs::write(from.join("large"), vec![7; 1 << 20]).unwrap();
        for name in ["changed", "deleted"] {
            fs::write(from.join(name), "old").unwrap();
        }
        let mut packer = Packer::new(&from, scratch.path()).unwrap();
        packer.copy_older_than(i64::MAX).unwrap();
        let stat = || version(&fs::metadata(from.join("changed")).unwrap());
        let before = stat();
        while stat() == before {
            fs::write(from.join("changed"), "new").unwrap();
        }
        fs::remove_file(from.join("deleted")).unwrap();
        fs::write(from.join("added"), "new").unwrap();

        let copied = packer.spool.length;
        let archive = packer.finish().unwrap();
        assert!(archive.file.metadata().unwrap().len() - copied < 16 << 10);
        unpack(archive, &to, true).unwrap();
        let read = |name| fs::read(to.join(name)).ok();
        assert_eq!(read("large"), Some(vec![7; 1 << 20]));
        let new = Some(b"new".to_vec());
        assert_eq!(
            [read("changed"), read("added"), read("deleted")],
            [new.clone(), new, None]
        );
    }
}
