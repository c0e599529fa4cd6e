//! The sandbox and the uid of a plain process (a frontend or a build step).

use std::{collections::BTreeMap, ops::Range, path::Path};

use fleet_model::ids::{FrontendId, VolumeId};
use fleet_supervisor::{Landlock, Sandbox};

use super::directories::PrivateDirs;
use crate::build_runtime::BuildKey;

/// Programs and libraries of the machine.
const EXECUTE: &[&str] = &["/usr", "/lib", "/lib64", "/lib32", "/bin", "/sbin", "/opt"];

/// The paths that a process may read. On some machines `/etc/resolv.conf` points into
/// `/run/systemd/resolve` or `/run/resolvconf`. Do not add `/proc/self`, which would resolve to the
/// supervisor.
const READ: &[&str] = &[
    "/etc",
    "/proc",
    "/sys",
    "/run/systemd/resolve",
    "/run/resolvconf",
];

/// All uids share this directory, and its files outlive their processes.
pub(super) const SHARED_MEMORY: &str = "/dev/shm";

const WRITE: &[&str] = &[
    "/dev/null",
    "/dev/zero",
    "/dev/full",
    "/dev/random",
    "/dev/urandom",
    SHARED_MEMORY,
];

/// Returns a sandbox with every restriction that the supervisor offers. `code` is the directory of
/// the app's files, and `bind_tcp` has the only TCP ports that the process may bind.
pub(super) fn sandbox(code: &Path, private_dirs: &PrivateDirs, bind_tcp: Vec<u16>) -> Sandbox {
    let paths = |paths: &[&str]| paths.iter().map(Into::into).collect::<Vec<_>>();
    let mut landlock = Landlock {
        read: paths(READ),
        execute: paths(EXECUTE),
        write: paths(WRITE),
        bind_tcp,
    };
    landlock.execute.push(code.to_owned());
    landlock
        .write
        .extend([private_dirs.data.clone(), private_dirs.tmp.clone()]);
    Sandbox {
        no_new_privs: true,
        seccomp: true,
        landlock: Some(landlock),
    }
}

/// The owner of a uid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Frontend(FrontendId),
    Build(BuildKey),
    /// A process, such as a database, that uses a volume exclusively.
    Volume(VolumeId),
    /// The frontends of `APP/ENVIRONMENT` that use volumes, but none exclusively.
    Environment(String),
}

impl Owner {
    /// Returns the offset at which the search for a free uid starts. It differs between consecutive
    /// ids.
    fn search_offset(&self) -> u64 {
        let hash = |text: &str| {
            let add = |sum: u64, letter: u8| sum.wrapping_mul(26).wrapping_add(letter.into());
            text.bytes().fold(0, add)
        };
        match self {
            Self::Frontend(id) => id.0,
            Self::Volume(id) => id.0,
            Self::Environment(name) => hash(name),
            Self::Build(key) => hash(key.build.as_str()).wrapping_add(key.attempt.into()),
        }
    }
}

/// Allocates uids. No two owners have the same uid at the same time.
pub(super) struct Uids {
    range: Range<u32>,
    allocated: BTreeMap<Owner, u32>,
}

impl Uids {
    pub(super) fn new(range: Range<u32>) -> Self {
        Self {
            range,
            allocated: BTreeMap::new(),
        }
    }

    pub(super) fn capacity(&self) -> usize {
        self.range.len()
    }

    /// Records the uid of an existing process.
    pub(super) fn reserve(&mut self, owner: Owner, uid: u32) {
        self.allocated.insert(owner, uid);
    }

    /// Returns the uid of `owner`, and allocates one if needed. The search starts at an offset
    /// derived from the id, so that a released uid is not reused immediately.
    pub(super) fn allocate(&mut self, owner: &Owner) -> Option<u32> {
        if let Some(uid) = self.allocated.get(owner) {
            return Some(*uid);
        }
        let size = u64::from(
            self.range
                .end
                .checked_sub(self.range.start)
                .filter(|size| *size > 0)?,
        );
        let first = owner.search_offset() % size;
        let candidates = (0..size).map(|step| (first + step) % size);
        let mut uids =
            candidates.filter_map(|offset| Some(self.range.start + u32::try_from(offset).ok()?));
        let uid = uids.find(|uid| !self.allocated.values().any(|allocated| allocated == uid))?;
        self.allocated.insert(owner.clone(), uid);
        Some(uid)
    }

    /// Returns the uid of `owner` if it is in the managed range.
    pub(super) fn get(&self, owner: &Owner) -> Option<u32> {
        let uid = self.allocated.get(owner).copied();
        uid.filter(|uid| self.range.contains(uid))
    }

    pub(super) fn release(&mut self, owner: &Owner) {
        self.allocated.remove(owner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uids_are_unique_and_stable() {
        let mut uids = Uids::new(700_000..700_003);
        let frontend = |id| Owner::Frontend(FrontendId(id));
        let allocate = |uids: &mut Uids, id| uids.allocate(&frontend(id));
        assert_eq!(allocate(&mut uids, 1), Some(700_001));
        assert_eq!(allocate(&mut uids, 4), Some(700_002));
        assert_eq!(allocate(&mut uids, 1), Some(700_001));
        uids.reserve(frontend(9), 700_000);
        assert_eq!(allocate(&mut uids, 5), None);
        uids.release(&frontend(4));
        assert_eq!(allocate(&mut uids, 5), Some(700_002));
        assert_eq!(Uids::new(5..5).allocate(&frontend(1)), None);
        assert_eq!(uids.get(&frontend(9)), Some(700_000));
        uids.reserve(frontend(8), 0);
        assert_eq!(uids.get(&frontend(8)), None, "outside the range");
    }
}
