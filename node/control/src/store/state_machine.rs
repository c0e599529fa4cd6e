//! Implements Raft's [`StateMachine`] with `fleet_model`: decodes entries, applies them and encodes
//! the results.
//!
//! A batch of committed entries is applied to a working copy and published once, so readers never
//! see a partly applied entry.

mod publisher;

use std::io::{self, Read, Write};

use bytes::Bytes;
use fleet_model::{Rejection, State, Time, command::Code};
use fleet_raft::{ApplyError, Committed, RestoreError, SnapshotView, StateMachine};
use fleet_trust::ClusterKey;
use tokio::sync::watch;

use crate::store::{
    codec::{self, DecodeError},
    sealed,
};

#[derive(Debug)]
pub struct ReplicatedState {
    /// The working copy. Readers get clones, which cost O(1).
    state: State,
    publisher: publisher::Publisher,
    keys: watch::Receiver<ClusterKey>,
}

impl ReplicatedState {
    /// Returns an empty state machine and a receiver of its latest state. A clone of that state is
    /// a consistent snapshot.
    #[must_use]
    pub fn new(keys: watch::Receiver<ClusterKey>) -> (Self, watch::Receiver<State>) {
        Self::from_state(State::before_log(), keys)
    }

    /// Returns a state machine that continues from `state`.
    #[must_use]
    pub fn from_state(
        state: State,
        keys: watch::Receiver<ClusterKey>,
    ) -> (Self, watch::Receiver<State>) {
        let (publisher, receiver) = publisher::Publisher::new(state.clone());
        (
            Self {
                state,
                publisher,
                keys,
            },
            receiver,
        )
    }

    /// Returns an empty state machine with the same keys.
    pub(crate) fn emptied(&self) -> (Self, watch::Receiver<State>) {
        Self::new(self.keys.clone())
    }

    /// From now on, a burst of commits wakes the tasks that watch the state only once. Must be
    /// called in a Tokio runtime.
    pub fn limit_wakeups(&mut self) {
        self.publisher.limit_wakeups();
    }

    fn publish(&mut self) {
        self.state.update_cache();
        self.publisher.publish(self.state.clone());
    }

    fn apply_one(&mut self, committed: &Committed<'_>) -> Result<Bytes, ApplyError> {
        let Committed {
            index,
            term: _,
            time_ms,
            payload,
        } = *committed;
        let opened = sealed::open_entry(&self.keys.borrow(), payload);
        let payload = opened.map_err(|error| ApplyError {
            index,
            reason: error.to_string(),
        })?;
        let result = match codec::decode_command(&payload, index, time_ms) {
            Ok((entry, provenance)) => self.state.apply_request(entry, provenance),
            // A known command with an invalid value is rejected in the same way by every node.
            // Stopping here would let one bad request stop the whole cluster.
            Err(DecodeError::Wire(error)) if error.is_invalid_value() => {
                tracing::error!(
                    index,
                    error = &error as &dyn std::error::Error,
                    "a committed command cannot be read and has no effect"
                );
                self.state.index = index;
                self.state.now = self.state.now.max(Time(time_ms));
                Err(unreadable(&error))
            }
            Err(error) => {
                let reason = format!(
                    "{error}; install the version of fleet that the other control nodes run"
                );
                return Err(ApplyError { index, reason });
            }
        };
        Ok(codec::encode_result(&result))
    }
}

fn unreadable(error: &fleet_wire::Error) -> Rejection {
    Rejection::new(
        Code::InvalidValue,
        format!("the version of fleet on the control nodes cannot read this command: {error}"),
    )
    .hint("use a fleet of the same version as the cluster: fleet version")
}

impl StateMachine for ReplicatedState {
    fn apply(&mut self, entries: &[Committed<'_>]) -> Result<Vec<Bytes>, ApplyError> {
        let results = entries.iter().map(|entry| self.apply_one(entry)).collect();
        self.publish();
        results
    }

    fn view(&self) -> Box<dyn SnapshotView> {
        Box::new(View(self.state.clone(), self.keys.clone()))
    }

    fn restore(&mut self, body: &mut dyn Read) -> Result<(), RestoreError> {
        let key = self.keys.borrow().clone();
        self.state = sealed::read_state(&key, body).map_err(|error| match error {
            DecodeError::Read(error) => RestoreError::Read(error),
            error => RestoreError::Invalid(error.to_string()),
        })?;
        self.publish();
        Ok(())
    }
}

/// An immutable snapshot.
struct View(State, watch::Receiver<ClusterKey>);

impl SnapshotView for View {
    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut key = self.1.borrow().clone();
        // The file of this node may not name the new key yet.
        if let Some(choice) = self.0.trust.keys {
            let _ = key.select(choice.sealing, None);
        }
        sealed::write_state(&key, &self.0, out)
    }

    fn hash(&self) -> io::Result<[u8; 32]> {
        Ok(codec::hash_without_text(&self.0))
    }
}

#[cfg(test)]
mod tests;
