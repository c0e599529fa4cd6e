//! Empties the log files of containers before they fill the disk, which the data of other apps needs.
//!
//! They would end with their container anyway. Replacing it would not help, because the next one logs as much.

use std::{
    cmp::Reverse,
    fs::File,
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use fleet_images::tree::{self, Node};
use fleet_model::{ids::FrontendId, status::Disk};
use fleet_supervisor::Client;

use crate::process_ids::process_id;

const NOTICE: &[u8] = b"fleet: emptied this log, because it was filling the disk of the node\n";
const SAMPLE: usize = 4_096;

pub(super) struct Log {
    frontend: FrontendId,
    /// In the container.
    path: PathBuf,
    bytes: u64,
    file: File,
}

impl Log {
    fn empty(&self) -> bool {
        let result = self.file.set_len(0);
        tracing::warn!(frontend = %self.frontend, path = ?self.path, self.bytes, ?result, "emptying a log that fills the disk");
        if result.is_ok() {
            let _ = (&self.file).write_all(NOTICE);
        }
        result.is_ok()
    }

    /// Tells the owner of the app, in `fleet logs`.
    pub(super) async fn announce(self, supervisor: &Client) {
        let words = format!(
            "emptied {:?} ({} MiB), because it was filling the disk of the node",
            self.path,
            self.bytes >> 20
        );
        if let Err(error) = supervisor.note(process_id(self.frontend), words).await {
            tracing::warn!(frontend = %self.frontend, %error, "cannot announce an emptied log");
        }
    }
}

/// Empties the largest logs in these layers until twice the reserve is free, and returns them. Blocks.
pub(super) fn make_room(
    layers: impl Iterator<Item = (FrontendId, PathBuf)>,
    disk: Disk,
) -> Vec<Log> {
    let mut needed = (2 * disk.reserve()).saturating_sub(disk.free_bytes);
    if needed == 0 {
        return Vec::new();
    }
    let mut logs =
        Vec::from_iter(layers.flat_map(|(id, it)| logs_in(id, &it, disk.reserve() / 64)));
    // Otherwise something else fills the disk, and the logs may show what.
    if logs.iter().map(|it| it.bytes).sum::<u64>() < disk.reserve() {
        return Vec::new();
    }
    logs.sort_by_key(|it| Reverse(it.bytes));
    logs.retain(|it| {
        let is_emptied = needed > 0 && it.empty();
        if is_emptied {
            needed = needed.saturating_sub(it.bytes);
        }
        is_emptied
    });
    logs
}

/// Parts that cannot be read are left out.
fn logs_in(frontend: FrontendId, layer: &Path, min_bytes: u64) -> Vec<Log> {
    let mut logs = Vec::new();
    let _ = tree::walk(layer, |node| {
        let (path, bytes) = (node.path, node.metadata.blocks() * 512);
        if node.metadata.is_file()
            && bytes >= min_bytes
            && is_named_as_log(path)
            && let Ok(Some(file)) = open_text(node)
        {
            let path = Path::new("/").join(path);
            logs.push(Log {
                frontend,
                path,
                bytes,
                file,
            });
        }
        Ok(())
    });
    logs
}

/// Whether a file, or a directory above it, has the name of a log.
pub(super) fn is_named_as_log(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut directories = path.parent().into_iter().flatten();
    name.ends_with(".log")
        || name.contains(".log.")
        || name == "nohup.out"
        || directories.any(|it| it == "log" || it == "logs")
}

/// Databases also call files logs, but those are binary. Reads the end, because a writer without
/// `O_APPEND` leaves a hole at the start of a file that was emptied.
fn open_text(node: &Node<'_>) -> io::Result<Option<File>> {
    let file = (File::options().read(true).append(true)).open(node.stable_path())?;
    let mut end = [0; SAMPLE];
    file.read_exact_at(&mut end, node.metadata.len().saturating_sub(SAMPLE as u64))?;
    Ok((end.contains(&b'\n') && !end.contains(&0)).then_some(file))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns which of these files, each with its size in KiB, are emptied on a disk with a reserve of 1,000 KiB.
    fn emptied(free_kib: u64, files: &[(&'static str, usize)]) -> Vec<&'static str> {
        let root = tempfile::tempdir().unwrap();
        let layer = root.path().join("upper");
        for (name, kib) in files {
            let line = if name.starts_with("db") {
                "\0\n"
            } else {
                "x\n"
            };
            fs::create_dir_all(layer.join(name).parent().unwrap()).unwrap();
            fs::write(layer.join(name), line.repeat(kib * 512)).unwrap();
        }
        std::os::unix::fs::symlink(root.path(), layer.join("logs")).unwrap();
        let disk = Disk {
            total_bytes: 10_000 << 10,
            free_bytes: free_kib << 10,
        };
        let reported = make_room([(FrontendId(1), layer.clone())].into_iter(), disk);
        let names = files.iter().map(|it| it.0);
        let emptied =
            Vec::from_iter(names.filter(|it| fs::read(layer.join(it)).unwrap() == NOTICE));
        let reported = reported.iter().rev().map(|it| it.path.clone());
        assert!(reported.eq(emptied.iter().map(|it| Path::new("/").join(it))));
        emptied
    }

    #[test]
    fn the_largest_logs_go_if_they_fill_the_disk() {
        let files = [("a.log", 100), ("b.log.1", 600), ("var/log/c", 900)];
        assert!(emptied(2_000, &files).is_empty());
        assert_eq!(emptied(1_500, &files), ["var/log/c"]);
        assert_eq!(emptied(600, &files), ["b.log.1", "var/log/c"]);
        assert!(emptied(0, &files[..2]).is_empty());
    }

    #[test]
    fn data_and_files_behind_a_link_stay() {
        let files = [("db/1.log", 2_000), ("a.csv", 2_000), ("../b.log", 2_000)];
        assert!(emptied(0, &files).is_empty());
    }
}
