//! The requests that wait for one overloaded upstream. [`fleet_admission`] makes the decisions.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use fleet_admission::Ticket;
use tokio::sync::oneshot;

use crate::lock;

type Queue = fleet_admission::Queue<oneshot::Sender<Option<Ticket>>>;

#[derive(Debug, Default)]
pub(crate) struct Gate {
    queue: Mutex<Queue>,
    /// A copy that can be read without the lock.
    waiting: AtomicUsize,
}

impl Gate {
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Makes a change, and then wakes the requests whose wait is over.
    pub(crate) fn update<T>(&self, now_ms: u64, change: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queue = lock(&self.queue);
        let result = change(&mut queue);
        while let Some((request, ticket)) = queue.pop(now_ms) {
            let _ = request.send(ticket);
        }
        self.waiting.store(queue.waiting(), Ordering::Relaxed);
        result
    }

    /// Takes over the limit of an overloaded upstream.
    pub(super) fn inherit(&self, other: &Self) {
        let window = lock(&other.queue).window.clone();
        lock(&self.queue).window.inherit(&window);
    }
}
