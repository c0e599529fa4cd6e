//! Identifies a process. Pids are reused, but the combination of pid, start time and boot id is
//! unique.

use std::{fs, io, os::fd::OwnedFd};

use procfs_core::{FromRead as _, process::Stat};
use rustix::process::{Pid, PidfdFlags, Signal};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) pid: u32,
    /// Field 22 of `/proc/<pid>/stat`, clock ticks since boot.
    pub(super) start_ticks: u64,
    pub(super) boot_id: String,
}

impl Identity {
    /// Reads the identity of a process that the caller knows to exist.
    pub(super) fn read(pid: u32, boot_id: &str) -> io::Result<Self> {
        Ok(Self {
            pid,
            start_ticks: stat(pid)?.starttime,
            boot_id: boot_id.to_owned(),
        })
    }

    /// Returns a pidfd for this process, or `None` if it has exited. The pidfd is opened before the
    /// comparison, so that a reused pid cannot match.
    pub(super) fn open(&self, boot_id: &str) -> Option<OwnedFd> {
        if self.boot_id != boot_id {
            return None;
        }
        let pidfd = pidfd_open(self.pid).ok()?;
        let stat = stat(self.pid).ok()?;
        (stat.starttime == self.start_ticks && !is_dead(&stat)).then_some(pidfd)
    }
}

/// Opens the process that currently has this pid.
pub(super) fn pidfd_open(pid: u32) -> io::Result<OwnedFd> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| io::Error::from(rustix::io::Errno::INVAL))?;
    Ok(rustix::process::pidfd_open(pid, PidfdFlags::empty())?)
}

/// Signals the process that currently has this pid. Errors are ignored, because it may have exited.
pub(super) fn send_signal(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        let _ = rustix::process::kill_process(pid, signal);
    }
}

/// Returns the id that the kernel chose at the current boot.
pub fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?
        .trim()
        .to_owned())
}

/// Returns whether the process has exited: it is a zombie or is being reaped.
pub(super) fn is_dead(stat: &Stat) -> bool {
    matches!(stat.state, 'Z' | 'X')
}

pub(super) fn stat(pid: u32) -> io::Result<Stat> {
    let text = fs::read(format!("/proc/{pid}/stat"))?;
    Stat::from_read(&text[..]).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_name_full_of_parentheses_does_not_shift_the_fields() {
        let text = "7 (a) R 1) S 42 7 7 0 -1 4194560 1 0 0 0 11 22 0 0 20 0 1 0 9876 1000 44 \
                    18446744073709551615 1 1 0 0 0 0 0 0 0 0 0 0 17 0 0 0 0 0 0 0 0 0 0 0 0 0 0\n";
        let stat = Stat::from_read(text.as_bytes()).unwrap();
        assert_eq!((stat.state, stat.ppid), ('S', 42));
        assert_eq!((stat.utime, stat.stime), (11, 22));
        assert_eq!((stat.starttime, stat.rss), (9876, 44));
        assert!(Stat::from_read(&b"7 (a) S 1"[..]).is_err());
    }

    #[test]
    fn a_name_that_is_not_utf_8_can_be_read() {
        // The name of a thread is also in its `stat`, and need not be UTF-8.
        let named = std::thread::spawn(|| {
            let before = stat(rustix::thread::gettid().as_raw_pid().cast_unsigned()).unwrap();
            rustix::thread::set_name(c"a) Z 1) \xff").unwrap();
            (before.starttime, stat(before.pid.cast_unsigned()).unwrap())
        });
        let (start_ticks, stat) = named.join().unwrap();
        assert_eq!(stat.comm, "a) Z 1) \u{fffd}");
        assert!(!is_dead(&stat));
        assert_eq!(
            stat.ppid.cast_unsigned(),
            std::os::unix::process::parent_id()
        );
        assert_eq!(stat.starttime, start_ticks);
        assert!(stat.rss > 0);
    }

    #[test]
    fn an_identity_matches_only_the_same_process_and_boot() {
        let boot = boot_id().unwrap();
        let me = Identity::read(std::process::id(), &boot).unwrap();
        assert!(me.open(&boot).is_some());
        let reused = Identity {
            start_ticks: me.start_ticks + 1,
            ..me.clone()
        };
        assert!(reused.open(&boot).is_none());
        assert!(me.open("another boot").is_none());
    }
}
