//! What the simulated nodes have received.

use std::{
    ops::Sub,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub messages: usize,
    /// Without the framing of gRPC, HTTP/2 and TLS.
    pub bytes: usize,
}

impl Traffic {
    pub(crate) fn add(&mut self, message: &impl prost::Message) {
        self.messages += 1;
        self.bytes += message.encoded_len();
    }
}

impl Sub for Traffic {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            messages: self.messages - earlier.messages,
            bytes: self.bytes - earlier.bytes,
        }
    }
}

/// The sums over all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Without the orders that only confirm a heartbeat.
    pub orders: Traffic,
    pub routes: Traffic,
    pub gateway_tables: Traffic,
    pub log_settings: Traffic,
    /// The sessions that a leader has accepted.
    pub sessions: usize,
    pub started: usize,
    /// The frontends that the existing workers have now.
    pub assigned: usize,
}

#[derive(Clone, Debug, Default)]
pub struct Counters(Arc<Mutex<Counts>>);

impl Counters {
    #[must_use]
    pub fn get(&self) -> Counts {
        *self.lock()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
