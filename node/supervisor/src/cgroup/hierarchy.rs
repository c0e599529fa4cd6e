//! Finds the directories in which the supervisor creates the cgroups of a node's processes.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use procfs_core::process::MountInfo;

use super::{Cgroup, Kind, members, memory, thrashing::Headroom, write};

pub(in super::super) struct Hierarchy {
    /// The v2 directory first, then one for each usable v1 controller unless `unified` is set.
    roots: Vec<(Kind, PathBuf)>,
    /// The v2 hierarchy has the memory controller, so limits are set there and v1 is not used.
    unified: bool,
}

/// Why cgroups are not used.
#[derive(Debug, thiserror::Error)]
pub(in super::super) enum CgroupError {
    #[error("no cgroup v2 hierarchy is mounted")]
    NoUnified,
    #[error("the cgroup of fleetd is not delegated to it, and it is not root")]
    NotDelegated,
    #[error("{} cannot be created: {source}", path.display())]
    ReadOnly { path: PathBuf, source: io::Error },
}

impl Hierarchy {
    /// Finds and creates the directories for the node called `name`.
    pub(in super::super) fn find(name: &str) -> Result<Self, CgroupError> {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let mounts = Mounts::parse(&mounts);
        let mount = mounts.unified.ok_or(CgroupError::NoUnified)?;
        let is_root = rustix::process::geteuid().is_root();
        let base = parent_directory(&mount, own_cgroup(&memberships), is_root)
            .ok_or(CgroupError::NotDelegated)?;
        let controllers = fs::read_to_string(base.join("cgroup.controllers")).unwrap_or_default();
        let unified = controllers.split_whitespace().any(|name| name == "memory");
        let mut roots = vec![(Kind::Unified, base.join(name))];
        create_dir(&roots[0].1)?;
        if unified {
            enable_controllers(&base);
            enable_controllers(&roots[0].1);
        } else {
            for (kind, mount) in mounts.v1 {
                let dir = mount.join(name);
                // A failure is not an error here: `has` then returns false for this controller.
                if create_dir(&dir).is_ok() {
                    roots.push((kind, dir));
                }
            }
        }
        for (kind, root) in &roots {
            memory::limit_node(*kind, root);
        }
        Ok(Self { roots, unified })
    }

    pub(in super::super) fn is_unified(&self) -> bool {
        self.unified
    }

    /// Whether limits of this kind can be set.
    pub(in super::super) fn has(&self, kind: Kind) -> bool {
        let v1 = self.roots.iter().any(|(known, _)| *known == kind);
        let delegated = || {
            fs::read_to_string(self.roots[0].1.join("cgroup.subtree_control")).unwrap_or_default()
        };
        v1 || self.unified
            && delegated()
                .split_whitespace()
                .any(|name| name == kind.name())
    }

    /// Returns the limit of all processes together, if their memory is accounted.
    pub(in super::super) fn memory_limit(&self) -> Option<u64> {
        self.with_memory()?.memory_limit()
    }

    pub(in super::super) fn headroom(&self) -> Option<Headroom> {
        Headroom::read(&self.with_memory()?)
    }

    fn with_memory(&self) -> Option<Cgroup> {
        let dirs = self.has(Kind::Memory).then(|| self.roots.clone())?;
        Some(Cgroup { dirs })
    }

    /// Returns the names of all existing process cgroups.
    pub(in super::super) fn existing(&self) -> Vec<String> {
        let entries = self
            .roots
            .iter()
            .filter_map(|(_, root)| fs::read_dir(root).ok())
            .flatten();
        let dirs = entries
            .flatten()
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let mut names: Vec<String> = dirs
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect();
        names.sort();
        names.dedup();
        names
    }

    /// Returns the cgroup with this name, which may not exist.
    pub(in super::super) fn cgroup(&self, name: &str) -> Cgroup {
        let roots = self.roots.iter();
        let dirs = roots.map(|(kind, root)| (*kind, root.join(name))).collect();
        Cgroup { dirs }
    }

    /// Removes the directories if they are empty.
    pub(in super::super) fn remove(&self) {
        for (_, root) in &self.roots {
            let _ = fs::remove_dir(root);
        }
    }
}

