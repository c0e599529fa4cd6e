//! What the process is told from outside: by signals.

use std::io;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// What it shall do. None goes back to one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Command {
    #[default]
    Serve,
    /// Another process has taken its place: what is under way has all the time it needs. SIGUSR1.
    Retire,
    /// Nobody serves until this process has ended. SIGTERM or SIGINT.
    Stop,
}

/// Hears signals from now on, for as long as the second part is kept.
///
/// # Errors
/// When the system does not let them be watched.
pub(crate) fn watch_signals() -> io::Result<(watch::Receiver<Command>, AbortOnDropHandle<()>)> {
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

/// Returns when this is ordered, or more. Who can give no orders any more wants the process to stop.
pub(crate) async fn commanded(commands: &mut watch::Receiver<Command>, command: Command) {
    let _ = commands.wait_for(|last| *last >= command).await;
}
