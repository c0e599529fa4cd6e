//! What a privileged container gets from the node: its capabilities and devices.

use std::{
    fs,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::Path,
};

use rustix::{
    fs::{major, minor},
    thread::{CapabilitySet, capability_is_in_bounding_set},
};
use serde_json::{Value, json};

/// The container has its own instances of these paths.
const NOT_SHARED: [&str; 5] = [
    "/dev/console",
    "/dev/mqueue",
    "/dev/ptmx",
    "/dev/pts",
    "/dev/shm",
];

/// Returns the capabilities that root has on the node, which may itself be a container.
pub(super) fn capabilities() -> impl Iterator<Item = &'static str> {
    let all = CapabilitySet::all().iter_names();
    all.filter(|(_, capability)| capability_is_in_bounding_set(*capability).unwrap_or(false))
        .map(|(name, _)| name)
}

/// Returns `linux.devices` of the OCI configuration, with all devices below `directory`.
pub(super) fn devices(directory: &Path) -> Vec<Value> {
    let mut found = Vec::new();
    // Devices may disappear at any time, so errors are ignored.
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let (path, Ok(file)) = (entry.path(), entry.metadata()) else {
            continue;
        };
        let kind = match file.file_type() {
            _ if NOT_SHARED.iter().any(|own| path == Path::new(own)) => continue,
            kind if kind.is_dir() => {
                found.extend(devices(&path));
                continue;
            }
            kind if kind.is_char_device() => "c",
            kind if kind.is_block_device() => "b",
            _ => continue,
        };
        found.push(json!({
            "path": path.to_string_lossy(),
            "type": kind,
            "major": major(file.rdev()),
            "minor": minor(file.rdev()),
            "fileMode": file.mode() & 0o777,
            "uid": file.uid(),
            "gid": file.gid(),
        }));
    }
    found
}
