//! Simulated workers whose processes write to their volumes, and a leader that copies volumes.
//!
//! The content of a volume is the number of writes that it has received. The simulated final pass
//! checks nothing, so only the model prevents a lost write.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    State,
    command::{MoveCommand, MoveStep},
    data::moves::{Move, Phase as MovePhase, Space},
    data::volume::{COPY_CAPABILITY, NFS_CLIENT_CAPABILITY, NFS_SERVER_CAPABILITY, Volume},
    ids::{MoveId, VolumeId},
    manifest::{ServiceMount, Storage},
    process::{assignment::MountSource, frontend::Desired},
    rules::mounts,
    time::Millis,
};

use super::super::*;

pub(super) const CAPABILITIES: [(&str, &str); 3] = [
    (COPY_CAPABILITY, ""),
    (NFS_CLIENT_CAPABILITY, ""),
    (NFS_SERVER_CAPABILITY, "/srv"),
];

pub(super) struct World {
    pub shop: Shop,
    /// The nodes that receive no orders and send no reports. Their processes keep writing.
    pub silent: BTreeSet<NodeId>,
    /// The running processes, with their nodes and the volumes that they mounted when they started.
    pub processes: BTreeMap<FrontendId, (NodeId, Vec<(String, VolumeId)>)>,
    pub contents: BTreeMap<VolumeId, u64>,
    /// The number of writes to each name.
    acknowledged: BTreeMap<String, u64>,
}

/// A process that a worker is told about.
struct Order {
    id: FrontendId,
    node: NodeId,
    stop: bool,
    is_healthy: bool,
    volumes: Vec<VolumeId>,
}

pub(super) fn mounting(frontends: u32, storage: &[Storage]) -> Service {
    let mount = |(index, storage): (usize, &Storage)| ServiceMount {
        storage: storage.clone(),
        path: format!("/mnt/{index}"),
        read_only: false,
    };
    count(frontends, |service| {
        service.runtime.mounts = storage.iter().enumerate().map(mount).collect();
    })
}

pub(super) fn local(name: &str) -> Storage {
    Storage::Volume(name.to_owned())
}

/// `api` is a container that uses the resource `main`, like the plain process `web`. `proxy` links
/// to it, and `blog` has nothing to do with any data.
fn services() -> Vec<(&'static str, Service)> {
    let container = |change: fn(&mut Service)| {
        count(1, |service| {
            service.image = Some("nginx".to_owned());
            change(service);
        })
    };
    vec![
        ("api", container(|it| it.resources = vec!["main".into()])),
        ("proxy", container(|it| it.links = [service("api")].into())),
        ("blog", count(1, |_| {})),
        ("files", mounting(2, &[local("uploads"), local("index")])),
        ("media", mounting(3, &[Storage::Shared("media".into())])),
    ]
}

impl World {
    pub(super) fn new() -> Self {
        let mut shop = Shop::new(3);
        for node in shop.fleet.nodes() {
            shop.set_capabilities(node, &CAPABILITIES);
        }
        shop.fleet
            .commit(Command::SetRebalanceRate { per_minute: 0 });
        shop.other_services = services();
        let mut world = Self {
            shop,
            silent: BTreeSet::new(),
            processes: BTreeMap::new(),
            contents: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
        };
        world.deploy("first");
        world
    }

    pub(super) fn deploy(&mut self, name: &str) {
        self.shop.promote(name, Some(postgres())).unwrap();
        for _ in 0..3 {
            self.wait(31);
            self.run_workers();
        }
        assert_eq!(self.shop.fleet.active(), name);
    }

    pub(super) fn state(&self) -> &State {
        &self.shop.fleet.checked.state
    }

    pub(super) fn volume(&self, name: &str) -> &Volume {
        let mut all = self.state().volumes.values();
        all.find(|it| it.name == name && self.state().is_movable(it))
            .unwrap()
    }

    pub(super) fn node_of(&self, name: &str) -> NodeId {
        self.volume(name).node.unwrap()
    }

