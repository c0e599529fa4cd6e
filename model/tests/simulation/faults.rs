//! Injects faults: network partitions, power failures and leader changes.

use fleet_model::{Time, ids::NodeId, time::Millis};

use super::{
    leader::Leader,
    network::{Message, Peer, Session},
    run::{Faults, World},
};

/// The fault state of a machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct Machine {
    /// The end of its partition from the leader.
    pub partitioned_until: Time,
    /// The end of its power failure.
    pub off_until: Time,
    /// The last time at which it could reach the leader.
    pub last_seen: Time,
}

impl World {
    pub fn inject_faults(&mut self) {
        if self.faults == Faults::On && self.random.one_in(100) {
            let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
            let Some(node) = self.random.pick(&nodes).copied() else {
                return;
            };
            let max_duration_ms = if self.random.one_in(30) {
                1_000_000
            } else {
                40_000
            };
            let until = self
                .now
                .plus(Millis(self.random.between(500, max_duration_ms)));
            match self.random.between(0, 4) {
                0 | 1 => self.partition(node, until),
                2 => self.switch_off(node, until),
                _ => self.elect(),
            }
        }
        self.connect_all();
    }

    fn partition(&mut self, node: NodeId, until: Time) {
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.partitioned_until = until;
        }
        self.disconnect(node);
    }

    fn switch_off(&mut self, node: NodeId, until: Time) {
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.off_until = until;
        }
        self.disconnect(node);
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.restart(until, &mut self.random);
        }
        if let Some(ingress) = self.ingresses.get_mut(&node) {
            ingress.requests.clear();
        }
    }

    /// Elects a new leader after a delay.
    fn elect(&mut self) {
        let delay = Millis(self.random.between(200, 4_000));
        self.leader = Leader::new(self.now.plus(delay), self.clocks.cluster.plus(delay));
        // The new leader's machine is not suspended, and its wall clock has a different error.
        self.clocks.suspended_until = self.now;
        self.change_wall_clock();
        self.disconnect_all();
    }

    pub fn disconnect_all(&mut self) {
        let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
        for node in nodes {
            self.disconnect(node);
        }
    }

    pub fn end_faults(&mut self) {
        let now = self.now;
        for machine in self.machines.values_mut() {
            machine.partitioned_until = machine.partitioned_until.min(now);
            machine.off_until = machine.off_until.min(now);
        }
    }

    fn disconnect(&mut self, node: NodeId) {
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.session = None;
        }
        if let Some(ingress) = self.ingresses.get_mut(&node) {
            ingress.session = None;
        }
    }

    pub fn powered(&self, node: NodeId) -> bool {
        self.machines[&node].off_until <= self.now
    }

    /// Returns for how long the node has been unable to reach the current leader.
    pub fn silence(&self, node: NodeId) -> Millis {
        let machine = &self.machines[&node];
        self.now
            .since(machine.last_seen.max(self.leader.leads_from))
    }

    fn reachable(&self, node: NodeId) -> bool {
        self.powered(node)
            && self.machines[&node].partitioned_until <= self.now
            && self.leader.leads(self.now)
            && !self.suspended()
    }

    fn connect_all(&mut self) {
        let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
        for node in nodes
            .into_iter()
            .filter(|node| self.reachable(*node))
            .collect::<Vec<_>>()
        {
            if let Some(machine) = self.machines.get_mut(&node) {
                machine.last_seen = self.now;
            }
            // Workers and ingresses reconnect to the leader after a random delay.
            if self.workers[&node].session.is_none() && self.random.one_in(10) {
                self.open_worker(node);
            }
            if self.ingresses[&node].session.is_none() && self.random.one_in(10) {
                self.open_ingress(node);
            }
        }
    }

    /// Returns a new connection to the leader, with a random message delay.
    fn session(&mut self) -> Session {
        self.sessions += 1;
        let max_delay_ms = if self.faults == Faults::On {
            1_500
        } else {
            120
        };
        Session {
            id: self.sessions,
            delay: Millis(self.random.between(1, max_delay_ms)),
        }
    }

    fn open_worker(&mut self, node: NodeId) {
        let session = self.session();
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.session = Some(session);
            let all = Message::Reports(worker.all());
            self.network
                .send(self.now, Peer::Worker(node), session, all);
        }
    }

    fn open_ingress(&mut self, node: NodeId) {
        let session = self.session();
        if let Some(ingress) = self.ingresses.get_mut(&node) {
            ingress.session = Some(session);
            let hello = Message::Status(ingress.first_report(self.now));
            self.network
                .send(self.now, Peer::Ingress(node), session, hello);
        }
    }
}
