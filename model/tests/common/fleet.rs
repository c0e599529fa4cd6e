//! A cluster with simulated workers and a simulated clock.

use std::{collections::BTreeSet, sync::Arc};

use fleet_model::{
    Command, Outcome, Rejection, Time,
    app::rollout,
    cluster::node::Lease,
    command::{NewBuild, Report},
    ids::{EnvironmentKey, FrontendId, NodeId, ReleaseId},
    manifest::{Manifest, Scale, Service},
    placement::drain,
    plan::{IngressObservation, Observations},
    process::frontend::{Desired, Frontend, Phase},
    time::Millis,
};

use super::{CheckedState, app, digest, environment, manifest, registration, web};

/// Nodes with an active release. A node can be made silent: it then sends no heartbeats and no
/// reports. The workers of the other nodes start and stop frontends.
#[derive(Clone)]
pub struct Fleet {
    pub checked: CheckedState,
    pub now: Time,
    pub observations: Observations,
    silent: Vec<NodeId>,
    /// The frontends that fail their health check.
    pub unhealthy: BTreeSet<FrontendId>,
    /// While set, frontends that are told to stop do not end.
    pub slow_stops: bool,
    /// The environments for which the ingresses hold requests.
    pub holding: BTreeSet<EnvironmentKey>,
    /// The frontends that the ingresses keep ejecting.
    pub failing: BTreeSet<FrontendId>,
    /// A frontend that has stopped answering, and how many ingresses report that.
    pub hung: Option<(FrontendId, usize)>,
    builds: u64,
}

impl Fleet {
    /// Creates a new cluster.
    pub fn new(nodes: u64, services: &[(&str, Service)]) -> Self {
        Self::starting_from(CheckedState::new(), nodes, services)
    }

    pub fn starting_from(checked: CheckedState, nodes: u64, services: &[(&str, Service)]) -> Self {
        let mut fleet = Self {
            checked,
            now: Time(1_000),
            observations: Observations::default(),
            silent: Vec::new(),
            unhealthy: BTreeSet::new(),
            slow_stops: false,
            holding: BTreeSet::new(),
            failing: BTreeSet::new(),
            hung: None,
            builds: 0,
        };
        for number in 1..=nodes {
            let node = registration(number, (number == 1).then_some(1));
            fleet.commit(Command::RegisterNode(node));
        }
        fleet.commit(Command::CreateApp {
            name: "shop".to_owned(),
        });
        fleet.advance(1);
        fleet.promote("aaaa111", services);
        fleet.settle();
        fleet.advance(60);
        fleet
    }

    /// Builds a release, and begins to start its frontends without sending them traffic.
    pub fn load(&mut self, name: &str, services: &[(&str, Service)]) {
        self.build(name, services);
        self.commit(Command::Load {
            environment: prod(),
            reference: name.to_owned(),
        });
    }

    pub fn activate(&mut self, reference: &str) -> Result<Outcome, Rejection> {
        let activate = Command::Activate {
            environment: prod(),
            reference: reference.to_owned(),
            now: false,
        };
        self.checked.commit(self.now, activate)
    }

    /// Fails every new frontend for ten seconds, then settles.
    pub fn fail_to_start(&mut self) {
        for _ in 0..10 {
            self.plan();
            for frontend in self.checked.state.frontends.clone().values() {
                if frontend.observed.phase == Phase::Assigned {
                    self.commit(report(frontend, Phase::Failed));
                }
            }
            self.now = self.now.plus(Millis::seconds(1));
        }
        self.settle();
    }

    /// Fails one healthy frontend of a release, without planning.
    pub fn crash_one(&mut self, release: &ReleaseId) {
        let mut all = self.checked.state.frontends.values();
        let found = all.find(|f| f.loaded.release == *release && f.healthy());
        self.commit(report(found.unwrap(), Phase::Failed));
    }

    pub fn build(&mut self, name: &str, services: &[(&str, Service)]) {
        self.build_manifest(name, manifest(services));
    }

    pub fn build_manifest(&mut self, name: &str, manifest: Arc<Manifest>) {
        self.builds += 1;
        let digest = digest(self.builds);
        self.commit(Command::CreateBuild(NewBuild {
            app: app("shop"),
            name: name.to_owned(),
            message: "a change".to_owned(),
            digest: digest.clone(),
            size: 10,
            manifest,
            stored_on: NodeId(1),
            environment: None,
            description: None,
            images: Vec::new(),
            layers: Vec::new(),
            commit: None,
        }));
        for node in self.nodes() {
            let digest = digest.clone();
            let copy = Command::RecordCopy { digest, node };
            drop(self.checked.commit(self.now, copy));
        }
    }

    /// Builds a release, and begins to promote it: to replace the active release with it.
    pub fn promote(&mut self, name: &str, services: &[(&str, Service)]) {
        self.build(name, services);
        self.commit(Command::Promote {
            environment: prod(),
            reference: Some(name.to_owned()),
            force: false,
        });
    }

    pub fn restart(&mut self, service: &str) {
        self.commit(Command::Restart {
            environment: prod(),
            service: Some(service.to_owned()),
        });
    }

    /// Returns a service's frontends that are healthy and should keep running.
    pub fn healthy(&self, service: &str) -> Vec<Frontend> {
        let all = self.checked.state.frontends.values();
        all.filter(|f| f.service.as_str() == service && f.healthy())
            .cloned()
            .collect()
    }

    /// Returns the name of the active release, or an empty string.
    pub fn active(&self) -> &str {
        let state = &self.checked.state;
        let active = state.environments[&prod()].active.as_ref();
        let mut loaded = state.loaded.values();
        loaded
            .find(|loaded| Some(&loaded.release) == active)
            .map_or("", |loaded| &loaded.name)
    }

