//! Safe wrappers for system calls that rustix does not offer.
#![allow(unsafe_code)]

pub(super) mod bpf;
pub mod container;

use std::{
    io,
    mem::{self, MaybeUninit},
    os::fd::{AsFd, AsRawFd as _, FromRawFd as _, OwnedFd},
    os::unix::process::ExitStatusExt as _,
    process::ExitStatus,
};

use rustix::process::{Pid, WaitOptions, waitpid};

/// Blocks `signals` and returns a descriptor that becomes readable when one is pending.
pub(super) fn signal_fd(signals: &[i32]) -> io::Result<OwnedFd> {
    let mut set = MaybeUninit::<libc::sigset_t>::uninit();
    // SAFETY: sigemptyset initialises the set before the other calls use it. The process has one
    // thread, so the thread's mask applies to the process. The descriptor is new and has no other
    // owner.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        for signal in signals {
            libc::sigaddset(set.as_mut_ptr(), *signal);
        }
        check(libc::sigprocmask(
            libc::SIG_BLOCK,
            set.as_ptr(),
            std::ptr::null_mut(),
        ))?;
        let fd = check(libc::signalfd(
            -1,
            set.as_ptr(),
            libc::SFD_NONBLOCK | libc::SFD_CLOEXEC,
        ))?;
        Ok(OwnedFd::from_raw_fd(fd))
    }
}

/// Returns a copy of a descriptor that this process has inherited. `pidfd_getfd` would need no
/// unsafe code, but Docker and systemd-nspawn deny it by default.
///
/// # Errors
/// If the descriptor is not open.
pub fn duplicate_inherited(number: libc::c_int) -> io::Result<OwnedFd> {
    // SAFETY: the call takes no pointer, and its result is a new descriptor.
    unsafe {
        Ok(OwnedFd::from_raw_fd(check(libc::fcntl(
            number,
            libc::F_DUPFD_CLOEXEC,
            3,
        ))?))
    }
}

/// Returns the pending signals of a descriptor from [`signal_fd`].
pub(super) fn pending_signals(fd: &OwnedFd) -> Vec<i32> {
    const SIZE: usize = size_of::<libc::signalfd_siginfo>();
    let mut signals = Vec::new();
    let mut buffer = [0_u8; SIZE];
    while let Ok(SIZE) = rustix::io::read(fd, &mut buffer) {
        // The signal number is the first field, a u32.
        let number = u32::from_ne_bytes([buffer[0], buffer[1], buffer[2], buffer[3]]);
        signals.extend(i32::try_from(number));
    }
    signals
}

/// Returns the wait status of a process that has exited and been reaped, even by another process.
/// Returns `None` before Linux 6.15.
pub(super) fn exit_status(pidfd: &impl AsFd) -> Option<ExitStatus> {
    let (fd, exit) = (pidfd.as_fd().as_raw_fd(), u64::from(libc::PIDFD_INFO_EXIT));
    // SAFETY: the struct has only integers.
    let mut info: libc::pidfd_info = unsafe { mem::zeroed() };
    info.mask = exit;
    // SAFETY: the request encodes the size of the struct, and the kernel writes no more than that.
    let result = unsafe { libc::ioctl(fd, libc::PIDFD_GET_INFO, &mut info) };
    (result == 0 && info.mask & exit != 0).then(|| ExitStatus::from_raw(info.exit_code))
}

/// Returns whether the kernel reports the exit status of a process that is not a child (Linux
/// 6.15).
///
/// Older kernels support `PIDFD_GET_INFO` for live processes only, so this tries it on an exited
/// child.
pub(super) fn keeps_exit_status() -> bool {
    run_empty_child(0).is_ok_and(|pidfd| exit_status(&pidfd).is_some())
}

/// Returns whether this process may create a user namespace.
pub(super) fn may_create_user_namespace() -> bool {
    run_empty_child(libc::CLONE_NEWUSER as u64).is_ok()
}

