//! The code between clone and exec. It only makes system calls on prepared memory: no allocation,
//! no formatting and no library that might hold a lock. The exception is [`Child::function`], which
//! runs after a fork through libc.
#![allow(unsafe_code)]

use std::{
    ffi::{CString, c_char, c_int, c_long},
    os::fd::{AsRawFd as _, OwnedFd},
    panic::{AssertUnwindSafe, catch_unwind},
    ptr,
};

use seccompiler::BpfProgram;

use super::{super::spec::User, ExecError, SPARE_FDS_FROM};

/// What the child was doing when it failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub(in super::super) enum Step {
    Cgroup = 1,
    Session,
    Descriptors,
    Limits,
    User,
    Directory,
    Sandbox,
    Exec,
}

impl Step {
    const ALL: [Self; 8] = [
        Self::Cgroup,
        Self::Session,
        Self::Descriptors,
        Self::Limits,
        Self::User,
        Self::Directory,
        Self::Sandbox,
        Self::Exec,
    ];
}

/// Encodes a failure as eight bytes for [`Child::error_pipe`].
pub(super) struct ExecErrorCodec;

impl ExecErrorCodec {
    pub(super) const SIZE: usize = 8;

    fn encode(step: Step, errno: c_int) -> [u8; Self::SIZE] {
        let ([a, b, c, d], [e, f, g, h]) = ((step as i32).to_ne_bytes(), errno.to_ne_bytes());
        [a, b, c, d, e, f, g, h]
    }

    pub(super) fn decode([a, b, c, d, e, f, g, h]: [u8; Self::SIZE]) -> ExecError {
        let number = i32::from_ne_bytes([a, b, c, d]);
        let step = Step::ALL
            .into_iter()
            .find(|step| *step as i32 == number)
            .unwrap_or(Step::Exec);
        ExecError {
            step,
            errno: i32::from_ne_bytes([e, f, g, h]),
        }
    }
}

/// A null-terminated array of pointers to strings that live as long as `'a`.
pub(super) struct Pointers<'a> {
    pointers: Vec<*const c_char>,
    strings: std::marker::PhantomData<&'a [CString]>,
}

impl<'a> Pointers<'a> {
    pub(super) fn new(strings: &'a [CString]) -> Self {
        let pointers = strings
            .iter()
            .map(|text| text.as_ptr())
            .chain([ptr::null()])
            .collect();
        Self {
            pointers,
            strings: std::marker::PhantomData,
        }
    }
}

type Action<C> = unsafe fn(&C) -> Result<(), c_int>;

pub(super) struct Child<'a> {
    /// The paths at which to look for the program, in order.
    pub(super) programs: Vec<CString>,
    pub(super) argv: Pointers<'a>,
    pub(super) env: Pointers<'a>,
    pub(super) cwd: CString,
    /// These become descriptors 0, 1, 2, …. Their current numbers are all higher than those.
    pub(super) descriptors: &'a [OwnedFd],
    /// The `cgroup.procs` files of the cgroups that the child must join after the clone.
    pub(super) cgroup_procs: Vec<OwnedFd>,
    /// The child writes an [`ExecError`] to this pipe if a step fails.
    pub(super) error_pipe: &'a OwnedFd,
    /// Pairs of an `RLIMIT_*` constant and its value.
    pub(super) limits: Vec<(u32, u64)>,
    /// `None` keeps that of the parent.
    pub(super) oom_score: Option<String>,
    pub(super) user: Option<User>,
    pub(super) no_new_privs: bool,
    /// The Landlock ruleset to enforce.
    pub(super) ruleset: Option<&'a OwnedFd>,
    /// The seccomp filters to install.
    pub(super) filters: &'a [BpfProgram],
    /// Descriptor 0 is a terminal.
    pub(super) terminal: bool,
    /// Called in place of the program; returns the exit code.
    pub(super) function: Option<&'a dyn Fn() -> u8>,
}

