//! What the process is told from outside: by signals.

use std::io;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// What it shall do. None goes back to one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Order {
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
pub(super) fn signals() -> io::Result<(watch::Receiver<Order>, AbortOnDropHandle<()>)> {
    let mut retire = signal(SignalKind::user_defined1())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (orders, heard) = watch::channel(Order::default());
    let hearing = tokio::spawn(async move {
        loop {
            let order = tokio::select! {
                _ = retire.recv() => Order::Retire,
                _ = terminate.recv() => Order::Stop,
                _ = interrupt.recv() => Order::Stop,
            };
            orders.send_if_modified(|last| {
                let next = order > *last;
                *last = order.max(*last);
                next
            });
        }
    });
    Ok((heard, AbortOnDropHandle::new(hearing)))
}

/// Returns when this is ordered, or more. Who can give no orders any more wants the process to stop.
pub(super) async fn ordered(orders: &mut watch::Receiver<Order>, order: Order) {
    let _ = orders.wait_for(|last| *last >= order).await;
}
