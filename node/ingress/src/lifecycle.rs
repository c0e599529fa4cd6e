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
pub(super) enum Phase {
    Serving,
    /// No new connections. HTTP/1.1 answers say `connection: close`, HTTP/2 gets GOAWAY.
    Closing,
    /// Whoever still says nothing is closed.
    Leaving,
    /// Upgraded connections are ended. Requests under way have longer.
    Ending,
    /// Those too have had their time.
    Cutting,
    /// Nothing is left but to say goodbye to control.
    Gone,
}

/// Shared by everything that has to know.
#[derive(Debug)]
pub(super) struct Lifecycle {
    phase: watch::Sender<Phase>,
    /// The same for every request, without a lock that all processors share.
    closing: AtomicBool,
    /// Another process serves.
    replaced: AtomicBool,
}

/// The longest that silent connections are waited for.
const SILENT: Duration = Duration::from_secs(5);

impl Lifecycle {
    pub(super) fn new() -> Self {
        Self {
            phase: watch::Sender::new(Phase::Serving),
            closing: AtomicBool::new(false),
            replaced: AtomicBool::new(false),
        }
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Relaxed)
    }

    pub(super) fn set_replaced(&self) {
        self.replaced.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    pub(super) fn enter(&self, phase: Phase) {
        self.closing
            .store(phase > Phase::Serving, Ordering::Relaxed);
        self.phase.send_replace(phase);
    }

    pub(super) fn watch(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }
}

/// Returns when the process is in `phase` or beyond.
pub(super) async fn reached(watched: &mut watch::Receiver<Phase>, phase: Phase) {
    // The sender lives as long as the process; without it there is nothing to wait for.
    let _ = watched.wait_for(|now| *now >= phase).await;
}

/// The same for who cannot keep what is watched.
pub(super) async fn entered(mut watched: watch::Receiver<Phase>, phase: Phase) {
    reached(&mut watched, phase).await;
}

/// How long a drain of this length waits for silent clients before it closes them.
pub(super) fn silent_time(drain: Duration) -> Duration {
    (drain / 2).min(SILENT)
}