    pub(super) fn other_nodes(&self, name: &str) -> Vec<NodeId> {
        let mut nodes = self.shop.fleet.nodes();
        nodes.retain(|node| *node != self.node_of(name));
        nodes
    }

    pub(super) fn request(&mut self, command: MoveCommand) -> Result<Vec<MoveId>, Rejection> {
        match self.shop.commit(Command::MoveData(command))? {
            Detail::Moves(ids) => Ok(ids),
            _ => Ok(Vec::new()),
        }
    }

    pub(super) fn begin(&mut self, name: &str, to: Option<NodeId>) -> Result<MoveId, Rejection> {
        let ids = self.request(MoveCommand::Begin {
            environment: prod(),
            name: name.to_owned(),
            to,
            space: Space::default(),
        })?;
        self.shop.fleet.plan();
        Ok(ids[0])
    }

    pub(super) fn get(&self, id: MoveId) -> &Move {
        &self.state().moves[&id]
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        self.shop.fleet.now = self.shop.fleet.now.plus(Millis::seconds(seconds));
        self.shop.fleet.plan();
    }

    pub(super) fn set_silent(&mut self, node: NodeId, is_silent: bool) {
        let nodes = self.shop.fleet.nodes();
        let number = 1 + nodes.iter().position(|it| *it == node).unwrap();
        if is_silent {
            self.silent.insert(node);
            self.shop.fleet.silence(number);
        } else {
            self.silent.remove(&node);
            self.shop.fleet.reconnect(number);
        }
    }

    fn orders(&self) -> Vec<Order> {
        let state = self.state();
        let mounted = |key: &_, manifest: &Manifest, service, node| {
            let all = mounts::resolve(state, key, manifest, service, node);
            let volumes = all.into_iter().filter_map(|mount| match mount.source {
                MountSource::Volume(volume) | MountSource::Nfs { volume, .. } => Some(volume),
                _ => None,
            });
            volumes.collect()
        };
        let frontends = state.frontends.values();
        let frontends = frontends.filter(|it| !it.observed.phase.has_ended());
        let frontends = frontends.map(|it| Order {
            id: it.id,
            node: it.node,
            stop: it.desired == Desired::Stop,
            is_healthy: it.observed.phase == Phase::Healthy,
            volumes: mounted(
                &it.loaded,
                &state.loaded[&it.loaded].manifest,
                &it.service,
                it.node,
            ),
        });
        let jobs = state.jobs.active().filter_map(|it| {
            Some(Order {
                id: it.id,
                node: it.node?,
                stop: it.stop_reason.is_some(),
                is_healthy: it.started.is_some(),
                volumes: mounted(
                    &it.release_key(),
                    &*it.manifest(state)?,
                    &it.spec.service,
                    it.node?,
                ),
            })
        });
        let resources = state.resource_processes().map(|(resource, it)| Order {
            id: it.id,
            node: it.node,
            stop: it.stop_reason.is_some(),
            is_healthy: it.observed.phase == Phase::Healthy,
            volumes: resource.primary.volume.into_iter().collect(),
        });
        let all = frontends.chain(jobs).chain(resources);
        all.filter(|it| !self.silent.contains(&it.node)).collect()
    }

    pub(super) fn report(&mut self, frontend: FrontendId, node: NodeId, phase: Phase) {
        let reports = vec![Report {
            frontend,
            phase,
            address: Some(format!("10.0.0.{node}:29000")),
            ports: [].into(),
            listens: None,
            home_status: None,
            pid: None,
            reason: Default::default(),
            exit: None,
        }];
        self.shop.fleet.commit(Command::Observe { node, reports });
    }

