//! Translates signals into commands.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// What the process must do. It only ever advances to a later command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Command {
    #[default]
    Serve,
    /// SIGUSR1: another process has taken over, so requests in flight get a long time to
    /// finish.
    Retire,
    /// SIGTERM or SIGINT: no other process serves until this one has exited, so requests in
    /// flight get less time.
    Stop,
}

/// Watches for signals until the returned task handle is dropped.
pub fn watch_signals() -> io::Result<(watch::Receiver<Command>, AbortOnDropHandle<()>)> {
    let mut retire = signal(SignalKind::user_defined1())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (commands, receiver) = watch::channel(Command::default());
    let task = tokio::spawn(async move {
        loop {
            let command = tokio::select! {
                _ = retire.recv() => Command::Retire,
                _ = terminate.recv() => Command::Stop,
                _ = interrupt.recv() => Command::Stop,
            };
            commands.send_if_modified(|last| {
                let changed = command > *last;
                *last = command.max(*last);
                changed
            });
        }
    });
    Ok((receiver, AbortOnDropHandle::new(task)))
}

/// Waits for `command` or a later one. A dropped sender counts as [`Command::Stop`].
pub async fn wait_for_command(commands: &mut watch::Receiver<Command>, command: Command) {
    let _ = commands.wait_for(|last| *last >= command).await;
}

/// Shows whether the whole node stops. `fleetd stop` holds the lock, so one that is interrupted
/// leaves nothing to undo.
#[derive(Debug)]
pub struct StopLock(Option<File>);

impl StopLock {
    #[must_use]
    pub fn open(path: &Path) -> Self {
        Self(File::open(path).ok())
    }

    #[must_use]
    pub fn is_held(&self) -> bool {
        self.0.as_ref().is_some_and(|lock| {
            let attempt = lock.try_lock_shared();
            drop(lock.unlock());
            matches!(attempt, Err(TryLockError::WouldBlock))
        })
    }
}
