//! A simulated cluster under load. Each second, agents report CPU use, ingresses report requests,
//! and the planner runs.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    Command, Time,
    app::autoscaling::{Decision, Limits, PolicyKind},
    app::environment::Loaded,
    command::{AutoscalingChange, NewBuild, Report, TargetsChange},
    ids::{EnvironmentKey, FrontendId, LoadedKey, NodeId},
    manifest::Service,
    plan::{IngressObservation, Observations, Plan},
    process::frontend::{Desired, Phase},
    scaling::{FrontendTraffic, FrontendUsage, Signals},
    time::Millis,
};

use crate::common::{CheckedState, app, digest, environment, manifest, registration, service, web};

pub struct Cluster {
    pub checked: CheckedState,
    pub observations: Observations,
    pub signals: Signals,
    pub now: Time,
    pub nodes: u64,
    /// The time from placement until a frontend is healthy.
    pub start_up: Millis,
    /// The CPU demand of the environment, in millicores. Each frontend can use one core.
    pub demand: u64,
    /// Replaces the traffic that follows from `demand`.
    pub waiting: Option<Waiting>,
    /// The nodes whose agent sends no usage reports.
    pub muted_agents: BTreeSet<NodeId>,
    /// The nodes whose ingress sends no traffic reports.
    pub muted_ingresses: BTreeSet<NodeId>,
    pub last_plan: Plan,
    cpu_usec: BTreeMap<FrontendId, u64>,
    in_flight: BTreeMap<FrontendId, u64>,
}

/// The load of an app whose frontends each serve 20 requests per second, in 100 ms unless they queue.
#[derive(Clone, Copy)]
pub struct Waiting {
    pub rate: u64,
    /// The requests per second that the database serves.
    pub database: u64,
}

impl Waiting {
    fn served(self, frontends: u64) -> u64 {
        self.rate.min(self.database).min(20 * frontends)
    }

    /// Returns the traffic of the whole service, as that of one frontend.
    fn traffic(self, frontend: FrontendId, frontends: u64) -> FrontendTraffic {
        let served = self.served(frontends);
        let bucket = if served < self.rate { 80 } else { 62 };
        FrontendTraffic {
            responses: 0,
            frontend,
            requests: self.rate,
            server_errors: 0,
            connection_errors: 0,
            in_flight: 0,
            waiting: 0,
            refused: self.rate - served,
            latency: vec![(bucket, served as u32)],
        }
    }
}

pub const SECOND: Millis = Millis::seconds(1);

pub fn prod() -> EnvironmentKey {
    environment("shop/prod")
}

impl Cluster {
    /// Three nodes, scaling limits of 2 to 20 frontends, and release `aaaa111` active with two
    /// healthy frontends.
    pub fn new() -> Self {
        Self::with_service(web())
    }

    pub fn with_service(spec: Service) -> Self {
        let mut cluster = Self {
            checked: CheckedState::new(),
            observations: Observations::default(),
            signals: Signals::new(Time(0)),
            // A realistic timestamp.
            now: Time(1_700_000_000_000),
            nodes: 3,
            start_up: Millis::seconds(2),
            demand: 200,
            waiting: None,
            muted_agents: BTreeSet::new(),
            muted_ingresses: BTreeSet::new(),
            last_plan: Plan::default(),
            cpu_usec: BTreeMap::new(),
            in_flight: BTreeMap::new(),
        };
        cluster.elect_leader();
        for number in 1..=cluster.nodes {
            cluster.commit(Command::RegisterNode(registration(
                number,
                (number == 1).then_some(1),
            )));
        }
        cluster.commit(Command::CreateApp {
            name: "shop".to_owned(),
        });
        cluster.commit(Command::SetLimits {
            environment: prod(),
            limits: Limits { min: 2, max: 20 },
        });
        cluster.build("aaaa111", 1, spec);
        cluster.promote("aaaa111");
        cluster.advance(45);
        assert_eq!(cluster.count(), 2, "the service starts with two frontends");
        cluster
    }

    /// Simulates a new leader, which has received no heartbeats or load samples yet.
    pub fn elect_leader(&mut self) {
        self.signals = Signals::new(self.now);
        self.observations = Observations {
            since: self.now,
            ..Observations::default()
        };
    }

    pub fn commit(&mut self, command: Command) {
        let result = self.checked.commit(self.now, command);
        assert!(result.is_ok(), "{result:?}");
    }

