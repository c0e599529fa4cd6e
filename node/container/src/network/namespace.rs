//! Threads in the network namespace of a container.

use std::fs::File;
use std::os::fd::AsFd;
use std::{io, panic, thread};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Runs `work` on a temporary thread in the network namespace of `pid`. The sockets, threads and
/// processes that it creates stay in that namespace.
pub(crate) fn run_in<T: Send>(pid: u32, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    run_at(&File::open(format!("/proc/{pid}/ns/net"))?, work)
}

/// Like [`run_in`], for an open namespace.
pub(crate) fn run_at<T: Send>(
    namespace: &(impl AsFd + Sync),
    work: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            Ok(work())
        })?;
        thread.join().unwrap_or_else(|e| panic::resume_unwind(e))
    })
}