    /// Lets a worker start or stop one process, and returns whether there was one. `choice` selects
    /// among them.
    pub(super) fn obey(&mut self, choice: usize) -> bool {
        let mut orders = self.orders();
        let silent = &self.silent;
        self.processes.retain(|id, (node, _)| {
            silent.contains(node) || orders.iter().any(|order| order.id == *id)
        });
        orders.retain(|order| order.stop || !order.is_healthy);
        let Some(order) = orders.get(choice % orders.len().max(1)) else {
            return false;
        };
        let phase = if order.stop {
            self.processes.remove(&order.id);
            Phase::Stopped
        } else {
            let named = |id: &VolumeId| (self.state().volumes[id].name.clone(), *id);
            let process = (order.node, order.volumes.iter().map(named).collect());
            self.processes.entry(order.id).or_insert(process);
            match self.state().jobs.get(order.id) {
                Some(_) => Phase::Starting,
                None => Phase::Healthy,
            }
        };
        self.report(order.id, order.node, phase);
        self.write();
        true
    }

    pub(super) fn run_workers(&mut self) {
        for _ in 0..500 {
            self.shop.fleet.plan();
            if !self.obey(0) {
                return;
            }
        }
        panic!("the workers do not settle");
    }

    /// Lets each process write once, and checks that the volumes in use have every write.
    pub(super) fn write(&mut self) {
        for (name, volume) in self.processes.values().flat_map(|(_, volumes)| volumes) {
            *self.contents.entry(*volume).or_default() += 1;
            *self.acknowledged.entry(name.clone()).or_default() += 1;
        }
        for (name, writes) in &self.acknowledged {
            let stored = self.contents.get(&self.volume(name).id);
            assert_eq!(stored, Some(writes), "writes to {name} are lost");
        }
    }

    /// Copies the data of a move if its phase has a pass, and returns the command that reports it.
    pub(super) fn pass(&mut self, id: MoveId, took: Millis) -> Option<MoveCommand> {
        let it = self.get(id).clone();
        let step = match it.phase {
            MovePhase::Copying { .. } => MoveStep::Copied { took },
            MovePhase::Finishing => MoveStep::Switch,
            _ => return None,
        };
        for item in &it.items {
            let content = self.contents.get(&item.source).copied().unwrap_or(0);
            self.contents.insert(item.copy, content);
        }
        Some(step_of(&it, step))
    }

    pub(super) fn step(&mut self, id: MoveId, step: MoveStep) -> Result<(), Code> {
        let result = self.request(step_of(self.get(id), step));
        self.shop.fleet.plan();
        result.map(drop).map_err(|rejection| rejection.code)
    }

    /// Lets the workers and the leader work until `is_done` holds for the move's phase.
    pub(super) fn run_until(&mut self, id: MoveId, is_done: impl Fn(MovePhase) -> bool) {
        for _ in 0..200 {
            self.shop.fleet.plan();
            if is_done(self.get(id).phase) {
                return;
            }
            match self.pass(id, Millis(100)) {
                Some(command) => {
                    self.write();
                    self.request(command).unwrap();
                }
                None if self.obey(0) => {}
                None => self.wait(1),
            }
        }
        panic!("the move is stuck: {:?}", self.get(id));
    }

    /// Runs a move to its end, and returns its outcome.
    pub(super) fn finish(&mut self, id: MoveId) -> String {
        self.run_until(id, |phase| phase == MovePhase::Ended);
        self.run_workers();
        self.get(id).outcome()
    }

    pub(super) fn run_job(&mut self, of: &str) -> FrontendId {
        let spec = Box::new(JobSpec {
            environment: prod(),
            service: service(of),
            command: Run::Shell("migrate".into()),
            origin: Origin::Command {
                detached: true,
                terminal: None,
            },
            options: JobOptions::default(),
        });
        let release = String::new();
        let run = Command::Job(Box::new(JobCommand::Run { spec, release }));
        match self.shop.commit(run) {
            Ok(Detail::Placed(ids)) => ids[0],
            other => panic!("{other:?}"),
        }
    }
}

pub(super) fn step_of(it: &Move, step: MoveStep) -> MoveCommand {
    MoveCommand::Step {
        id: it.id,
        expected_revision: it.revision,
        step,
    }
}