    /// Creates a build with the service `web`, stored on all nodes. `number` determines its digest.
    pub fn build(&mut self, name: &str, number: u64, spec: Service) {
        self.commit(Command::CreateBuild(NewBuild {
            app: app("shop"),
            name: name.to_owned(),
            message: "a change".to_owned(),
            digest: digest(number),
            size: 10,
            manifest: manifest(&[("web", spec)]),
            stored_on: NodeId(1),
            environment: None,
            description: None,
            images: Vec::new(),
            layers: Vec::new(),
            commit: None,
        }));
        for node in 2..=self.nodes {
            self.commit(Command::RecordCopy {
                digest: digest(number),
                node: NodeId(node),
            });
        }
    }

    /// Starts a deploy of the build `name`.
    pub fn promote(&mut self, name: &str) {
        self.commit(Command::Promote {
            environment: prod(),
            reference: Some(name.to_owned()),
            force: false,
        });
    }

    pub fn policy(&mut self, kind: PolicyKind) {
        self.set(AutoscalingChange::Policy(kind));
    }

    /// Selects the `target` policy with this CPU target.
    pub fn target(&mut self, cpu_percent: u32) {
        self.policy(PolicyKind::Target);
        self.set(AutoscalingChange::Targets(TargetsChange {
            cpu_percent: Some(Some(cpu_percent)),
            ..TargetsChange::default()
        }));
    }

    pub fn set(&mut self, change: AutoscalingChange) {
        self.commit(Command::SetAutoscaling {
            environment: prod(),
            change,
        });
    }

