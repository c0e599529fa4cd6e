//! What the simulated nodes have received.

use std::{
    ops::Sub,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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

impl Counts {
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let sum = |a: Traffic, b: Traffic| Traffic {
            messages: a.messages + b.messages,
            bytes: a.bytes + b.bytes,
        };
        Self {
            orders: sum(self.orders, other.orders),
            routes: sum(self.routes, other.routes),
            gateway_tables: sum(self.gateway_tables, other.gateway_tables),
            log_settings: sum(self.log_settings, other.log_settings),
            sessions: self.sessions + other.sessions,
            started: self.started + other.started,
            assigned: self.assigned + other.assigned,
        }
    }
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
