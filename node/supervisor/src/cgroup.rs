//! Cgroups limit a process tree, measure its usage and kill it reliably.
//!
//! Two layouts are supported. *Unified*: one v2 cgroup per process does everything. *Hybrid*: v1
//! controllers limit and account, and a v2 cgroup without controllers tracks and kills
//! (`cgroup.kill` works there too). Without a writable v2 hierarchy, cgroups are not used.
//!
//! All cgroups are below `fleet-<hash of the data directory>`, so that several nodes can share a
//! machine, and the supervisor finds them after a restart.

mod hierarchy;
mod memory;
mod thrashing;
mod usage;

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use fleet_model::process::rank::Priority;
use rustix::process::Signal;

pub(super) use self::{
    hierarchy::{CgroupError, Hierarchy},
    memory::OomCause,
    thrashing::Detector,
    usage::UsageSample,
};
use super::{disk::ignore_absent, identity, spec::Limits};

/// Period of the CPU quota in microseconds; the default of the kernel.
const PERIOD_USEC: u64 = 100_000;

/// The v1 equivalent of [`Limits::CPU_WEIGHT`].
const CPU_SHARES: u32 = 1024;

/// The hierarchy that a cgroup directory belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Unified,
    Memory,
    Cpu,
    Pids,
}

impl Kind {
    const V1: [Self; 3] = [Self::Memory, Self::Cpu, Self::Pids];

    fn name(self) -> &'static str {
        match self {
            Self::Unified => "unified",
            Self::Memory => "memory",
            Self::Cpu => "cpu",
            Self::Pids => "pids",
        }
    }
}

/// The cgroups of one process tree. The first directory is the v2 cgroup.
#[derive(Debug)]
pub(super) struct Cgroup {
    dirs: Vec<(Kind, PathBuf)>,
}

impl Cgroup {
    /// Creates the directories and sets the limits. Kills a leftover cgroup with the same name, and
    /// fails with `ResourceBusy` until that cgroup is empty.
    pub(super) fn create(hierarchy: &Hierarchy, name: &str, limits: &Limits) -> io::Result<Self> {
        let cgroup = hierarchy.cgroup(name);
        if cgroup.exists() {
            cgroup.kill()?;
            cgroup.remove()?;
        }
        let result = cgroup
            .dirs
            .iter()
            .try_for_each(|(_, dir)| fs::create_dir(dir));
        let result = result.and_then(|()| cgroup.limit(hierarchy, limits));
        if let Err(error) = result {
            // Report the first error, not that of the cleanup.
            let _ = cgroup.remove();
            return Err(error);
        }
        Ok(cgroup)
    }

    /// Parses the output of [`Self::to_record`].
    pub(super) fn from_record(names: &[String]) -> Option<Self> {
        let dirs: Vec<_> = names
            .iter()
            .filter_map(|name| {
                let (kind, path) = name.split_once('=')?;
                let kinds = [Kind::Unified, Kind::Memory, Kind::Cpu, Kind::Pids];
                let kind = kinds.into_iter().find(|known| known.name() == kind)?;
                Some((kind, PathBuf::from(path)))
            })
            .collect();
        (!dirs.is_empty()).then_some(Self { dirs })
    }

    /// Returns `kind=path` for each directory, the form in which the supervisor stores a cgroup.
    pub(super) fn to_record(&self) -> Vec<String> {
        self.dirs
            .iter()
            .map(|(kind, dir)| format!("{}={}", kind.name(), dir.display()))
            .collect()
    }

    /// Opens the v2 cgroup for `CLONE_INTO_CGROUP`.
    pub(super) fn open_unified(&self) -> io::Result<OwnedFd> {
        let dir = self.dir(Kind::Unified).ok_or(io::ErrorKind::NotFound)?;
        Ok(File::open(dir)?.into())
    }

    /// Opens the v1 `cgroup.procs` files. A process joins by writing "0".
    pub(super) fn open_v1_procs(&self) -> io::Result<Vec<OwnedFd>> {
        let v1 = self.dirs.iter().filter(|(kind, _)| *kind != Kind::Unified);
        v1.map(|(_, dir)| open_procs(dir)).collect()
    }

    /// Opens the v2 `cgroup.procs` file, for a process that is created without `CLONE_INTO_CGROUP`.
    pub(super) fn open_unified_procs(&self) -> io::Result<OwnedFd> {
        open_procs(self.dir(Kind::Unified).ok_or(io::ErrorKind::NotFound)?)
    }

    /// Sends SIGKILL to all members.
    pub(super) fn kill(&self) -> io::Result<()> {
        let Some(dir) = self.dir(Kind::Unified) else {
            return Ok(());
        };
        match write(&dir.join("cgroup.kill"), "1") {
            // Kernels before 5.14 have no `cgroup.kill`, so kill the members one by one. A tree can
            // fork faster than this loop runs, so the caller repeats the call until the cgroup is
            // empty.
            Err(error) if error.kind() == io::ErrorKind::NotFound && dir.exists() => {
                for pid in members(dir)? {
                    identity::send_signal(pid, Signal::KILL);
                }
                Ok(())
            }
            result => ignore_absent(result),
        }
    }

    /// Freezes or thaws all members, and returns whether all are frozen now. Freezing takes effect
    /// when a member leaves its current system call or sleeps in it.
    pub(super) fn set_frozen(&self, frozen: bool) -> io::Result<bool> {
        let dir = self.dir(Kind::Unified).ok_or(io::ErrorKind::NotFound)?;
        write(&dir.join("cgroup.freeze"), if frozen { "1" } else { "0" })?;
        Ok(self.has_event("frozen 1"))
    }

