//! The simulated network. A session delivers messages in order, and loses them when it ends.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    Time,
    command::Report,
    ids::{EnvironmentKey, FrontendId, NodeId},
    plan::IngressObservation,
    process::frontend::Desired,
    route::EnvironmentRoutes,
    time::Millis,
};

/// A connection of a worker or an ingress to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    pub id: u64,
    pub delay: Millis,
}

#[derive(Clone, Debug)]
pub enum Message {
    // To the leader.
    Reports(Vec<Report>),
    Heartbeat,
    Status(IngressObservation),
    // From the leader.
    Assignments(BTreeMap<FrontendId, Assignment>),
    Table(Table),
}

/// The assignment of a frontend to a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub desired: Desired,
    /// Whether the frontend fails at every start.
    pub fails: bool,
}

/// A route table with the version of each environment's routes.
#[derive(Clone, Debug, Default)]
pub struct Table {
    pub route_version: u64,
    pub environments: BTreeMap<EnvironmentKey, (u64, EnvironmentRoutes)>,
}

impl Table {
    pub fn routes_to(&self, frontend: FrontendId) -> bool {
        let backends = |routes: &EnvironmentRoutes| -> BTreeSet<FrontendId> {
            routes
                .backends
                .values()
                .flat_map(|b| b.keys().copied())
                .collect()
        };
        self.environments
            .values()
            .any(|(_, routes)| backends(routes).contains(&frontend))
    }
}

/// The worker or ingress that has a session with the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    Worker(NodeId),
    Ingress(NodeId),
}

#[derive(Debug, Default)]
pub struct Network {
    /// By arrival time and sequence number. The `u64` of a value is the id of the session.
    in_transit: BTreeMap<(Time, u64), (Peer, u64, Message)>,
    sequence: u64,
}

impl Network {
    pub fn send(&mut self, now: Time, peer: Peer, session: Session, message: Message) {
        self.sequence += 1;
        let at = (now.plus(session.delay), self.sequence);
        self.in_transit.insert(at, (peer, session.id, message));
    }

    /// Returns the next message that is due, with the peer and the id of its session.
    pub fn next(&mut self, now: Time) -> Option<(Peer, u64, Message)> {
        let first = self.in_transit.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }
}