impl Child<'_> {
    /// Executes the program, or reports the failure and exits.
    ///
    /// # Safety
    /// Must be called only in a child that was just cloned from a single-threaded process.
    pub(super) unsafe fn run(&self) -> ! {
        // SAFETY: guaranteed by the caller.
        let (step, errno) = unsafe { self.become_program() };
        let failure = ExecErrorCodec::encode(step, errno);
        // SAFETY: writes eight bytes from the stack to an open descriptor; _exit never returns.
        unsafe {
            libc::write(
                self.error_pipe.as_raw_fd(),
                failure.as_ptr().cast(),
                failure.len(),
            );
            libc::_exit(127)
        }
    }

    /// Returns only on failure.
    unsafe fn become_program(&self) -> (Step, c_int) {
        // SAFETY: as for `run`; each step makes system calls on prepared memory.
        unsafe {
            let steps: [(Step, Action<Self>); 7] = [
                (Step::Cgroup, Self::join_cgroups),
                (Step::Session, Self::reset_inherited_state),
                (Step::Descriptors, Self::place_descriptors),
                (Step::Limits, Self::set_limits),
                (Step::User, Self::become_user),
                (Step::Directory, Self::enter_directory),
                (Step::Sandbox, Self::apply_sandbox),
            ];
            for (step, run) in steps {
                if let Err(errno) = run(self) {
                    return (step, errno);
                }
            }
            match self.function {
                Some(function) => call(function),
                None => (Step::Exec, self.exec()),
            }
        }
    }

    unsafe fn join_cgroups(&self) -> Result<(), c_int> {
        for procs in &self.cgroup_procs {
            // SAFETY: writes one byte of static memory.
            check(unsafe { libc::write(procs.as_raw_fd(), c"0".as_ptr().cast(), 1) } as c_long)?;
        }
        Ok(())
    }

    /// Calls `setsid`, and resets signals, the umask and the OOM score.
    unsafe fn reset_inherited_state(&self) -> Result<(), c_int> {
        // SAFETY: plain system calls on memory of the stack; the set is initialised by
        // sigemptyset, and four words are the size of a kernel sigaction.
        unsafe {
            check(libc::setsid().into())?;
            let mut none: libc::sigset_t = std::mem::zeroed();
            libc::sigemptyset(&mut none);
            check(libc::sigprocmask(libc::SIG_SETMASK, &none, ptr::null_mut()).into())?;
            // Ignored signals stay ignored across exec: Rust ignores SIGPIPE, and the program that
            // started `fleetd` may have ignored others. A zeroed kernel sigaction is the default
            // action. The raw call is needed because libc reserves two signals. It fails for
            // SIGKILL and SIGSTOP, which is harmless.
            let default = [0_u64; 4];
            for signal in 1..=64 {
                libc::syscall(
                    libc::SYS_rt_sigaction,
                    signal,
                    &default,
                    ptr::null::<u8>(),
                    8,
                );
            }
            libc::umask(0o022);
            let oom = libc::open(
                c"/proc/self/oom_score_adj".as_ptr(),
                libc::O_WRONLY | libc::O_CLOEXEC,
            );
            if let Some(score) = self.oom_score.as_ref().filter(|_| oom >= 0) {
                libc::write(oom, score.as_ptr().cast(), score.len());
            }
        }
        Ok(())
    }

    unsafe fn place_descriptors(&self) -> Result<(), c_int> {
        let mut target: c_int = 0;
        for fd in self.descriptors {
            // SAFETY: the source has a higher number than every target.
            check(unsafe { libc::dup3(fd.as_raw_fd(), target, 0) }.into())?;
            target += 1;
        }
        if self.terminal {
            // SAFETY: this request takes an integer.
            check(unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) }.into())?;
        }
        // Close on exec any descriptors that the parent itself has inherited. This fails before
        // Linux 5.11, but those that the parent opened are closed on exec anyway.
        // SAFETY: only marks descriptors.
        unsafe {
            libc::syscall(
                libc::SYS_close_range,
                target,
                c_int::MAX,
                libc::CLOSE_RANGE_CLOEXEC,
            )
        };
        Ok(())
    }

    unsafe fn set_limits(&self) -> Result<(), c_int> {
        for (which, limit) in &self.limits {
            let limit = libc::rlimit {
                rlim_cur: *limit,
                rlim_max: *limit,
            };
            // SAFETY: reads one struct of the stack.
            let set =
                unsafe { libc::syscall(libc::SYS_prlimit64, 0, *which, &limit, ptr::null::<u8>()) };
            check(set)?;
        }
        Ok(())
    }

    unsafe fn become_user(&self) -> Result<(), c_int> {
        let Some(User { uid, gid }) = self.user else {
            return Ok(());
        };
        // SAFETY: plain system calls. They are raw because libc's wrappers take a lock and signal
        // other threads.
        unsafe {
            if libc::geteuid() == 0 {
                // Fails after the last capability; 63 is the highest possible one.
                for capability in 0..=63 {
                    if libc::prctl(libc::PR_CAPBSET_DROP, capability, 0, 0, 0) != 0 {
                        break;
                    }
                }
                check(libc::syscall(
                    libc::SYS_setgroups,
                    0,
                    ptr::null::<libc::gid_t>(),
                ))?;
            }
            check(libc::syscall(libc::SYS_setresgid, gid, gid, gid))?;
            check(libc::syscall(libc::SYS_setresuid, uid, uid, uid))?;
        }
        Ok(())
    }

    unsafe fn enter_directory(&self) -> Result<(), c_int> {
        // SAFETY: reads a prepared string.
        check(unsafe { libc::chdir(self.cwd.as_ptr()) }.into())
    }

    unsafe fn apply_sandbox(&self) -> Result<(), c_int> {
        // SAFETY: system calls on a prepared descriptor and prepared filters. seccompiler's
        // sock_filter has the kernel's layout, as sock_fprog requires.
        unsafe {
            if self.no_new_privs {
                check(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0).into())?;
            }
            if let Some(ruleset) = self.ruleset {
                check(libc::syscall(
                    libc::SYS_landlock_restrict_self,
                    ruleset.as_raw_fd(),
                    0,
                ))?;
            }
            for filter in self.filters {
                let program = libc::sock_fprog {
                    len: filter.len() as libc::c_ushort,
                    filter: filter.as_ptr().cast_mut().cast(),
                };
                check(libc::syscall(
                    libc::SYS_seccomp,
                    libc::SECCOMP_SET_MODE_FILTER,
                    0,
                    &program,
                ))?;
            }
        }
        Ok(())
    }

    /// Tries each candidate path and returns the most specific errno: EACCES takes precedence over
    /// ENOENT.
    unsafe fn exec(&self) -> c_int {
        let mut result = libc::ENOENT;
        for program in &self.programs {
            // SAFETY: the arguments are prepared null-terminated arrays of strings.
            unsafe {
                libc::execve(
                    program.as_ptr(),
                    self.argv.pointers.as_ptr(),
                    self.env.pointers.as_ptr(),
                );
            }
            match errno() {
                libc::ENOENT | libc::ENOTDIR => {}
                libc::EACCES => result = libc::EACCES,
                errno => return errno,
            }
        }
        result
    }
}

/// Closes descriptors as an exec would, and exits with the result of `function`.
unsafe fn call(function: &dyn Fn() -> u8) -> ! {
    // SAFETY: the owners of the descriptors are never used or dropped again, also after a panic.
    unsafe {
        // Only `fleetd session`, which runs one command for a client, passes a function. Its few
        // descriptors are numbered from 3 and from `SPARE_FDS_FROM`, so this range covers them.
        // `close_range` would need Linux 5.9.
        for fd in 3..4 * SPARE_FDS_FROM {
            libc::close(fd);
        }
        libc::_exit(
            catch_unwind(AssertUnwindSafe(function))
                .unwrap_or(125)
                .into(),
        )
    }
}

fn check(result: c_long) -> Result<(), c_int> {
    if result < 0 { Err(errno()) } else { Ok(()) }
}

fn errno() -> c_int {
    // SAFETY: the address of a thread-local integer of libc.
    unsafe { *libc::__errno_location() }
}