    pub(super) fn is_populated(&self) -> bool {
        self.has_event("populated 1")
    }

    fn has_event(&self, event: &str) -> bool {
        let Some(dir) = self.dir(Kind::Unified) else {
            return false;
        };
        fs::read_to_string(dir.join("cgroup.events")).is_ok_and(|events| events.contains(event))
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.dir(Kind::Unified)
            .and_then(|dir| members(dir).ok())
            .unwrap_or_default()
    }

    pub(super) fn read_usage(&self) -> UsageSample {
        usage::read(self)
    }

    /// Removes the directories. Fails with `ResourceBusy` until all members have been reaped.
    pub(super) fn remove(&self) -> io::Result<()> {
        for (_, dir) in &self.dirs {
            ignore_absent(fs::remove_dir(dir))?;
        }
        Ok(())
    }

    fn limit(&self, hierarchy: &Hierarchy, limits: &Limits) -> io::Result<()> {
        let controller = |kind: Kind| self.controller_dir(kind).filter(|_| hierarchy.has(kind));
        if let (Some(bytes), Some((_, dir))) = (limits.memory_bytes, controller(Kind::Memory)) {
            self.limit_memory(dir, bytes)?;
        }
        let quota = limits
            .cpu_millicores
            .map(|millicores| u64::from(millicores) * PERIOD_USEC / 1000);
        // The kernel rejects a quota below one millisecond.
        let quota = quota.map(|quota| quota.max(1000));
        if let Some(weight) = limits.cpu_weight.filter(|_| hierarchy.has(Kind::Cpu)) {
            self.set_cpu_weight(weight)?;
        }
        match (quota, controller(Kind::Cpu)) {
            (Some(quota), Some((Kind::Unified, dir))) => {
                write(&dir.join("cpu.max"), &format!("{quota} {PERIOD_USEC}"))?;
            }
            (Some(quota), Some((_, dir))) => {
                write(&dir.join("cpu.cfs_period_us"), &PERIOD_USEC.to_string())?;
                write(&dir.join("cpu.cfs_quota_us"), &quota.to_string())?;
            }
            _ => {}
        }
        if let (Some(pids), Some((_, dir))) = (limits.pids, controller(Kind::Pids)) {
            write(&dir.join("pids.max"), &pids.to_string())?;
        }
        Ok(())
    }

    fn set_cpu_weight(&self, weight: u32) -> io::Result<()> {
        match self.controller_dir(Kind::Cpu) {
            Some((Kind::Unified, dir)) => write(&dir.join("cpu.weight"), &weight.to_string()),
            Some((_, dir)) => write(
                &dir.join("cpu.shares"),
                &(weight * CPU_SHARES / Limits::CPU_WEIGHT).to_string(),
            ),
            None => Ok(()),
        }
    }

    /// Changes the priority of running members. Errors are ignored, because a member can exit and a
    /// controller can be missing.
    pub(super) fn set_priority(&self, priority: Priority) {
        let _ = self.set_cpu_weight(priority.cpu_weight);
        for pid in self.pids() {
            let file = PathBuf::from(format!("/proc/{pid}/oom_score_adj"));
            // The keeper of a container has protected itself.
            if fs::read_to_string(&file).is_ok_and(|it| !it.starts_with('-')) {
                let _ = write(&file, &priority.oom_score.to_string());
            }
        }
    }

    fn limit_memory(&self, dir: &Path, bytes: u64) -> io::Result<()> {
        if self.dir(Kind::Memory).is_some() {
            write(&dir.join("memory.limit_in_bytes"), &bytes.to_string())?;
            // Errors are ignored, because this file is absent when swap is not accounted.
            let _ = write(&dir.join("memory.memsw.limit_in_bytes"), &bytes.to_string());
        } else {
            write(&dir.join("memory.max"), &bytes.to_string())?;
            // On OOM, kill the whole tree, because the rest of it is rarely useful. Errors are
            // ignored, because these files can be absent.
            let _ = write(&dir.join("memory.oom.group"), "1");
            let _ = write(&dir.join("memory.swap.max"), "0");
        }
        Ok(())
    }

    fn exists(&self) -> bool {
        self.dirs.iter().any(|(_, dir)| dir.exists())
    }

    fn dir(&self, kind: Kind) -> Option<&Path> {
        self.dirs
            .iter()
            .find(|(known, _)| *known == kind)
            .map(|(_, dir)| dir.as_path())
    }

    /// Returns the directory with the files of a controller: its v1 directory, or the unified one.
    fn controller_dir(&self, kind: Kind) -> Option<(Kind, &Path)> {
        match self.dir(kind) {
            Some(dir) => Some((kind, dir)),
            None => self.dir(Kind::Unified).map(|dir| (Kind::Unified, dir)),
        }
    }
}

fn open_procs(dir: &Path) -> io::Result<OwnedFd> {
    Ok(File::options()
        .write(true)
        .open(dir.join("cgroup.procs"))?
        .into())
}

fn members(dir: &Path) -> io::Result<Vec<u32>> {
    let text = fs::read_to_string(dir.join("cgroup.procs"))?;
    Ok(text.lines().filter_map(|line| line.parse().ok()).collect())
}

fn write(path: &Path, value: &str) -> io::Result<()> {
    // Do not create the file: a missing file means that the controller is unavailable.
    File::options()
        .write(true)
        .open(path)?
        .write_all(value.as_bytes())
}
