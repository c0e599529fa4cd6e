//! Processes from `/proc`. A process is identified by pid *and* start time, so a reused pid is
//! never mistaken for an earlier process.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{
    Pid, PidfdFlags, Resource, Rlimit, Signal, getrlimit, pidfd_open, pidfd_send_signal,
    setpriority_process, setrlimit, setsid,
};

/// A nice value that gives about ten times the normal share of CPU time.
const HIGH_PRIORITY: i32 = -11;

/// The role of a process on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The main process of `fleetd`, which starts the supervisor.
    Agent,
    /// `fleetd hold`, the parent of the node's long-running processes.
    Supervisor,
    Control,
    Ingress,
    Gateway,
    LogWriter,
    /// A process that refers to the node's directory and has none of the roles above. This includes
    /// build processes. For a container, this is `fleetd keep`, which runs the container.
    Frontend,
}

/// A snapshot of one process.
#[derive(Debug, Clone)]
pub struct Process {
    pub pid: i32,
    /// The start time in clock ticks since boot.
    pub started: u64,
    pub parent: i32,
    pub role: Role,
    pub argv: Vec<String>,
}

/// Restores the normal priority of a process when dropped.
#[derive(Debug)]
pub struct PriorityGuard(Process);

impl Drop for PriorityGuard {
    fn drop(&mut self) {
        self.0.set_nice(0);
    }
}

/// Compares only pid and start time. The parent changes if the original parent exits.
impl PartialEq for Process {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Process {}

impl PartialOrd for Process {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Process {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.pid, self.started).cmp(&(other.pid, other.started))
    }
}

impl Process {
    /// Returns whether this process still runs. A zombie does not.
    pub fn is_alive(&self) -> bool {
        read_stat(self.pid).is_some_and(|stat| stat.started == self.started && stat.state != 'Z')
    }

    /// Sends a signal to this process, and never to a later one with the same pid.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.pid).context("pid 0 is not a process")?;
        let descriptor = pidfd_open(pid, PidfdFlags::empty())
            .with_context(|| format!("opening process {}", self.pid))?;
        // If the process is alive after the pidfd was opened, the pidfd refers to it.
        ensure!(
            self.is_alive(),
            "process {} ({:?}) is gone",
            self.pid,
            self.role
        );
        pidfd_send_signal(&descriptor, signal)
            .with_context(|| format!("signalling process {}", self.pid))
    }

    pub fn kill(&self) -> Result<()> {
        self.signal(Signal::KILL)
    }

    /// Returns the CPU time in user and kernel mode, with a resolution of 10 ms.
    pub fn cpu_time(&self) -> Result<Duration> {
        self.sum_of_times(2)
    }

    /// Also includes the children that have ended.
    pub fn cpu_time_with_children(&self) -> Result<Duration> {
        self.sum_of_times(4)
    }

    fn sum_of_times(&self, fields: usize) -> Result<Duration> {
        let text = fs::read_to_string(format!("/proc/{}/stat", self.pid))
            .with_context(|| format!("reading the times of process {}", self.pid))?;
        let (_, rest) = text.rsplit_once(')').context("invalid stat line")?;
        let fields = rest.split_whitespace().skip(11).take(fields);
        let ticks: Vec<u64> = fields.map(str::parse).collect::<Result<_, _>>()?;
        Ok(Duration::from_millis(10 * ticks.iter().sum::<u64>()))
    }

    /// Raises the priority of the process, if this user is permitted to, until the guard is
    /// dropped.
    pub fn prioritise(&self) -> PriorityGuard {
        self.set_nice(HIGH_PRIORITY);
        PriorityGuard(self.clone())
    }

    /// The nice value is per thread, so this sets it for all current threads; new threads inherit
    /// it. Ignores threads that have exited or that this user may not change.
    fn set_nice(&self, nice: i32) {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid));
        for thread in threads.into_iter().flatten().flatten() {
            let name = thread.file_name();
            let thread = name.to_str().and_then(|name| name.parse().ok());
            let _ = setpriority_process(thread.and_then(Pid::from_raw), nice);
        }
        // With autogroups, the scheduler first divides CPU time between sessions, so the session's
        // nice value is set too. This is done only if the process leads its session, because
        // unrelated programs may share it otherwise.
        if read_stat(self.pid).is_some_and(|stat| stat.session == self.pid) {
            drop(fs::write(
                format!("/proc/{}/autogroup", self.pid),
                nice.to_string(),
            ));
        }
    }

    /// Returns a variable from the environment that the process was started with.
    pub fn variable(&self, name: &str) -> Option<String> {
        let bytes = fs::read(format!("/proc/{}/environ", self.pid)).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let mut pairs = text.split('\0').filter_map(|pair| pair.split_once('='));
        pairs
            .find(|(key, _)| *key == name)
            .map(|(_, value)| value.to_owned())
    }

    /// Returns the directories of its cgroups in the mounted hierarchies.
    pub fn cgroups(&self) -> Vec<PathBuf> {
        let Ok(text) = fs::read_to_string(format!("/proc/{}/cgroup", self.pid)) else {
            return Vec::new();
        };
        text.lines()
            .flat_map(cgroup_dirs)
            .filter(|dir| dir.is_dir())
            .collect()
    }
}

