//! Starts a process: everything is made ready first, then the child only makes system calls.
#![allow(unsafe_code)]

mod child;
pub mod session;

use std::{
    collections::BTreeMap,
    ffi::CString,
    io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
};

use rustix::process::{Pid, PidfdFlags, pidfd_open};

pub(super) use self::child::Step;
use self::child::{Child, Failure};
use super::{cgroup::Cgroup, sandbox::Built, spec::ProcessSpec, sys};

/// Where programs without a slash are looked up when the environment has no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Descriptors above all that a child is given, so that putting those in place overwrites none.
const ABOVE: i32 = 64;

/// Most listeners of one process.
pub(super) const MOST_LISTENERS: usize = 32;

/// What a child gets besides its spec.
pub(super) struct Gifts<'a> {
    /// Descriptor 0, by default `/dev/null`. A terminal becomes the controlling terminal.
    pub(super) input: Option<BorrowedFd<'a>>,
    /// Descriptor 1 and 2.
    pub(super) output: [BorrowedFd<'a>; 2],
    /// Descriptors 3 and up, in the order of the spec.
    pub(super) listeners: Vec<BorrowedFd<'a>>,
    /// After the listeners.
    pub(super) notify: Option<BorrowedFd<'a>>,
    pub(super) sandbox: Built,
    pub(super) cgroup: Option<&'a Cgroup>,
    /// The environment with everything added that tells the child about its gifts.
    pub(super) env: BTreeMap<String, String>,
    /// RLIMIT_DATA and RLIMIT_NPROC where no cgroup limits these.
    pub(super) limit_data: Option<u64>,
    pub(super) limit_processes: Option<u64>,
    /// Called in place of the program; returns the exit code.
    pub(super) function: Option<&'a dyn Fn() -> u8>,
}

/// A child that is about to be executed.
pub(super) struct Spawned {
    pub(super) pid: u32,
    pub(super) pidfd: OwnedFd,
    /// Ends without a byte when the exec succeeded, else holds one [`Failed`].
    pub(super) outcome: OwnedFd,
}

/// Why an exec failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failed {
    pub(super) step: Step,
    pub(super) errno: i32,
}

impl Failed {
    /// The message for the author of the command.
    pub(super) fn describe(&self, spec: &ProcessSpec) -> String {
        let error = rustix::io::Errno::from_raw_os_error(self.errno);
        let program = &spec.argv[0];
        let cwd = spec.cwd.display();
        let user = spec
            .user
            .map_or_else(String::new, |user| format!(" for uid {}", user.uid));
        match (self.step, self.errno) {
            (Step::Exec, libc::ENOENT) if program.contains('/') => {
                format!("command {program:?} not found, or its interpreter is missing")
            }
            (Step::Exec, libc::ENOENT) => format!("command {program:?} not found in PATH"),
            (Step::Exec, libc::EACCES) => format!("command {program:?} may not be executed{user}"),
            (Step::Exec, libc::ENOEXEC) => format!(
                "command {program:?} is neither a program for this machine nor a script that names its interpreter"
            ),
            (Step::Exec, libc::E2BIG) => format!(
                "arguments and variables of {program:?} are too long: Linux allows 128 KiB each, and a quarter of the stack limit in total"
            ),
            (Step::Exec, _) => format!("command {program:?} cannot be executed: {error}"),
            (Step::Directory, libc::EACCES) => {
                format!("working directory {cwd} may not be entered{user}")
            }
            (Step::Directory, _) => format!("working directory {cwd} cannot be entered: {error}"),
            (step, _) => {
                format!("{program:?} was not executed: {step:?} failed: {error}").to_lowercase()
            }
        }
    }
}

/// Clones; returns as soon as the child exists.
pub(super) fn spawn(spec: &ProcessSpec, gifts: &Gifts<'_>) -> io::Result<Spawned> {
    let (outcome, report) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;
    rustix::io::ioctl_fionbio(&outcome, true)?;
    let null = rustix::fs::open(
        "/dev/null",
        rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::CLOEXEC,
        rustix::fs::Mode::empty(),
    )?;

    let mut places = vec![lift(&gifts.input.unwrap_or(null.as_fd()))?];
    for fd in gifts
        .output
        .iter()
        .chain(&gifts.listeners)
        .chain(&gifts.notify)
    {
        places.push(lift(fd)?);
    }
    let report = lift(&report)?;
    let members = match gifts.cgroup {
        Some(cgroup) => cgroup
            .open_members()?
            .iter()
            .map(lift)
            .collect::<io::Result<_>>()?,
        None => Vec::new(),
    };
    let ruleset = gifts.sandbox.ruleset.as_ref().map(lift).transpose()?;

    let env: Vec<CString> = gifts
        .env
        .iter()
        .map(|(name, value)| c_string(format!("{name}={value}")))
        .collect::<io::Result<_>>()?;
    let argv: Vec<CString> = spec
        .argv
        .iter()
        .map(|arg| c_string(arg.clone()))
        .collect::<io::Result<_>>()?;
    let child = Child {
        programs: programs(&spec.argv[0], gifts.env.get("PATH").map(String::as_str))?,
        argv: child::Pointers::new(&argv),
        env: child::Pointers::new(&env),
        cwd: c_string(spec.cwd.as_os_str().as_bytes().to_vec())?,
        places: &places,
        members,
        report: &report,
        limits: limits(spec, gifts),
        user: spec.user,
        no_new_privs: gifts.sandbox.no_new_privs,
        ruleset: ruleset.as_ref(),
        filters: &gifts.sandbox.filters,
        terminal: gifts.input.is_some_and(rustix::termios::isatty),
        function: gifts.function,
    };
    let sys::Child { pid, pidfd } = clone(child, gifts.cgroup)?;
    Ok(Spawned {
        pid: pid.cast_unsigned(),
        pidfd,
        outcome,
    })
}