pub(super) struct Child {
    pub(super) pid: libc::pid_t,
    pub(super) pidfd: OwnedFd,
}

/// Creates a child that exits immediately, reaps it and returns its pidfd.
fn run_empty_child(flags: u64) -> io::Result<OwnedFd> {
    // SAFETY: the callers do not pass CLONE_VM; the child calls nothing but _exit.
    let child = unsafe { fork(flags, None)?.unwrap_or_else(|| libc::_exit(0)) };
    waitpid(Pid::from_raw(child.pid), WaitOptions::empty())?;
    Ok(child.pidfd)
}

/// Forks with the additional clone `flags`, and returns `None` in the child. With `cgroup`, the
/// child starts in that cgroup; only this case needs `clone3`.
///
/// # Safety
/// The process must have one thread, `flags` must not contain `CLONE_VM`, and the child may only
/// make system calls on prepared memory.
pub(super) unsafe fn fork(flags: u64, cgroup: Option<&OwnedFd>) -> io::Result<Option<Child>> {
    let mut pidfd: libc::c_int = -1;
    let flags = flags | libc::CLONE_PIDFD as u64;
    let exit_signal = libc::SIGCHLD as u64;
    let pid = if let Some(cgroup) = cgroup {
        let args = libc::clone_args {
            flags: flags | libc::CLONE_INTO_CGROUP,
            pidfd: &raw mut pidfd as u64,
            exit_signal,
            cgroup: cgroup.as_raw_fd() as u64,
            // SAFETY: the struct has only integers.
            ..unsafe { mem::zeroed() }
        };
        // SAFETY: guaranteed by the caller; the size is that of the struct.
        unsafe { libc::syscall(libc::SYS_clone3, &args, size_of_val(&args)) }
    } else {
        let null = std::ptr::null::<u8>();
        // SAFETY: guaranteed by the caller. The pidfd is stored through the third argument; x86-64,
        // arm64 and RISC-V differ only in the order of the last two.
        unsafe {
            libc::syscall(
                libc::SYS_clone,
                flags | exit_signal,
                null,
                &raw mut pidfd,
                null,
                null,
            )
        }
    };
    match check(pid as libc::pid_t)? {
        0 => Ok(None),
        // SAFETY: the kernel has just made this descriptor; the supervisor does not start on
        // kernels that ignore CLONE_PIDFD.
        pid => Ok(Some(Child {
            pid,
            pidfd: unsafe { OwnedFd::from_raw_fd(pidfd) },
        })),
    }
}

/// Returns the kernel's Landlock ABI version, or 0 if Landlock is unavailable.
pub(super) fn landlock_abi() -> u32 {
    const CREATE_RULESET_VERSION: u32 = 1;
    // SAFETY: with this flag the call takes no attributes and returns a number.
    let abi = unsafe {
        libc::syscall(
            libc::SYS_landlock_create_ruleset,
            std::ptr::null::<u8>(),
            0,
            CREATE_RULESET_VERSION,
        )
    };
    u32::try_from(abi).unwrap_or(0)
}

/// Returns whether the kernel supports seccomp filters that return an errno.
pub(super) fn has_seccomp() -> bool {
    let action = libc::SECCOMP_RET_ERRNO;
    // SAFETY: the call reads one u32.
    unsafe {
        libc::syscall(
            libc::SYS_seccomp,
            libc::SECCOMP_GET_ACTION_AVAIL,
            0,
            &action,
        ) == 0
    }
}

/// Clock ticks per second, the unit of `/proc/<pid>/stat`.
pub(super) fn ticks_per_second() -> u64 {
    // SAFETY: sysconf reads a constant.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_CLK_TCK) })
        .unwrap_or(100)
        .max(1)
}

pub(super) fn page_size() -> u64 {
    // SAFETY: sysconf reads a constant.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

fn check<T: From<i8> + PartialOrd>(result: T) -> io::Result<T> {
    if result < T::from(0) {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}