/// Sets the nice value of this process. It first starts a new session, so that the value does not
/// affect the autogroup of its parent.
pub fn set_own_nice(nice: i32) -> Result<()> {
    setsid().context("creating a session")?;
    own()?.set_nice(nice);
    Ok(())
}

/// Raises this process's limit of open files to the maximum.
pub fn raise_file_limit() -> Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let all = Rlimit {
        current: maximum,
        maximum,
    };
    setrlimit(Resource::Nofile, all).context("raising the limit of open files")
}

/// Returns the snapshot of a child process.
pub fn of_child(child: &std::process::Child) -> Result<Process> {
    read_process(i32::try_from(child.id())?).context("the child has exited")
}

/// Returns the snapshot of this process.
pub fn own() -> Result<Process> {
    let pid = i32::try_from(std::process::id())?;
    read_process(pid).context("reading this process from /proc")
}

/// Returns every process whose command line, working directory, program or environment refers to
/// the data directory `dir`.
pub fn of_node(dir: &Path) -> Vec<Process> {
    let own_pid = i32::try_from(std::process::id()).unwrap_or_default();
    let Ok(entries) = fs::read_dir("/proc") else {
        return Vec::new();
    };
    let mut found: Vec<Process> = entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok())
        .filter(|pid| *pid != own_pid && refers_to_dir(*pid, dir))
        .filter_map(read_process)
        .collect();
    found.sort();
    found
}

/// Returns the processes in a cgroup and its descendants.
pub fn in_cgroup(cgroup: &Path) -> Vec<Process> {
    let pids = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    let members = pids
        .lines()
        .filter_map(|pid| read_process(pid.parse().ok()?));
    let entries = fs::read_dir(cgroup).into_iter().flatten().flatten();
    let child_cgroups = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    members
        .chain(child_cgroups.flat_map(|entry| in_cgroup(&entry.path())))
        .collect()
}

/// Returns the processes with this role, except those whose parent has the same role. The
/// short-lived processes with which the agent tests the machine's capabilities do not count as
/// frontends.
pub fn with_role(all: &[Process], role: Role) -> Vec<Process> {
    let is_helper = |process: &Process| {
        let parent = all.iter().find(|other| other.pid == process.parent);
        let parent = parent.map(|parent| parent.role);
        parent == Some(role)
            || (role, parent) == (Role::Frontend, Some(Role::Agent))
            // `fleetd keep-probe` tests whether containers work. It is matched by name, because it
            // has another parent after its agent was killed.
            || process.argv.get(1).is_some_and(|word| word == "keep-probe")
    };
    all.iter()
        .filter(|process| process.role == role && !is_helper(process))
        .cloned()
        .collect()
}

/// Returns the process with this role, or an error unless there is exactly one.
pub fn only(all: &[Process], role: Role) -> Result<Process> {
    match with_role(all, role).as_slice() {
        [one] => Ok(one.clone()),
        [] => bail!("no {role:?} process runs"),
        many => bail!("{} {role:?} processes run: {many:?}", many.len()),
    }
}

fn read_process(pid: i32) -> Option<Process> {
    let stat = read_stat(pid)?;
    if stat.state == 'Z' {
        return None;
    }
    let argv: Vec<String> = fs::read(format!("/proc/{pid}/cmdline"))
        .ok()?
        .split(|byte| *byte == 0)
        .filter(|word| !word.is_empty())
        .map(|word| String::from_utf8_lossy(word).into_owned())
        .collect();
    let role = role_of(&argv);
    Some(Process {
        pid,
        started: stat.started,
        parent: stat.parent,
        role,
        argv,
    })
}

