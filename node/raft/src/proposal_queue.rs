//! Groups concurrent proposals into batches.
//!
//! A whole batch costs each node only one message, one fsync and one update of the state that
//! readers see. These are most of the cost of a commit. A proposal that finds no batch in progress
//! is sent at once.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::options::MAX_PROPOSAL_BYTES;

const MAX_BATCH: usize = 256;

/// A proposal that was committed and applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    pub index: u64,
    /// The response of the leader's state machine.
    pub answer: Bytes,
}

/// The result of one attempt to propose.
#[derive(Clone)]
pub(super) enum Attempt {
    Applied(Applied),
    /// Certainly not in any log, so it is safe to retry.
    NotAppended(String),
    /// Possibly in a log, so it must not be retried.
    Unknown(String),
}

/// The proposals that wait for a batch. `None` while no task is sending batches.
#[derive(Default)]
pub(crate) struct Queue(Mutex<Option<VecDeque<PendingProposal>>>);

pub(super) struct PendingProposal {
    pub(super) payload: Bytes,
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Attempt>,
}

impl Queue {
    /// Queues a proposal. Returns true if the caller must start the task that sends batches.
    pub(super) fn push(&self, pending: PendingProposal) -> bool {
        let mut queue = self.lock();
        let idle = queue.is_none();
        queue.get_or_insert_default().push_back(pending);
        idle
    }

    /// Takes the next batch. If it returns `None`, the sending task must end.
    pub(super) fn next_batch(&self) -> Option<Vec<PendingProposal>> {
        let mut queue = self.lock();
        queue.take_if(|waiting| waiting.is_empty());
        let waiting = queue.as_mut()?;
        let mut bytes = 0;
        let fitting = waiting.iter().take(MAX_BATCH).take_while(|pending| {
            bytes += pending.payload.len();
            bytes <= MAX_PROPOSAL_BYTES
        });
        let count = fitting.count();
        Some(waiting.drain(..count).collect())
    }

    fn lock(&self) -> MutexGuard<'_, Option<VecDeque<PendingProposal>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(queue: &Queue, size: usize) -> bool {
        queue.push(PendingProposal {
            payload: vec![0; size].into(),
            deadline: Instant::now(),
            reply: oneshot::channel().0,
        })
    }

    #[test]
    fn batches_are_limited_and_one_task_sends_them() {
        let queue = Queue::default();
        assert!(push(&queue, MAX_PROPOSAL_BYTES));
        for _ in 0..=MAX_BATCH {
            assert!(!push(&queue, 1));
        }
        let batches = std::iter::from_fn(|| queue.next_batch());
        let sizes: Vec<_> = batches.map(|batch| batch.len()).collect();
        assert_eq!(sizes, [1, MAX_BATCH, 1]);
        assert!(push(&queue, 1));
    }
}