    pub fn advance(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.tick());
    }

    /// Runs until `done`, for at most `max` seconds, and returns the seconds elapsed.
    pub fn run_until(&mut self, max: u64, done: impl Fn(&Self) -> bool) -> u64 {
        for passed in 0..max {
            if done(self) {
                return passed;
            }
            self.tick();
        }
        panic!(
            "not within {max} seconds; decisions: {:#?}",
            self.decision_lines()
        );
    }

    pub fn tick(&mut self) {
        self.now = self.now.plus(SECOND);
        self.simulate_workers();
        self.report_load();
        self.plan();
    }

    fn simulate_workers(&mut self) {
        let reports: Vec<Command> = self
            .checked
            .state
            .frontends
            .values()
            .filter_map(|frontend| {
                let ready = frontend.placed_at.plus(self.start_up) <= self.now;
                let phase = match (frontend.desired, frontend.observed.phase) {
                    (Desired::Run, phase) if phase < Phase::Healthy && ready => Phase::Healthy,
                    (Desired::Stop, phase) if !phase.has_ended() => Phase::Stopped,
                    _ => return None,
                };
                Some(Command::Observe {
                    node: frontend.node,
                    reports: vec![Report {
                        frontend: frontend.id,
                        phase,
                        address: Some(format!("10.0.0.{}:{}", frontend.node, frontend.id)),
                        ports: [].into(),
                        listens: None,
                        home_status: None,
                        pid: None,
                        reason: Default::default(),
                        exit: None,
                    }],
                })
            })
            .collect();
        reports.into_iter().for_each(|report| self.commit(report));
    }

    /// Spreads the load evenly, and reports it from all agents and ingresses that are not muted.
    fn report_load(&mut self) {
        let state = &self.checked.state;
        let active = state.environments[&prod()].active.as_ref();
        let serves = |release| {
            let rollout = state.rollouts.get(&prod());
            active == Some(release) || rollout.is_some_and(|rollout| rollout.is_promoting(release))
        };
        let healthy: Vec<(FrontendId, NodeId, bool)> = state
            .frontends
            .values()
            .filter(|frontend| frontend.healthy())
            .map(|frontend| {
                let serves = serves(&frontend.loaded.release);
                (frontend.id, frontend.node, serves)
            })
            .collect();
        let serving = || healthy.iter().filter(|(.., serves)| *serves);
        let offered = self.demand / serving().count().max(1) as u64;
        // A request that waits uses 1 ms of CPU.
        let count = serving().count().max(1) as u64;
        let share = self
            .waiting
            .map_or(offered.min(1000), |it| it.served(count) / count);
        let listen_queue = self
            .waiting
            .map_or(0, |it| (it.rate - it.served(count)) as u32);
        let in_flight = offered / 100;
        let mut previous_in_flight = BTreeMap::new();
        for (id, ..) in serving() {
            *self.cpu_usec.entry(*id).or_default() += share * 1000;
            previous_in_flight.insert(*id, self.in_flight.insert(*id, in_flight).unwrap_or(0));
        }
        for node in (1..=self.nodes).map(NodeId) {
            let of_node = || healthy.iter().filter(|(_, on, _)| *on == node);
            let usage: Vec<FrontendUsage> = of_node()
                .map(|(frontend, ..)| FrontendUsage {
                    frontend: *frontend,
                    sampled: self.now,
                    cpu_usec: self.cpu_usec.get(frontend).copied().unwrap_or(0),
                    memory_bytes: 64 << 20,
                    processes: 1,
                    listen_queue,
                })
                .collect();
            if !self.muted_agents.contains(&node) {
                self.signals
                    .record_usage(&self.checked.state, node, self.now, &usage);
            }
            // A request uses 10 ms of CPU, and each node gets an equal share. Requests that a
            // frontend cannot serve queue in the first ingress. Waiting clients send no more, so
            // the requests sent are those served plus the growth of the queue.
            let traffic: Vec<FrontendTraffic> = serving()
                .map(|(frontend, ..)| {
                    let served = share / 10 / self.nodes;
                    let first = node == NodeId(1);
                    let sent = (served + in_flight).saturating_sub(previous_in_flight[frontend]);
                    FrontendTraffic {
                        responses: 0,
                        frontend: *frontend,
                        requests: if first { sent } else { served },
                        server_errors: 0,
                        connection_errors: 0,
                        in_flight: if first { in_flight } else { 0 },
                        waiting: 0,
                        refused: 0,
                        latency: vec![(40, 1)],
                    }
                })
                .collect();
            let traffic = self.waiting.map_or(traffic, |it| {
                let count = serving().count().min(self.count() as usize) as u64;
                let last = serving().next_back().filter(|(id, ..)| {
                    let (state, it) = (&self.checked.state, &self.checked.state.frontends[id]);
                    node == NodeId(1)
                        && state.loaded[&it.loaded].manifest.services[&it.service].public()
                });
                Vec::from_iter(last.map(|(id, ..)| it.traffic(*id, count)))
            });
            if !self.muted_ingresses.contains(&node) {
                self.signals
                    .record_traffic(&self.checked.state, node, 1, self.now, &traffic);
            }
        }
    }

    pub fn plan(&mut self) {
        let ingress = IngressObservation {
            last_seen: self.now,
            applied_route_version: self.checked.state.route_version,
            ..IngressObservation::default()
        };
        let nodes = || (1..=self.nodes).map(NodeId);
        self.observations.workers = nodes().map(|node| (node, self.now)).collect();
        self.observations.ingresses = nodes()
            .map(|node| (node, [(1, ingress.clone())].into()))
            .collect();
        self.signals.forget(&self.checked.state);
        self.observations.signals = self.signals.snapshot(self.now);
        self.last_plan = self.checked.settle(&self.observations, self.now);
    }

    pub fn active(&self) -> (LoadedKey, &Loaded) {
        let state = &self.checked.state;
        let release = state.environments[&prod()].active.clone().unwrap();
        let key = LoadedKey {
            environment: prod(),
            release,
        };
        let loaded = &state.loaded[&key];
        (key, loaded)
    }

    /// Returns the desired number of frontends of the active release.
    pub fn count(&self) -> u32 {
        self.active().1.desired[&service("web")]
    }

    /// Returns the number of healthy frontends of all releases.
    pub fn healthy(&self) -> u32 {
        let frontends = self.checked.state.frontends.values();
        frontends.filter(|frontend| frontend.healthy()).count() as u32
    }

    pub fn decisions(&self) -> Vec<Decision> {
        let history = self.active().1.scaling.get(&service("web"));
        history.map_or_else(Vec::new, |history| {
            history.decisions.iter().cloned().collect()
        })
    }

    /// Returns the decisions as text, oldest first.
    pub fn decision_lines(&self) -> Vec<String> {
        self.decisions().iter().map(Decision::line).collect()
    }

    /// How often the count changed.
    pub fn changes(&self) -> usize {
        let changes = self.decisions();
        changes.iter().filter(|d| d.from != d.to).count()
    }
}
