//! System calls for the keeper. They are here so that all unsafe code is in one crate.

use std::{
    fs::{self, File},
    io,
    os::fd::{AsRawFd as _, OwnedFd},
};

use rustix::process::{DumpableBehavior, Pid, WaitOptions, set_dumpable_behavior, waitpid};

use super::check;

/// Moves this process to a new mount namespace.
pub fn unshare_mounts() -> io::Result<()> {
    // SAFETY: this flag changes neither memory nor the descriptor table.
    check(unsafe { libc::unshare(libc::CLONE_NEWNS) }).map(drop)
}

/// Creates a user namespace whose ids `0..count` are the host's ids `first..first + count`.
pub fn user_namespace(first: u32, count: u32) -> io::Result<File> {
    // The id maps can only be written for a process, so clone a child. It waits until the pipe is
    // closed.
    let (reader, writer) = io::pipe()?;
    let flags = libc::c_long::from(libc::CLONE_NEWUSER | libc::SIGCHLD);
    // SAFETY: with a null stack, clone works like fork.
    let pid = check(unsafe {
        libc::syscall(libc::SYS_clone, flags, 0_usize, 0_usize, 0_usize, 0_usize)
    })?;
    let Some(child) = Pid::from_raw(pid as i32) else {
        drop(writer);
        let _ = rustix::io::read(&reader, &mut [0]);
        // SAFETY: ends the child, which has only made system calls, without running destructors.
        unsafe { libc::_exit(0) }
    };
    let namespace = ["uid_map", "gid_map"]
        .iter()
        .try_for_each(|map| fs::write(format!("/proc/{pid}/{map}"), format!("0 {first} {count}")))
        .and_then(|()| File::open(format!("/proc/{pid}/ns/user")));
    drop(writer);
    waitpid(Some(child), WaitOptions::empty())?;
    namespace
}

/// Makes a mount and those below it read-only. With `idmap`, also shifts the owners of its
/// files by that user namespace.
pub fn set_read_only(mount: &OwnedFd, idmap: Option<&File>) -> io::Result<()> {
    set_attributes(mount, libc::MOUNT_ATTR_RDONLY, idmap)
}

/// Like [`set_read_only`], but sets the given `MOUNT_ATTR_*` flags instead of the read-only flag.
pub fn set_attributes(mount: &OwnedFd, flags: u64, idmap: Option<&File>) -> io::Result<()> {
    let attributes = libc::mount_attr {
        attr_set: flags | idmap.map_or(0, |_| libc::MOUNT_ATTR_IDMAP),
        attr_clr: 0,
        propagation: 0,
        userns_fd: idmap.map_or(0, |namespace| namespace.as_raw_fd() as u64),
    };
    // SAFETY: the kernel reads a static string and a struct of the given size.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | libc::AT_RECURSIVE,
            &raw const attributes,
            size_of_val(&attributes),
        )
    };
    check(result).map(drop)
}

/// Sends any signal, including the real-time signals, to a child that has not been reaped.
pub fn kill(child: Pid, signal: i32) {
    // SAFETY: takes two integers and affects another process.
    unsafe { libc::kill(child.as_raw_pid(), signal) };
}

/// Terminates this process with a fatal signal, without a core dump.
pub fn die_of(signal: i32) {
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    // SAFETY: the default action runs no code of this process. Zeroes are an empty signal set.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), std::ptr::null_mut());
        libc::raise(signal);
    }
}
