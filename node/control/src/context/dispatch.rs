//! Wakes only the sessions of those workers that a change of the state affects.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use fleet_model::{
    State,
    ids::NodeId,
    process::assignment::Assignment,
    route::changes::{self, Outdated},
    rules::allow::{self, Export},
    scaling::ServiceKey,
};
use tokio::sync::Notify;

/// A state, with what all sessions derive from it.
#[derive(Default)]
pub(crate) struct Version {
    pub(crate) state: State,
    pub(crate) exports: Vec<Export>,
    pub(crate) control_addresses: Vec<String>,
    /// What the assignments of the frontends of each service have in common.
    pub(crate) services: Mutex<BTreeMap<ServiceKey, Option<Assignment>>>,
}

impl Version {
    pub(crate) fn new(state: State, control_addresses: Vec<String>) -> Self {
        Self {
            exports: allow::exports(&state),
            services: Mutex::default(),
            state,
            control_addresses,
        }
    }
}

#[derive(Default)]
pub(crate) struct Dispatcher {
    sessions: Mutex<Sessions>,
    pub(crate) first_orders: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Sessions {
    version: Arc<Version>,
    /// By node and number. A node has two sessions until the end of the older one is noticed.
    all: BTreeMap<(NodeId, u64), (Outdated, Arc<Notify>)>,
    next_number: u64,
}

/// Collects what has changed for one session. Its size is bounded by the time that a session can hang.
pub(crate) struct Inbox<'a> {
    dispatcher: &'a Dispatcher,
    key: (NodeId, u64),
    pub(crate) changed: Arc<Notify>,
}

impl Dispatcher {
    /// Returns an inbox in which everything on the node is outdated.
    pub(crate) fn subscribe(&self, node: NodeId) -> Inbox<'_> {
        let (mut sessions, changed) = (self.lock(), Arc::new(Notify::new()));
        sessions.next_number += 1;
        let (key, all) = (
            (node, sessions.next_number),
            Outdated::all(&sessions.version.state, node),
        );
        sessions.all.insert(key, (all, changed.clone()));
        Inbox {
            dispatcher: self,
            key,
            changed,
        }
    }

    /// Moves on to the version that `next` returns for the current one.
    pub(crate) fn advance(&self, next: impl FnOnce(&Version) -> Option<Version>) {
        let sessions = &mut *self.lock();
        let Some(new) = next(&sessions.version).map(Arc::new) else {
            return;
        };
        let old = std::mem::replace(&mut sessions.version, new.clone());
        if sessions.all.is_empty() {
            return;
        }
        let affected = changes::between(
            &old.state,
            &new.state,
            old.exports.iter().chain(&new.exports),
        );
        for (node, outdated) in &affected {
            for (_, (pending, _)) in sessions.all.range_mut((*node, 0)..=(*node, u64::MAX)) {
                pending.add(outdated);
            }
        }
        if old.control_addresses != new.control_addresses {
            sessions
                .all
                .values()
                .for_each(|(_, changed)| changed.notify_one());
        }
    }

    /// Wakes the sessions that have something to send, and returns their number. A session also sends it with
    /// the next confirmation of a heartbeat.
    pub(crate) fn wake(&self) -> usize {
        let sessions = self.lock();
        let due = sessions
            .all
            .values()
            .filter(|(it, _)| *it != Outdated::default());
        due.inspect(|(_, changed)| changed.notify_one()).count()
    }

    fn lock(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inbox<'_> {
    /// Returns the current version, and what it has outdated since the last call.
    pub(crate) fn take(&self) -> (Arc<Version>, Outdated) {
        let mut sessions = self.dispatcher.lock();
        let outdated = sessions
            .all
            .get_mut(&self.key)
            .map(|(it, _)| std::mem::take(it));
        (sessions.version.clone(), outdated.unwrap_or_default())
    }
}

impl Drop for Inbox<'_> {
    fn drop(&mut self) {
        self.dispatcher.lock().all.remove(&self.key);
    }
}
