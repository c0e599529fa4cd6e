//! Groups concurrent proposals into batches.
//!
//! A batch shares one message, one fsync and one published state on every node, and these are most
//! of the cost of a commit. A proposal that finds no batch in progress is sent at once.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Attempt;
use crate::handle::Handle;
use crate::options::MAX_PROPOSAL_BYTES;

/// How long a batch waits for the previous one. Bounds the added latency on slow disks and links.
const MAX_WAIT: Duration = Duration::from_millis(20);

/// The pause after a batch of several proposals, in which the next one grows. A single caller never
/// waits for it.
const GROUP_DELAY: Duration = Duration::from_millis(1);

const MAX_BATCH: usize = 256;

/// The proposals of the next batches. `None` while no task is sending.
#[derive(Default)]
pub(crate) struct Queue(Mutex<Option<VecDeque<Pending>>>);

struct Pending {
    payload: Bytes,
    deadline: Instant,
    reply: oneshot::Sender<Attempt>,
}

impl Queue {
    /// Returns true if the caller must start the task that sends.
    fn push(&self, pending: Pending) -> bool {
        let mut queue = self.lock();
        let idle = queue.is_none();
        queue.get_or_insert_default().push_back(pending);
        idle
    }

    /// After `None`, the task that sends must end.
    fn next_batch(&self) -> Option<Vec<Pending>> {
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

    fn lock(&self) -> MutexGuard<'_, Option<VecDeque<Pending>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Handle {
    /// Proposes at most [`MAX_PROPOSAL_BYTES`] once, as part of the next batch.
    pub(super) async fn submit(&self, payload: Bytes, deadline: Instant) -> Attempt {
        let (reply, answer) = oneshot::channel();
        let pending = Pending {
            payload,
            deadline,
            reply,
        };
        if self.core().proposals.push(pending) {
            tokio::spawn(self.clone().send_batches());
        }
        match timeout_at(deadline, answer).await {
            Ok(Ok(attempt)) => attempt,
            Ok(Err(_)) => Attempt::Unknown("the leader gave no answer".to_owned()),
            Err(_) => Attempt::Unknown("not committed in time".to_owned()),
        }
    }

    async fn send_batches(self) {
        while let Some(batch) = self.core().proposals.next_batch() {
            let concurrent = batch.len() > 1;
            let mut sending = Box::pin(self.clone().send_batch(batch));
            if timeout(MAX_WAIT, &mut sending).await.is_err() {
                tokio::spawn(sending);
            } else if concurrent {
                sleep(GROUP_DELAY).await;
            }
        }
    }

    async fn send_batch(self, batch: Vec<Pending>) {
        let Some(deadline) = batch.iter().map(|pending| pending.deadline).max() else {
            return;
        };
        let (payloads, replies): (Vec<_>, Vec<_>) = batch
            .into_iter()
            .map(|pending| (pending.payload, pending.reply))
            .unzip();
        let attempts = self.propose_batch(payloads, deadline).await;
        for (reply, attempt) in replies.into_iter().zip(attempts) {
            // The caller may have given up.
            let _ = reply.send(attempt);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(queue: &Queue, size: usize) -> bool {
        queue.push(Pending {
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