    pub fn phase(&self) -> &rollout::Phase {
        &self.checked.state.rollouts[&prod()].phase
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.checked.state.nodes.keys().copied().collect()
    }

    /// Returns a node by the order of joining, counted from 1.
    pub fn node(&self, number: usize) -> NodeId {
        self.nodes()[number - 1]
    }

    pub fn commit(&mut self, command: Command) {
        self.checked.commit(self.now, command).unwrap();
    }

    /// Advances the time. Each second, it plans, then commits at most one worker report.
    pub fn advance(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = self.now.plus(Millis::seconds(1));
            self.plan();
            if let Some(report) = self.reports().into_iter().next() {
                self.commit(report);
                self.plan();
            }
        }
    }

    /// Commits the leader's automatic decisions (its plan) until none is left, with ingresses that
    /// confirm each new route table immediately.
    pub fn plan(&mut self) {
        loop {
            let route_version = self.checked.state.route_version;
            self.send_heartbeats();
            self.checked.settle(&self.observations, self.now);
            if self.checked.state.route_version == route_version {
                return;
            }
        }
    }

    fn send_heartbeats(&mut self) {
        let state = &self.checked.state;
        let nodes = state.nodes.keys().filter(|n| !self.silent.contains(n));
        for (index, node) in nodes.enumerate() {
            let hung = self.hung.filter(|(_, witnesses)| index < *witnesses);
            self.observations.workers.insert(*node, self.now);
            let ingress = IngressObservation {
                last_seen: self.now,
                applied_route_version: state.route_version,
                holding: self.holding.clone(),
                failing: self.failing.clone(),
                silent: hung.map(|(id, _)| id).into_iter().collect(),
                ..IngressObservation::default()
            };
            self.observations
                .ingresses
                .insert(*node, [(1, ingress)].into());
        }
    }

    /// Runs until no worker has anything to report.
    pub fn settle(&mut self) {
        for _ in 0..200 {
            self.plan();
            let Some(report) = self.reports().into_iter().next() else {
                return;
            };
            self.now = self.now.plus(Millis(100));
            self.commit(report);
        }
        panic!("the workers do not settle");
    }

    fn reports(&self) -> Vec<Command> {
        let frontends = self.checked.state.frontends.values();
        let reporting = frontends.filter(|f| !self.silent.contains(&f.node));
        let next = |frontend: &Frontend| match (frontend.desired, frontend.observed.phase) {
            (_, phase) if phase.has_ended() => None,
            (Desired::Stop, _) => (!self.slow_stops).then_some(Phase::Stopped),
            (Desired::Withdrawn { .. }, _) => None,
            (Desired::Run, was) => {
                // A frontend must have been healthy before it can become unhealthy.
                let unhealthy = self.unhealthy.contains(&frontend.id) && was >= Phase::Healthy;
                let is = if unhealthy {
                    Phase::Unhealthy
                } else {
                    Phase::Healthy
                };
                (was != is).then_some(is)
            }
        };
        reporting
            .filter_map(|f| Some(report(f, next(f)?)))
            .collect()
    }

    pub fn silence(&mut self, number: usize) {
        self.silent.push(self.node(number));
    }

    pub fn reconnect(&mut self, number: usize) {
        let node = self.node(number);
        self.silent.retain(|silent| *silent != node);
    }

    /// How many frontends of a service run on each node.
    pub fn frontends_per_node(&self, service: &str) -> Vec<usize> {
        let count_on = |node: &NodeId| {
            let on = self.checked.state.frontends_on(*node);
            on.filter(|f| f.service.as_str() == service && f.is_live())
                .count()
        };
        self.nodes().iter().map(count_on).collect()
    }

    /// Returns the liveness status of the node with this number.
    pub fn lease(&self, number: usize) -> Lease {
        self.checked.state.nodes[&self.node(number)].lease
    }

    /// Returns the number of events whose message contains `what`.
    pub fn events_with(&self, what: &str) -> usize {
        let events = self.checked.state.events.values();
        events.filter(|event| event.message.contains(what)).count()
    }

    /// Describes what a drain of the node with this number would wait for.
    pub fn remaining_on(&self, number: usize) -> Vec<String> {
        let remaining = drain::remaining(&self.checked.state, self.node(number));
        remaining.iter().map(ToString::to_string).collect()
    }
}

pub fn report(frontend: &Frontend, phase: Phase) -> Command {
    Command::Observe {
        node: frontend.node,
        reports: vec![Report {
            frontend: frontend.id,
            phase,
            ports: [].into(),
            listens: None,
            home_status: None,
            address: Some(format!(
                "10.0.0.{}:{}",
                frontend.node,
                20_000 + frontend.id.0
            )),
            pid: None,
            reason: Default::default(),
            exit: None,
        }],
    }
}

pub fn prod() -> EnvironmentKey {
    environment("shop/prod")
}

/// Returns a web service with a fixed number of frontends, after `change` has modified it.
pub fn count(count: u32, change: impl FnOnce(&mut Service)) -> Service {
    let mut service = Service {
        scale: Some(Scale {
            count,
            min: count,
            max: count,
        }),
        ..web()
    };
    change(&mut service);
    service
}

/// Returns a service whose frontend must never run twice, so it stops before its replacement
/// starts.
pub fn singleton() -> Service {
    count(1, |service| {
        service.singleton = true;
        service.deployment.minimum = 0;
        service.deployment.maximum = 100;
    })
}

/// Returns an agent service, which runs one frontend per node.
pub fn agent() -> Service {
    Service {
        agent: true,
        singleton: false,
        ..singleton()
    }
}