fn role_of(argv: &[String]) -> Role {
    let is_fleetd = argv
        .first()
        .is_some_and(|program| Path::new(program).file_name() == Some(OsStr::new("fleetd")));
    if !is_fleetd {
        return Role::Frontend;
    }
    let subcommand = argv.iter().skip(1).find_map(|word| match word.as_str() {
        "hold" => Some(Role::Supervisor),
        "log-writer" => Some(Role::LogWriter),
        "control" => Some(Role::Control),
        "ingress" => Some(Role::Ingress),
        "gateway" => Some(Role::Gateway),
        _ => None,
    });
    subcommand.unwrap_or(match argv.get(1) {
        Some(word) if !word.starts_with('-') => Role::Frontend,
        _ => Role::Agent,
    })
}

fn refers_to_dir(pid: i32, dir: &Path) -> bool {
    let needle = dir.as_os_str().as_bytes();
    let contains_dir = |file: &str| {
        fs::read(format!("/proc/{pid}/{file}"))
            .is_ok_and(|text| text.windows(needle.len()).any(|window| window == needle))
    };
    let points_into_dir = |link: &str| {
        fs::read_link(format!("/proc/{pid}/{link}")).is_ok_and(|target| target.starts_with(dir))
    };
    contains_dir("cmdline")
        || points_into_dir("cwd")
        || points_into_dir("exe")
        || contains_dir("environ")
}

struct Stat {
    state: char,
    parent: i32,
    /// 0 if the session leader is outside this PID namespace.
    session: i32,
    started: u64,
}

/// Reads fields 3, 4, 6 and 22 of `/proc/<pid>/stat`. The name in field 2 may contain spaces and
/// parentheses.
fn read_stat(pid: i32) -> Option<Stat> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = text.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    Some(Stat {
        state: fields.first()?.chars().next()?,
        parent: fields.get(1)?.parse().ok()?,
        session: fields.get(3)?.parse().ok()?,
        started: fields.get(19)?.parse().ok()?,
    })
}

/// Returns the possible directories for a line of `/proc/<pid>/cgroup`. `7:cpu,cpuacct:/a/b` may be
/// mounted under any of its controllers; `0::/a/b` is version 2.
fn cgroup_dirs(line: &str) -> Vec<PathBuf> {
    let mut parts = line.splitn(3, ':').skip(1);
    let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else {
        return Vec::new();
    };
    let path = path.trim_start_matches('/');
    let root = Path::new("/sys/fs/cgroup");
    if path.is_empty() {
        return Vec::new();
    }
    if controllers.is_empty() {
        return vec![root.join(path), root.join("unified").join(path)];
    }
    let mut names: Vec<&str> = controllers.split(',').collect();
    names.push(controllers);
    names
        .into_iter()
        .map(|name| root.join(name.trim_start_matches("name=")).join(path))
        .collect()
}

/// Returns the CPU time of the current threads of a process, from the scheduler's nanosecond
/// counters. The 10 ms ticks of [`Process::cpu_time`] are too coarse for small amounts.
pub fn thread_time(pid: impl std::fmt::Display) -> Result<Duration> {
    let mut nanos = 0;
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let text = fs::read_to_string(thread?.path().join("schedstat"))?;
        let first = text.split(' ').next().context("invalid schedstat")?;
        nanos += first.parse::<u64>()?;
    }
    Ok(Duration::from_nanos(nanos))
}

/// Returns a size in `/proc/PID/status`, such as `VmRSS`.
pub(crate) fn status_mib(pid: impl std::fmt::Display, field: &str) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = text.lines().find_map(|line| {
        line.strip_prefix(field)?
            .strip_prefix(':')?
            .strip_suffix("kB")
    });
    Ok(kib
        .with_context(|| format!("no {field}"))?
        .trim()
        .parse::<f64>()?
        / 1024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_found_by_its_working_directory_and_a_second_kill_fails() {
        let dir = tempfile::tempdir().unwrap();
        let mut child = std::process::Command::new("sleep")
            .arg("600")
            .current_dir(dir.path())
            .spawn()
            .unwrap();
        let found = of_node(dir.path());
        let [process] = found.as_slice() else {
            panic!("one process expected: {found:?}")
        };
        assert_eq!(process.role, Role::Frontend);
        process.kill().unwrap();
        child.wait().unwrap();
        assert!(!process.is_alive());
        assert!(
            process.kill().is_err(),
            "a second kill must not reach another process"
        );
    }

    #[test]
    fn roles_are_read_from_the_command_line() {
        let argv = |words: &[&str]| words.iter().map(|w| (*w).to_owned()).collect::<Vec<_>>();
        assert_eq!(
            role_of(&argv(&["/x/fleetd", "--data-dir", "d"])),
            Role::Agent
        );
        assert_eq!(
            role_of(&argv(&["/x/fleetd", "hold", "d"])),
            Role::Supervisor
        );
        assert_eq!(role_of(&argv(&["python3", "fleetd"])), Role::Frontend);
    }
}
