//! From serving to gone, without cutting anybody off.
//!
//! An idle HTTP/1.1 connection cannot be closed safely: a request may be on its way, and its
//! client cannot know whether it was taken. So clients are first told with the next response,
//! and only what stays silent is closed after a while.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;

/// Where the process stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Serving,
    /// No new connections. HTTP/1.1 answers say `connection: close`, HTTP/2 gets GOAWAY.
    Draining,
    /// Whoever still says nothing is closed.
    ClosingIdle,
    /// Upgraded connections are ended. Requests under way have longer.
    ClosingTunnels,
    /// Those too have had their time.
    Aborting,
    /// Nothing is left but to say goodbye to control.
    Stopped,
}

/// Shared by everything that has to know.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    phase: watch::Sender<Phase>,
    /// The same for every request, without a lock that all processors share.
    closing: AtomicBool,
    /// Another process serves.
    replaced: AtomicBool,
}

/// The longest that silent connections are waited for.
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

/// Returns when the process is in `phase` or beyond.
pub(crate) async fn reached(receiver: &mut watch::Receiver<Phase>, phase: Phase) {
    // The sender lives as long as the process; without it there is nothing to wait for.
    let _ = receiver.wait_for(|now| *now >= phase).await;
}

/// The same for who cannot keep what is watched.
pub(crate) async fn reached_owned(mut receiver: watch::Receiver<Phase>, phase: Phase) {
    reached(&mut receiver, phase).await;
}

/// How long a drain of this length waits for silent clients before it closes them.
pub(crate) fn idle_grace_period(drain: Duration) -> Duration {
    (drain / 2).min(MAX_IDLE_GRACE)
}
