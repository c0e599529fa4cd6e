//! Publishes states to the rest of the process.

use std::time::Duration;

use fleet_model::State;
use tokio::sync::{mpsc, watch};

/// The shortest time between two wake-ups of the tasks that watch the state. After each wake-up,
/// the planner runs, and so does the task for each connected worker and ingress. That costs more
/// than a commit.
const WAKE_INTERVAL: Duration = Duration::from_millis(10);

/// Readers see a published state at once. Only the wake-up of waiting tasks can be delayed.
#[derive(Debug)]
pub(super) struct Publisher {
    states: watch::Sender<State>,
    /// Requests a wake-up. Set only after `limit_wakeups`.
    wake: Option<mpsc::Sender<()>>,
}

impl Publisher {
    pub(super) fn new(state: State) -> (Self, watch::Receiver<State>) {
        let (states, receiver) = watch::channel(state);
        (Self { states, wake: None }, receiver)
    }

    pub(super) fn limit_wakeups(&mut self) {
        let (wake, mut requested) = mpsc::channel(1);
        self.wake = Some(wake);
        let states = self.states.clone();
        tokio::spawn(async move {
            while requested.recv().await.is_some() {
                states.send_modify(|_| {});
                tokio::time::sleep(WAKE_INTERVAL).await;
            }
        });
    }

    pub(super) fn publish(&self, mut state: State) {
        // The previous state is freed after the lock is released.
        self.states.send_if_modified(|current| {
            std::mem::swap(current, &mut state);
            self.wake.is_none()
        });
        if let Some(wake) = &self.wake {
            // If the channel is full, a wake-up is pending.
            let _ = wake.try_send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn states_are_visible_at_once_but_wakeups_are_delayed() {
        let (mut publisher, mut states) = Publisher::new(State::genesis());
        publisher.limit_wakeups();
        for index in 1..=4 {
            let mut state = State::genesis();
            state.index = index;
            publisher.publish(state);
            assert_eq!(states.borrow().index, index);
            assert!(!states.has_changed().unwrap());
            if index % 2 == 0 {
                states.changed().await.unwrap();
            }
        }
    }
}
