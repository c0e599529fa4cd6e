//! Prepares cgroups for use by a container. The container shares the cgroups that the supervisor
//! created for its keeper.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use crate::sys;

pub(super) const CGROUPS: &str = "/sys/fs/cgroup";

/// Lets the container read its limits, by making the cgroups called `name` readable. The supervisor
/// creates them with mode 0700. With cgroup v1, the keeper also belongs to cgroups that the
/// supervisor did not create; those stay unchanged.
pub(super) fn allow_reading(name: &str) -> io::Result<()> {
    for line in fs::read_to_string("/proc/self/cgroup")?.lines() {
        let membership = line
            .split_once(':')
            .and_then(|(_, rest)| rest.split_once(":/"));
        let Some((controllers, path)) = membership else {
            continue;
        };
        let directory = Path::new(CGROUPS).join(controllers).join(path);
        if directory.file_name() == Some(name.as_ref()) && directory.exists() {
            fs::set_permissions(directory, fs::Permissions::from_mode(0o755))?;
        }
    }
    Ok(())
}

/// Makes the cgroup file system read-only, so that runc in rootless mode leaves the container in
/// the keeper's cgroup. runc would otherwise create a cgroup that the supervisor does not know, and
/// recent versions refuse to join one that has processes. Must be called in the keeper's mount
/// namespace.
pub(super) fn make_read_only() -> io::Result<()> {
    sys::set_read_only(&File::open(CGROUPS)?.into(), None)
}
