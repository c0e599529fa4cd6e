//! How machines form a cluster, join it again, and connect to its leader.

use fleet_model::{
    Command, Detail,
    build::image::CONTAINERS_CAPABILITY,
    cluster::node::{Capability, Facts, Role},
    command::{NewAuthority, NewToken, NodeChange, PresentedToken, Registration, TrustChange},
    data::volume::{
        COPY_CAPABILITY, NFS_CLIENT_CAPABILITY, NFS_SERVER_CAPABILITY, size::SIZES_CAPABILITY,
    },
    process::assignment::VOLUMES_CAPABILITY,
    time::Millis,
};

use super::{
    commands::Actor,
    ingress::Ingress,
    network::{Message, Session},
    worker::Worker,
    world::{Health, World},
};
use crate::common::{change, digest, registration};

/// The other machines have no control role.
const CONTROL_NODES: usize = 3;

pub fn facts() -> Facts {
    let names = [
        CONTAINERS_CAPABILITY,
        NFS_CLIENT_CAPABILITY,
        NFS_SERVER_CAPABILITY,
        SIZES_CAPABILITY,
        COPY_CAPABILITY,
        VOLUMES_CAPABILITY,
    ];
    let names = names.into_iter();
    let capability = |name: &str| Capability {
        name: name.to_owned(),
        enforced: true,
        detail: if name == NFS_SERVER_CAPABILITY {
            "/srv"
        } else {
            ""
        }
        .to_owned(),
    };
    Facts {
        memory_bytes: 64 << 30,
        capabilities: names.map(capability).collect(),
        ..Facts::default()
    }
}

pub fn trust(change: TrustChange) -> Command {
    Command::Trust(Box::new(change))
}

pub fn authority() -> NewAuthority {
    NewAuthority {
        certificate: [1].into(),
        sealed_key: [1, 1].into(),
    }
}

impl World {
    pub fn create_cluster(&mut self) {
        let init = Command::InitCluster {
            id: "c0".to_owned(),
            name: "world".to_owned(),
            domain: "localhost".to_owned(),
        };
        self.submit(init).unwrap();

        let first = Command::RegisterNode(registration(1, Some(1)));
        self.become_first_node(0, first);
        (1..self.machines.len()).for_each(|machine| self.join(machine));
    }

    /// Commits the command that registers the first node, which then creates the authority.
    pub fn become_first_node(&mut self, machine: usize, command: Command) {
        self.submit(command).unwrap();
        self.machines[machine].node = self.state().nodes.keys().next().copied();
        let (authority, operator) = (authority(), digest(1));
        self.submit(trust(TrustChange::Init {
            authority,
            operator,
        }))
        .unwrap();
    }

    pub fn registration(&self, machine: usize) -> Registration {
        let mut new = registration(machine as u64 + 1, None);
        new.roles
            .retain(|it| *it != Role::Control || machine < CONTROL_NODES);
        new
    }

    /// Joins with a new identity. If the cluster still lists the old one, the operator removes that.
    pub fn join(&mut self, machine: usize) {
        let registration = self.registration(machine);
        let mut nodes = self.state().nodes.values();
        if let Some(old) = nodes.find(|it| it.name == registration.name)
            && self
                .submit(change(old.id, NodeChange::Remove { force: true }))
                .is_none()
        {
            self.machines[machine].recovers_at = self.now.plus(Millis::seconds(10));
            return;
        }
        let id = format!("t{}", self.state().index);
        let token = NewToken {
            id: id.as_str().into(),
            digest: digest(7),
            roles: Role::ALL.into(),
            uses: 1,
            ttl: Millis::seconds(60),
        };
        self.submit(trust(TrustChange::CreateToken(token))).unwrap();
        let join = TrustChange::Join {
            registration,
            token: PresentedToken {
                id: id.into(),
                digest: digest(7),
            },
            key: digest(machine as u64),
            expires: self.dice().in_days(90),
        };
        if let Detail::Node(node) = self.commit(Actor::Node, trust(join)).unwrap().detail {
            self.machines[machine].node = Some(node);
        }
    }

    /// Ends the processes of a machine and deletes its identity. Its disk stays.
    pub fn reset(&mut self, machine: usize) {
        let recovers_at = self.after(1_000, 30_000);
        let it = &mut self.machines[machine];
        let mut disk = std::mem::take(&mut it.worker.disk);
        // A restored cluster uses the ids of volumes again.
        disk.sizes.clear();
        (it.worker, it.ingress) = (Worker::default(), Ingress::default());
        (it.worker.disk, it.node) = (disk, None);
        (it.health, it.recovers_at) = (Health::Off, recovers_at);
    }

    /// Resets the machines whose nodes were removed, as their operator does.
    pub fn reset_removed(&mut self) {
        for machine in 0..self.machines.len() {
            let node = self.machines[machine].node;
            if node.is_some_and(|it| !self.state().nodes.contains_key(&it)) {
                self.reset(machine);
            }
        }
    }

    pub fn reaches_leader(&self, machine: usize) -> bool {
        let it = &self.machines[machine];
        matches!(it.health, Health::Good | Health::WithoutPeers)
            && it.node.is_some()
            && self.leads()
    }

    /// Ends the faults that are over, and lets machines join and connect.
    pub fn run_machines(&mut self) {
        self.reset_removed();
        for machine in 0..self.machines.len() {
            if self.machines[machine].recovers_at <= self.now {
                let was = std::mem::replace(&mut self.machines[machine].health, Health::Good);
                if was == Health::Paused {
                    self.enforce_leases(machine);
                }
                if self.machines[machine].node.is_none() && self.leads() {
                    self.join(machine);
                }
            }
            if self.reaches_leader(machine) {
                self.connect(machine);
            }
        }
    }

    /// Workers and ingresses connect to the leader after a random delay.
    fn connect(&mut self, machine: usize) {
        if self.machines[machine].worker.session.is_none() && !self.fails(2) {
            let session = self.open_session();
            let worker = &mut self.machines[machine].worker;
            worker.session = Some(session);
            worker
                .processes
                .values_mut()
                .for_each(|it| it.reported = None);
            worker.disk.tidy_at = 0;
            let hello = Message::Hello(worker.disk.findings());
            self.send(machine, hello);
        }
        if self.machines[machine].ingress.session.is_none() && !self.fails(2) {
            let session = self.open_session();
            let ingress = &mut self.machines[machine].ingress;
            (ingress.session, ingress.last_report) = (Some(session), None);
        }
    }

    fn open_session(&mut self) -> Session {
        let longest = if self.fails(2) { 1_500 } else { 120 };
        self.network.open(Millis(self.random.between(1, longest)))
    }

    pub fn disconnect(&mut self, machine: usize) {
        let it = &mut self.machines[machine];
        (it.worker.session, it.ingress.session) = (None, None);
    }

    pub fn disconnect_all(&mut self) {
        (0..self.machines.len()).for_each(|machine| self.disconnect(machine));
    }
}
