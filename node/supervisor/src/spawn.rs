//! Starts a process. The parent prepares all data, so that the child's setup is only system calls.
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
use self::child::{Child, ExecErrorCodec};
use super::{cgroup::Cgroup, sandbox::PreparedSandbox, spec::ProcessSpec, sys};

/// The search path if the environment has no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Descriptors for the child are first duplicated to this number or higher, so that `dup3`
/// overwrites none of them.
const SPARE_FDS_FROM: i32 = 64;

pub(super) const MAX_LISTENERS: usize = 32;

/// The descriptors and settings of a child that are not in its [`ProcessSpec`].
pub(super) struct ChildSetup<'a> {
    /// Descriptor 0, by default `/dev/null`. A terminal becomes the controlling terminal.
    pub(super) input: Option<BorrowedFd<'a>>,
    /// Descriptor 1 and 2.
    pub(super) output: [BorrowedFd<'a>; 2],
    /// Listening sockets, which become descriptors 3 and up, in the order of the spec.
    pub(super) listeners: Vec<BorrowedFd<'a>>,
    /// The FIFO to which the process writes when it is ready. It gets the descriptor after the
    /// listeners.
    pub(super) notify: Option<BorrowedFd<'a>>,
    pub(super) sandbox: PreparedSandbox,
    pub(super) cgroup: Option<&'a Cgroup>,
    /// The complete environment, including `LISTEN_FDS` and `NOTIFY_FD`.
    pub(super) env: BTreeMap<String, String>,
    /// RLIMIT_DATA in bytes, the fallback for a missing cgroup memory controller.
    pub(super) limit_data: Option<u64>,
    /// RLIMIT_NPROC, the fallback for a missing cgroup pids controller.
    pub(super) limit_processes: Option<u64>,
    /// Called in place of the program; returns the exit code.
    pub(super) function: Option<&'a dyn Fn() -> u8>,
}

/// A child whose exec result is not known yet.
pub(super) struct SpawnedChild {
    pub(super) pid: u32,
    pub(super) pidfd: OwnedFd,
    /// A pipe that closes without data if the exec succeeds, and otherwise contains one
    /// [`ExecError`].
    pub(super) exec_result_pipe: OwnedFd,
}

/// Why the exec, or a step that prepares it, failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExecError {
    pub(super) step: Step,
    pub(super) errno: i32,
}

impl ExecError {
    /// Returns a message for the user.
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
                let cause = format!("{step:?} failed: {error}").to_lowercase();
                format!("{program:?} was not executed: {cause}")
            }
        }
    }
}

/// Clones the child and returns without waiting for its exec.
pub(super) fn spawn(spec: &ProcessSpec, setup: &ChildSetup<'_>) -> io::Result<SpawnedChild> {
    let (exec_result_pipe, error_pipe) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;
    rustix::io::ioctl_fionbio(&exec_result_pipe, true)?;
    let null = rustix::fs::open(
        "/dev/null",
        rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::CLOEXEC,
        rustix::fs::Mode::empty(),
    )?;

    let mut descriptors = vec![duplicate(&setup.input.unwrap_or(null.as_fd()))?];
    for fd in setup
        .output
        .iter()
        .chain(&setup.listeners)
        .chain(&setup.notify)
    {
        descriptors.push(duplicate(fd)?);
    }
    let error_pipe = duplicate(&error_pipe)?;
    let cgroup_procs = match setup.cgroup {
        Some(cgroup) => cgroup
            .open_v1_procs()?
            .iter()
            .map(duplicate)
            .collect::<io::Result<_>>()?,
        None => Vec::new(),
    };
    let ruleset = setup.sandbox.ruleset.as_ref().map(duplicate).transpose()?;

    let env: Vec<CString> = setup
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
        programs: programs(&spec.argv[0], setup.env.get("PATH").map(String::as_str))?,
        argv: child::Pointers::new(&argv),
        env: child::Pointers::new(&env),
        cwd: c_string(spec.cwd.as_os_str().as_bytes().to_vec())?,
        descriptors: &descriptors,
        cgroup_procs,
        error_pipe: &error_pipe,
        limits: limits(spec, setup),
        // Only the command of a session has an input, and its parent has the right score.
        oom_score: setup
            .input
            .is_none()
            .then(|| spec.limits.oom_score.to_string()),
        user: spec.user,
        no_new_privs: setup.sandbox.no_new_privs,
        ruleset: ruleset.as_ref(),
        filters: &setup.sandbox.filters,
        terminal: setup.input.is_some_and(rustix::termios::isatty),
        function: setup.function,
    };
    let sys::Child { pid, pidfd } = clone(child, setup.cgroup)?;
    Ok(SpawnedChild {
        pid: pid.cast_unsigned(),
        pidfd,
        exec_result_pipe,
    })
}