/// Returns the v2 parent directory: the cgroup of this process if it is delegated (systemd marks
/// it), otherwise the top of the hierarchy if the user is root.
fn parent_directory(mount: &Path, own: Option<&str>, is_root: bool) -> Option<PathBuf> {
    let own = mount.join(own.unwrap_or("/").trim_start_matches('/'));
    let has_xattr = |name| rustix::fs::getxattr(&own, name, &mut [0_u8; 8][..]).is_ok();
    let writable = || {
        let access = rustix::fs::Access::WRITE_OK;
        ["cgroup.procs", "cgroup.subtree_control"]
            .iter()
            .all(|file| rustix::fs::access(own.join(file), access).is_ok())
    };
    if own != mount
        && (has_xattr("trusted.delegate") || has_xattr("user.delegate") || !is_root && writable())
    {
        // Move the processes to a leaf cgroup, because a v2 cgroup that enables controllers for its
        // children cannot contain processes.
        let leaf = own.join("anchor");
        create_dir(&leaf).ok()?;
        for pid in members(&own).unwrap_or_default() {
            let _ = write(&leaf.join("cgroup.procs"), &pid.to_string());
        }
        return Some(own);
    }
    is_root.then(|| mount.to_owned())
}

/// Creates a cgroup that every user can traverse. Otherwise a container cannot mount its own cgroup
/// below it on Linux 6.1, which checks the permissions of the whole path.
fn create_dir(dir: &Path) -> Result<(), CgroupError> {
    let result = match fs::create_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => fs::set_permissions(dir, fs::Permissions::from_mode(0o711)),
    };
    result.map_err(|source| CgroupError::ReadOnly {
        path: dir.to_owned(),
        source,
    })
}

/// Enables the controllers for the children of a v2 cgroup, one at a time because one may be
/// missing.
fn enable_controllers(dir: &Path) {
    // `Kind::V1` lists the memory, cpu and pids controllers, which have the same names in v2.
    for kind in Kind::V1 {
        let _ = write(
            &dir.join("cgroup.subtree_control"),
            &format!("+{}", kind.name()),
        );
    }
}

/// Returns the v2 cgroup of this process.
fn own_cgroup(memberships: &str) -> Option<&str> {
    memberships
        .lines()
        .find_map(|line| line.strip_prefix("0::"))
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Mounts {
    unified: Option<PathBuf>,
    v1: Vec<(Kind, PathBuf)>,
}

impl Mounts {
    /// Parses `/proc/self/mountinfo`.
    fn parse(mountinfo: &str) -> Self {
        let mut mounts = Self::default();
        for mount in mountinfo.lines().flat_map(MountInfo::from_line) {
            let point = mount.mount_point;
            match mount.fs_type.as_str() {
                "cgroup2" if mounts.unified.is_none() => mounts.unified = Some(point),
                "cgroup" => {
                    let has = |kind: &Kind| mount.super_options.contains_key(kind.name());
                    let new = Kind::V1.into_iter().filter(has);
                    mounts.v1.extend(new.map(|kind| (kind, point.clone())));
                }
                _ => {}
            }
        }
        mounts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hybrid_and_unified_mounts_are_parsed() {
        let hybrid = "\
            30 24 0:26 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755\n\
            31 30 0:27 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
            32 30 0:28 / /sys/fs/cgroup/memory rw shared:9 - cgroup cgroup rw,memory\n\
            33 30 0:29 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,name=systemd\n\
            34 30 0:30 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        let want = Mounts {
            unified: Some("/sys/fs/cgroup/unified".into()),
            v1: vec![
                (Kind::Cpu, "/sys/fs/cgroup/cpu,cpuacct".into()),
                (Kind::Memory, "/sys/fs/cgroup/memory".into()),
            ],
        };
        assert_eq!(Mounts::parse(hybrid), want);
        let unified = "30 24 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(
            Mounts::parse(unified).unified,
            Some("/sys/fs/cgroup".into())
        );
        assert_eq!(
            own_cgroup("9:name=systemd:/\n0::/fleet.slice/x.scope\n"),
            Some("/fleet.slice/x.scope")
        );
    }
}
