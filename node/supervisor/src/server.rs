//! The event loop of the supervisor. Its single thread waits only for signals, requests of clients,
//! output of processes and deadlines.
//!
//! At startup the supervisor adopts the processes that a previous supervisor has left running.

mod connections;
mod dispatch;

use std::{
    fs::{self, File},
    io::{self, Write as _},
    mem::ManuallyDrop,
    os::{
        fd::OwnedFd,
        unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;
use rustix::{
    fs::FlockOperation,
    process::{Pid, set_child_subreaper},
};
use sha2::{Digest as _, Sha256};

use self::connections::Connections;
use super::{
    capabilities,
    cgroup::Hierarchy,
    clock::Now,
    framing, identity,
    poll::{Poll, Source},
    sys,
    table::Table,
};

/// Why the supervisor failed.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("{} cannot be created", path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error("{} cannot be locked", path.display())]
    Lock { path: PathBuf, source: io::Error },
    #[error("socket cannot be opened in {}", run_dir.display())]
    Socket { run_dir: PathBuf, source: io::Error },
    #[error(
        "fleetd needs pidfd_open: use Linux 5.3 or later, and a seccomp profile that allows it"
    )]
    NoPidfd(#[source] io::Error),
    #[error("supervisor cannot be set up")]
    SetUp(#[source] io::Error),
    #[error("waiting for events failed")]
    Wait(#[source] io::Error),
}

/// Makes the OOM killer avoid the supervisor (-1000 would exempt it). Children reset the value.
const OOM_SCORE: &str = "-900";

/// Runs the supervisor until it is shut down. Returns immediately, without an error, if another
/// supervisor already serves `data_dir`.
pub fn run(data_dir: &Path) -> Result<(), RunError> {
    identity::pidfd_open(std::process::id()).map_err(RunError::NoPidfd)?;
    fleet_local::descriptors::raise_limit();
    let run_dir = data_dir.join("run");
    // Frontends must traverse the data directory to reach their own directories, so it is not
    // private.
    make_dir(data_dir, 0o711)?;
    for dir in [
        run_dir.clone(),
        run_dir.join("fifos"),
        data_dir.join("logs"),
    ] {
        make_dir(&dir, 0o700)?;
    }
    // File names keep "holder", the name of the supervisor in version 0.1.0.
    let Some(lock) = lock(&run_dir.join("holder.lock"))? else {
        tracing::info!("another supervisor serves this data directory");
        return Ok(());
    };
    // The lock is held until the process exits, so a free lock means that no supervisor is running.
    let _lock = ManuallyDrop::new(lock);
    let data_dir = data_dir
        .canonicalize()
        .map_err(|source| RunError::Directory {
            path: data_dir.to_owned(),
            source,
        })?;
    let mut event_loop = EventLoop::set_up(&data_dir).map_err(RunError::SetUp)?;
    // Listen only after adoption, so that clients see all processes.
    let run_dir = data_dir.join("run");
    let failed = |source| RunError::Socket {
        run_dir: run_dir.clone(),
        source,
    };
    event_loop
        .connections
        .listen(&run_dir, &mut event_loop.table.poll)
        .map_err(failed)?;
    tracing::info!(pid = std::process::id(), "supervisor is ready");
    event_loop.serve().map_err(RunError::Wait)?;
    // A leftover socket would look like a crashed supervisor.
    let _ = fs::remove_file(run_dir.join(framing::SOCKET));
    Ok(())
}

struct EventLoop {
    /// The supervised processes.
    table: Table,
    connections: Connections,
    signals: OwnedFd,
}

impl EventLoop {
    fn set_up(data_dir: &Path) -> io::Result<Self> {
        // `setsid` fails only for a process group leader, and that failure is harmless.
        let _ = rustix::process::setsid();
        set_child_subreaper(Some(Pid::INIT))?;
        // Only root may lower the score.
        let _ = fs::write("/proc/self/oom_score_adj", OOM_SCORE);
        std::env::set_current_dir("/")?;
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
        let signals = sys::signal_fd(&[libc::SIGCHLD, libc::SIGTERM])?;
        let node = node_name(data_dir);
        let hierarchy = Hierarchy::find(&node);
        let capabilities = capabilities::probe(&hierarchy);
        if let Err(problem) = &hierarchy {
            tracing::warn!(%problem, "cgroups are not used");
        }
        let mut poll = Poll::new()?;
        poll.watch(&signals, Source::Signals)?;
        let mut table = Table::new(poll, data_dir, hierarchy.ok(), node, capabilities)?;
        table.adopt(Now::read())?;
        Ok(Self {
            table,
            connections: Connections::default(),
            signals,
        })
    }

    fn serve(&mut self) -> io::Result<()> {
        // Adoption may have queued output.
        self.table.tick(Now::read());
        loop {
            let ready = self.table.poll.wait(self.table.next_deadline())?;
            let now = Now::read();
            for (token, source) in ready {
                if self.table.poll.is_current(token) {
                    self.handle(source, now);
                }
            }
            self.table.tick(now);
            let done = self.table.is_shut_down();
            self.connections
                .send(std::mem::take(&mut self.table.outbox), &mut self.table.poll);
            // A client can freeze (pause) processes to copy their files. Resume them if that client
            // has disconnected.
            if (self.table.frozen_by()).is_some_and(|client| !self.connections.is_open(client)) {
                self.table.end_freeze();
            }
            if done {
                self.connections.flush();
                return Ok(());
            }
        }
    }

    fn handle(&mut self, source: Source, now: Now) {
        match source {
            Source::Signals => {
                for signal in sys::pending_signals(&self.signals) {
                    match signal {
                        libc::SIGCHLD => self.table.reap(now),
                        // SIGTERM from the service manager or a system shutdown.
                        _ => self.table.shut_down(None, None, now),
                    }
                }
            }
            Source::Accept => self.connections.accept(&mut self.table.poll),
            Source::Connection(connection) => {
                for message in self.connections.receive(connection, &mut self.table.poll) {
                    dispatch::dispatch(
                        &mut self.table,
                        &mut self.connections,
                        connection,
                        &message,
                        now,
                    );
                }
            }
            Source::Output(id, stream) => self.table.read_output(&id, stream, now),
            Source::Notify(id) => self.table.read_notify_fifo(&id, now),
            Source::Exec(id) => self.table.handle_exec_result(&id, now),
            Source::Exit(id) => self.table.handle_adopted_exit(&id, now),
            Source::Lease => self.table.check_lease(now),
            // The socket to the log writer has space again; `tick`, which follows, sends the queued
            // records.
            Source::LogWriter => {}
        }
    }
}

fn make_dir(path: &Path, mode: u32) -> Result<(), RunError> {
    let result = fs::DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(path);
    result.map_err(|source| RunError::Directory {
        path: path.to_owned(),
        source,
    })
}

/// Takes the lock that allows one supervisor per data directory. Returns `None` if another process
/// has it. The kernel releases the lock when the process exits.
fn lock(path: &Path) -> Result<Option<File>, RunError> {
    let failed = |source| RunError::Lock {
        path: path.to_owned(),
        source,
    };
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(path)
        .map_err(failed)?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {
            // The pid is for operators, and for `fleetd stop`, which waits for the process to exit.
            let _ = file
                .set_len(0)
                .and_then(|()| writeln!(&file, "{}", std::process::id()));
            Ok(Some(file))
        }
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
        Err(error) => Err(failed(error.into())),
    }
}

/// Returns the name of this node's cgroups. Several nodes can run on one machine. In containers
/// that share the cgroup tree, even their `data_dir` can be equal, so its inode is hashed too.
fn node_name(data_dir: &Path) -> String {
    let mut hash = Sha256::new_with_prefix(data_dir.as_os_str().as_encoded_bytes());
    if let Ok(directory) = fs::metadata(data_dir) {
        hash.update(directory.dev().to_le_bytes());
        hash.update(directory.ino().to_le_bytes());
    }
    format!("fleet-{}", HEXLOWER.encode(&hash.finalize()[..4]))
}
