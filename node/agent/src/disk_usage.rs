//! Measures the data directory by kind of data.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use fleet_images::space;
use fleet_proto::v1;

/// Each kind, with the prefixes of its paths below the data directory. The first match counts.
const KINDS: [(&str, &[&str]); 12] = [
    ("raft-log", &["raft"]),
    ("raft-snapshots", &["snapshots"]),
    ("builds", &["blobs"]),
    (
        "unpacked-artefacts",
        &["worker/artefacts", "worker/archives"],
    ),
    ("unpacked-layers", &["worker/layers"]),
    ("build-cache", &["worker/builder", "worker/builds", "git"]),
    (
        "frontends",
        &["worker/frontends", "worker/containers", "worker/mounts"],
    ),
    ("volumes", &["volumes"]),
    ("logs", &["logs", "ingress/access.log"]),
    ("backups", &["backups"]),
    // A file that only occupies space, so that the node can free some when the disk is full.
    ("ballast", &["run/ballast"]),
    ("other", &[""]),
];

/// Returns the disk usage below `root`. Blocks until it has visited every file.
pub(super) fn measure(root: &Path) -> io::Result<v1::DiskUsageResponse> {
    let space = space::measure(root)?;
    let used = allocated_by_kind(root)?;
    let kinds = KINDS.map(|(kind, _)| v1::DiskUsageKind {
        kind: kind.to_owned(),
        bytes: used.get(kind).copied().unwrap_or(0),
    });
    Ok(v1::DiskUsageResponse {
        data_dir: root.display().to_string(),
        total_bytes: space.total_bytes,
        free_bytes: space.free_bytes,
        // The space that is kept free for the Raft log.
        reserve_bytes: space.reserve(),
        kinds: kinds.into(),
    })
}

/// Counts like `du -x`: allocated blocks, hard links once, no symbolic links or mounts followed.
fn allocated_by_kind(root: &Path) -> io::Result<BTreeMap<&'static str, u64>> {
    let device = fs::metadata(root)?.dev();
    let mut used = BTreeMap::new();
    let mut counted_inodes = BTreeSet::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        // Files are removed while the node runs, so errors are skipped.
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Some(file) = entry.metadata().ok().filter(|file| file.dev() == device) else {
                continue;
            };
            let path = entry.path();
            if file.is_dir() {
                directories.push(path.clone());
            } else if file.nlink() > 1 && !counted_inodes.insert(file.ino()) {
                continue;
            }
            if let Some(kind) = path.strip_prefix(root).ok().and_then(kind_of) {
                *used.entry(kind).or_default() += file.blocks() * 512;
            }
        }
    }
    Ok(used)
}

fn kind_of(relative: &Path) -> Option<&'static str> {
    let path = relative.to_string_lossy();
    KINDS
        .iter()
        .find(|(_, prefixes)| prefixes.iter().any(|prefix| path.starts_with(prefix)))
        .map(|(kind, _)| *kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use fleet_local::config::Paths;

    #[test]
    fn the_kinds_match_the_directory_layout() {
        let paths = Paths::new("");
        for (path, kind) in [
            (paths.raft_of_epoch(2), "raft-log"),
            (paths.raft_snapshots(), "raft-snapshots"),
            (paths.blobs(), "builds"),
            (paths.access_log(), "logs"),
            (paths.backups(), "backups"),
            (paths.emergency_space(), "ballast"),
            (paths.route_table(), "other"),
        ] {
            assert_eq!(kind_of(&path), Some(kind));
        }
    }

    #[test]
    fn links_are_not_counted_twice() {
        let root = tempfile::tempdir().unwrap();
        let blobs = root.path().join("blobs");
        fs::create_dir(&blobs).unwrap();
        fs::write(blobs.join("file"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(blobs.join("file"), blobs.join("link")).unwrap();
        std::os::unix::fs::symlink(&blobs, blobs.join("loop")).unwrap();
        assert_eq!(allocated_by_kind(root.path()).unwrap()["builds"] >> 20, 1);
    }
}
