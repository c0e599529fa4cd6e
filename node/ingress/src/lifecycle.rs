//! The phases of a graceful shutdown.
//!
//! An idle HTTP/1.1 connection cannot be closed safely: a request may already be in transit, and
//! the client cannot know whether it was processed. So the next response announces the close, and
//! only connections that stay idle are closed after a grace period.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Serving,
    /// No new connections are accepted. HTTP/1.1 responses have `Connection: close`, and HTTP/2
    /// connections get GOAWAY.
    Draining,
    /// Connections that are still idle are closed.
    ClosingIdle,
    /// Upgraded connections are closed. Requests in flight get more time.
    ClosingTunnels,
    /// All remaining connections are aborted.
    Aborting,
    /// All connections have ended. The process only has to tell the leader that it has stopped.
    Stopped,
}

/// The current phase, shared by all tasks.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    phase: watch::Sender<Phase>,
    /// Whether the phase is past `Serving`. Each request reads it without taking a shared lock.
    closing: AtomicBool,
    /// Another process has taken over the listeners.
    replaced: AtomicBool,
}

/// The longest wait before idle connections are closed.
const MAX_IDLE_GRACE: Duration = Duration::from_secs(5);

impl Lifecycle {
    pub(crate) fn new() -> Self {
        Self {
            phase: watch::Sender::new(Phase::Serving),
            closing: AtomicBool::new(false),
            replaced: AtomicBool::new(false),
        }
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Relaxed)
    }

    pub(crate) fn set_replaced(&self) {
        self.replaced.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    pub(crate) fn enter(&self, phase: Phase) {
        self.closing
            .store(phase > Phase::Serving, Ordering::Relaxed);
        self.phase.send_replace(phase);
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }
}

/// Waits until the process is in `phase` or a later one.
pub(crate) async fn reached(receiver: &mut watch::Receiver<Phase>, phase: Phase) {
    // The sender lives as long as the process, so an error also means that the wait is over.
    let _ = receiver.wait_for(|now| *now >= phase).await;
}

/// Like [`reached`], but owns the receiver.
pub(crate) async fn reached_owned(mut receiver: watch::Receiver<Phase>, phase: Phase) {
    reached(&mut receiver, phase).await;
}

/// Returns how long a drain of this length waits before it closes idle connections.
pub(crate) fn idle_grace_period(drain: Duration) -> Duration {
    (drain / 2).min(MAX_IDLE_GRACE)
}
