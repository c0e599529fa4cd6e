//! The simulated network. A session delivers messages in order, and loses them when it ends.

use std::{collections::BTreeMap, rc::Rc};

use fleet_model::{
    Command, State, Time,
    data::{found::Finding, volume::size},
    plan::IngressObservation,
    process::replication,
    time::Millis,
};

use super::ingress::Table;

/// A connection of a worker or an ingress to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    pub id: u64,
    pub delay: Millis,
}

#[derive(Clone)]
pub enum Message {
    // From a worker.
    /// The first message of a session: the volume directories on its disk.
    Hello(Vec<Finding>),
    /// With the true time at which it was sent.
    /// When it was sent, and whether the node is shutting down.
    Heartbeat(Time, bool),
    Propose(Box<Command>),
    Databases(Vec<replication::Report>),
    Sizes(Vec<size::Report>),
    // From an ingress.
    Status(IngressObservation),
    // From the leader.
    /// Confirms the heartbeat that was sent at this time.
    Lease(Time),
    /// The state from which a worker reads its assignments.
    Orders(Rc<State>),
    Table(Rc<Table>),
}

#[derive(Default)]
pub struct Network {
    /// By arrival time and sequence number, with the machine and the id of its session.
    in_transit: BTreeMap<(Time, u64), (usize, u64, Message)>,
    sequence: u64,
}

impl Network {
    pub fn open(&mut self, delay: Millis) -> Session {
        self.sequence += 1;
        let id = self.sequence;
        Session { id, delay }
    }

    pub fn send(&mut self, now: Time, machine: usize, session: Option<Session>, message: Message) {
        if let Some(session) = session {
            self.sequence += 1;
            let at = (now.plus(session.delay), self.sequence);
            self.in_transit.insert(at, (machine, session.id, message));
        }
    }

    /// Returns the next message that is due, with its machine and the id of its session.
    pub fn next(&mut self, now: Time) -> Option<(usize, u64, Message)> {
        let first = self.in_transit.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }
}