/// Returns the result of the exec, or `None` if it is not known yet.
pub(super) fn read_exec_result(pipe: &OwnedFd) -> Option<Result<(), ExecError>> {
    let mut bytes = [0; ExecErrorCodec::SIZE];
    match rustix::io::read(pipe, &mut bytes) {
        Ok(ExecErrorCodec::SIZE) => Some(Err(ExecErrorCodec::decode(bytes))),
        Ok(_) => Some(Ok(())),
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => None,
        // Not expected for a pipe. Treat the process as running and watch it as usual.
        Err(_) => Some(Ok(())),
    }
}

fn clone(mut child: Child<'_>, cgroup: Option<&Cgroup>) -> io::Result<sys::Child> {
    if child.function.is_some() {
        child
            .cgroup_procs
            .extend(cgroup.map(Cgroup::open_unified_procs).transpose()?);
        return fork_with_libc(&child);
    }
    if let Some(cgroup) = cgroup {
        // Prefer to clone directly into the cgroup. Joining it by a write waits for an RCU grace
        // period, 9 to 13 ms the first time.
        match fork(&child, Some(&cgroup.open_unified()?)) {
            Err(error) if lacks_clone3(&error) => {
                child.cgroup_procs.push(cgroup.open_unified_procs()?)
            }
            result => return result,
        }
    }
    fork(&child, None)
}

/// Returns whether `error` means that `clone3` is unusable. Seccomp profiles return ENOSYS or
/// EPERM. Kernels before 5.7 reject the cgroup argument or its flag.
fn lacks_clone3(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::ENOSYS | libc::EPERM | libc::E2BIG | libc::EINVAL)
    )
}

fn fork(child: &Child<'_>, cgroup: Option<&OwnedFd>) -> io::Result<sys::Child> {
    // SAFETY: the supervisor has one thread and CLONE_VM is not set, so the child has a copy of
    // everything `child` points to. It only makes system calls and never returns.
    unsafe { Ok(sys::fork(0, cgroup)?.unwrap_or_else(|| child.run())) }
}

/// Unlike [`fork`], which uses the bare system call, this leaves libc usable in the child,
/// including threads.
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

/// Duplicates a descriptor to [`SPARE_FDS_FROM`] or higher.
fn duplicate(fd: &impl AsFd) -> io::Result<OwnedFd> {
    Ok(rustix::io::fcntl_dupfd_cloexec(fd, SPARE_FDS_FROM)?)
}

/// Returns the paths to try, in order.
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

fn limits(spec: &ProcessSpec, setup: &ChildSetup<'_>) -> Vec<(u32, u64)> {
    // In a container, even root cannot exceed the supervisor's hard limit.
    let hard_limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    let files = spec
        .limits
        .open_files
        .map(|files| u64::from(files).min(hard_limit.unwrap_or(u64::MAX)));
    let limits = [
        (libc::RLIMIT_NOFILE, files),
        (libc::RLIMIT_DATA, setup.limit_data),
        (libc::RLIMIT_NPROC, setup.limit_processes),
        // A core file can be as large as the app's memory and contains its secrets.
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
