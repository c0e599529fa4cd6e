//! `fleetd log-writer`: stores the output of apps, so that the supervisor does not wait for the
//! disk.
//!
//! It receives records on standard input, and exits when the supervisor has closed that socket and
//! all records are stored. It inherits a blocked SIGTERM, so it still stores the last lines when
//! the machine shuts down.

use std::{
    fs::File,
    io,
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use fleet_logs::{MAX_RECORD, Space, Store, Writer, micros};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    net::{RecvFlags, recv},
};

/// The subcommand; its argument is the node's `logs` directory.
pub const LOG_WRITER: &str = "log-writer";

/// A power loss can lose the logs of this period. More frequent syncs would compete with the syncs
/// of the Raft log.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);

pub fn run_log_writer(dir: &Path) -> io::Result<()> {
    // Set the name, because `top` would show "exe" for a process started as `/proc/self/exe`.
    let _ = rustix::thread::set_name(c"fleetd");
    // Wait for the lock, because the writer of a killed supervisor may not have finished yet.
    let lock = File::open(dir)?;
    lock.lock()?;
    let mut writer = Writer::new(Store::new(dir));
    let sync = |writer: &mut Writer| writer.sync(micros(SystemTime::now()), space(dir));
    let socket = io::stdin();
    let mut buffer = vec![0; MAX_RECORD];
    let mut sync_at: Option<Instant> = None;
    loop {
        match recv(&socket, &mut buffer[..], RecvFlags::DONTWAIT) {
            Ok((0, _)) => break,
            Ok((length, _)) => {
                writer.append(&buffer[..length], space(dir));
                sync_at.get_or_insert_with(|| Instant::now() + SYNC_INTERVAL);
            }
            Err(Errno::AGAIN) => {
                let timeout = sync_at.and_then(|at| Timespec::try_from(at - Instant::now()).ok());
                let mut fds = [PollFd::new(&socket, PollFlags::IN)];
                rustix::io::retry_on_intr(|| poll(&mut fds, timeout.as_ref()))?;
            }
            Err(error) => return Err(error.into()),
        }
        if sync_at.is_some_and(|at| at <= Instant::now()) {
            // `sync` returns false if a log still cannot be written. It is then tried again.
            sync_at = (!sync(&mut writer)).then(|| Instant::now() + SYNC_INTERVAL);
        }
    }
    sync(&mut writer);
    Ok(())
}

/// Classifies the free disk space. Logs stop growing when the free space falls to twice the minimum
/// that the node must keep, so that they do not prevent deploys.
fn space(dir: &Path) -> Space {
    match fleet_images::space::measure(dir) {
        Ok(disk) if disk.is_full() => Space::Full,
        Ok(disk) if disk.free_bytes < 2 * disk.reserve() => Space::Low,
        _ => Space::Enough,
    }
}