/// The outcome of an exec: `None` while it is open, then whether it failed.
pub(super) fn outcome(pipe: &OwnedFd) -> Option<Result<(), Failed>> {
    let mut bytes = [0; Failure::SIZE];
    match rustix::io::read(pipe, &mut bytes) {
        Ok(Failure::SIZE) => Some(Err(Failure::decode(bytes))),
        Ok(_) => Some(Ok(())),
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => None,
        // Cannot happen on a pipe of ours; a process that runs is then watched like any other.
        Err(_) => Some(Ok(())),
    }
}

fn clone(mut child: Child<'_>, cgroup: Option<&Cgroup>) -> io::Result<sys::Child> {
    if child.function.is_some() {
        child
            .members
            .extend(cgroup.map(Cgroup::open_unified_members).transpose()?);
        return fork_with_libc(&child);
    }
    if let Some(cgroup) = cgroup {
        // Preferred: joining by a write waits for an RCU grace period, 9 to 13 ms the first time.
        match fork(&child, Some(&cgroup.open_unified()?)) {
            Err(error) if lacks_clone3(&error) => {
                child.members.push(cgroup.open_unified_members()?)
            }
            result => return result,
        }
    }
    fork(&child, None)
}

/// Seccomp profiles return ENOSYS or EPERM. Kernels before 5.7 reject the cgroup argument or its flag.
fn lacks_clone3(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::ENOSYS | libc::EPERM | libc::E2BIG | libc::EINVAL)
    )
}

fn fork(child: &Child<'_>, cgroup: Option<&OwnedFd>) -> io::Result<sys::Child> {
    // SAFETY: the holder has one thread and CLONE_VM is not asked for, so the child has a copy of
    // everything `child` points to; it makes system calls on that memory and never returns.
    unsafe { Ok(sys::fork(0, cgroup)?.unwrap_or_else(|| child.run())) }
}

/// Unlike the bare system call, this leaves libc usable in the child, including threads.
fn fork_with_libc(child: &Child<'_>) -> io::Result<sys::Child> {
    // SAFETY: the process has one thread, so the child inherits no held lock. It never returns.
    let pid = unsafe {
        match libc::fork() {
            ..0 => return Err(io::Error::last_os_error()),
            pid => Pid::from_raw(pid).unwrap_or_else(|| child.run()),
        }
    };
    Ok(sys::Child {
        pid: pid.as_raw_pid(),
        pidfd: pidfd_open(pid, PidfdFlags::empty())?,
    })
}

/// A copy of a descriptor that putting others in place does not overwrite.
fn lift(fd: &impl AsFd) -> io::Result<OwnedFd> {
    Ok(rustix::io::fcntl_dupfd_cloexec(fd, ABOVE)?)
}

/// The paths to try, in order.
fn programs(program: &str, path: Option<&str>) -> io::Result<Vec<CString>> {
    if program.contains('/') {
        return Ok(vec![c_string(program)?]);
    }
    let dirs = path
        .unwrap_or(DEFAULT_PATH)
        .split(':')
        .filter(|dir| !dir.is_empty());
    dirs.map(|dir| c_string(format!("{dir}/{program}")))
        .collect()
}

fn limits(spec: &ProcessSpec, gifts: &Gifts<'_>) -> Vec<(u32, u64)> {
    // Above what the holder itself may have, even root of a container is refused.
    let most = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    let files = spec
        .limits
        .open_files
        .map(|files| u64::from(files).min(most.unwrap_or(u64::MAX)));
    let limits = [
        (libc::RLIMIT_NOFILE, files),
        (libc::RLIMIT_DATA, gifts.limit_data),
        (libc::RLIMIT_NPROC, gifts.limit_processes),
        // A core file of an app may be as large as its memory, and holds its secrets.
        (libc::RLIMIT_CORE, Some(0)),
    ];
    limits
        .into_iter()
        .filter_map(|(which, limit)| Some((which, limit?)))
        .collect()
}

fn c_string(text: impl Into<Vec<u8>>) -> io::Result<CString> {
    Ok(CString::new(text)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn programs_are_looked_up_in_the_path_of_the_process() {
        let found = |program, path| {
            let programs: Vec<String> = programs(program, path)
                .unwrap()
                .into_iter()
                .map(|p| p.into_string().unwrap())
                .collect();
            programs
        };
        assert_eq!(found("a", Some("/x::/y")), ["/x/a", "/y/a"]);
        assert_eq!(found("./a", Some("/x")), ["./a"]);
        assert_eq!(found("a", None).len(), 6);
    }
}
