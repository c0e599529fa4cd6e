//! Finds the files of a volume that processes can change without an event of inotify, which reports
//! neither asynchronous writes nor those to a memory mapping (inotify(7), "Limitations and caveats").

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::{ffi::OsStringExt as _, fs::MetadataExt as _},
    path::Path,
};

use super::super::listing::as_path;

/// The files that processes may write to: their inode number and their path as the process sees it,
/// and whether they are mapped. A write to a mapping does not always update the change time.
pub(super) struct OpenFiles(BTreeMap<(u64, Vec<u8>), bool>);

impl OpenFiles {
    /// Skips the processes and files that disappear meanwhile.
    pub(super) fn of(pids: &[u32]) -> Self {
        let mut all = BTreeMap::new();
        for pid in pids {
            let descriptors = fs::read_dir(format!("/proc/{pid}/fd"));
            for link in descriptors.into_iter().flatten().flatten() {
                all.extend(
                    written(&link.path())
                        .filter(|it| !all.contains_key(it))
                        .map(|it| (it, false)),
                );
            }
            let maps = fs::read(format!("/proc/{pid}/maps")).unwrap_or_default();
            let lines = maps.split(|byte| *byte == b'\n');
            all.extend(lines.filter_map(mapped).map(|it| (it, true)));
        }
        Self(all)
    }

    /// Returns the paths below `root` of the files that are open, and of those that are mapped.
    pub(super) fn below(&self, root: &Path) -> [BTreeSet<Vec<u8>>; 2] {
        let mut found = [BTreeSet::new(), BTreeSet::new()];
        for ((inode, path), is_mapped) in &self.0 {
            // The volume is mounted at some start of the path.
            let slashes = (0..path.len()).filter(|at| path[*at] == b'/');
            let rest = slashes.map(|at| &path[at + 1..]).find(|rest| {
                let file = root.join(as_path(rest)).symlink_metadata();
                file.is_ok_and(|it| it.ino() == *inode && it.is_file())
            });
            found[usize::from(*is_mapped)].extend(rest.map(<[u8]>::to_vec));
        }
        found
    }
}

/// Reads a link in `/proc/PID/fd`, whose own mode is that of the descriptor.
fn written(link: &Path) -> Option<(u64, Vec<u8>)> {
    let path = link.read_link().ok().filter(|it| it.is_absolute())?;
    link.symlink_metadata()
        .ok()
        .filter(|it| it.mode() & 0o200 != 0)?;
    let file = link.metadata().ok().filter(fs::Metadata::is_file)?;
    Some((file.ino(), path.into_os_string().into_vec()))
}

/// Reads a line of `/proc/PID/maps`: addresses, permissions, offset, device, inode and path.
fn mapped(line: &[u8]) -> Option<(u64, Vec<u8>)> {
    let mut fields = line.splitn(6, |byte| *byte == b' ');
    fields
        .nth(1)
        .filter(|it| matches!(it, [_, b'w', _, b's']))?;
    let inode = str::from_utf8(fields.nth(2)?).ok()?.parse().ok()?;
    Some((inode, fields.next()?.trim_ascii_start().to_vec()))
}
