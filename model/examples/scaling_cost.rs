//! Repeats one run of the planner, so that valgrind can count its instructions: `scaling_cost
//! SERVICES CHANGED ROUNDS`. Each service has ten frontends, and CHANGED services have new load
//! samples. ROUNDS = 0 measures only the setup, which is subtracted to get the cost of planning.
//! `./dev bench planning` runs this program. With `FLEET_UNMEASURED` set, no memory is measured.
//! With `placement` or `losses` instead of CHANGED, it repeats that on ten times as many nodes.

use std::{collections::BTreeMap, sync::Arc};

use fleet_model::{
    Command, Entry, State, Time,
    app::{autoscaling::Limits, environment::LoadedStatus},
    cluster::node::{Lease, Role},
    command::{NewBuild, Registration},
    ids::{
        AppName, Digest, EnvironmentKey, EnvironmentName, FrontendId, LoadedKey, NodeId,
        ServiceName,
    },
    manifest::{Manifest, Run, Service, Targets},
    placement::Placer,
    plan::{IngressObservation, Observations, memory, plan},
    process::frontend::{Desired, Frontend, Observed, Phase},
    scaling::{FrontendTraffic, FrontendUsage, Signals},
    status::losses,
    time::Millis,
};

const USAGE: &str = "usage: scaling_cost SERVICES CHANGED|placement|losses ROUNDS";
const FRONTENDS_PER_SERVICE: u32 = 10;
const SERVICES_PER_APP: u32 = 10;
const NODES: u64 = 100;
/// The time for which samples are reported, which is enough for a decision.
const SECONDS: u64 = 24;

fn main() -> Result<(), &'static str> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [services, work, rounds] = &arguments[..] else {
        return Err(USAGE);
    };
    let number = |text: &str| text.parse::<u32>().map_err(|_| USAGE);
    let (services, rounds) = (number(services)?, number(rounds)?);
    let repeat = |work: fn(&State)| {
        let cluster = Cluster::new(services, 10 * NODES);
        (0..rounds).for_each(|_| work(&cluster.state));
    };
    match work.as_str() {
        "placement" => repeat(place),
        "losses" => repeat(|state| assert_eq!(losses::of_nodes(state).next(), None)),
        changed => scale(services, number(changed)?, rounds),
    }
    Ok(())
}

fn place(state: &State) {
    let Frontend {
        loaded, service, ..
    } = expect_valid(state.frontends.values().next());
    assert!(Placer::of(state, state.now).place(loaded, service).is_ok());
}

fn scale(services: u32, changed: u32, rounds: u32) {
    let mut cluster = Cluster::new(services, NODES);
    // All services report, often enough for their samples to count as continuous.
    for second in (0..SECONDS).step_by(8) {
        cluster.report(second, services);
    }
    // Takes a snapshot of the samples so far, so that the plan evaluates only the services that
    // report afterwards.
    cluster.signals.snapshot(cluster.at(SECONDS));
    cluster.report(SECONDS, changed);
    let now = cluster.at(SECONDS);
    let observations = cluster.observations(now);
    let mut commands = 0;
    for _ in 0..rounds {
        commands += plan(&cluster.state, &observations, now).commands.len();
    }
    assert!(
        rounds == 0 || changed == 0 || commands > 0,
        "no service was scaled"
    );
}

struct Cluster {
    state: State,
    signals: Signals,
    nodes: Vec<NodeId>,
}

impl Cluster {
    /// Creates apps with ten active, healthy services each.
    fn new(services: u32, nodes: u64) -> Self {
        let mut state = State::genesis();
        for number in 1..=nodes {
            commit(
                &mut state,
                Command::RegisterNode(Registration {
                    name: format!("n{number}"),
                    address: format!("10.0.{}.{}:7400", number / 256, number % 256),
                    roles: Role::ALL.into(),
                    labels: [].into(),
                    architecture: "x86_64".to_owned(),
                    id: (number == 1).then_some(NodeId(1)),
                }),
            );
        }
        let mut cluster = Self {
            signals: Signals::new(state.now),
            nodes: state.nodes.keys().copied().collect(),
            state,
        };
        for id in &cluster.nodes {
            cluster.state.nodes[id].lease = Lease::Ready;
        }
        for app in 0..services.div_ceil(SERVICES_PER_APP) {
            cluster.add_app(app);
        }
        if std::env::var_os("FLEET_UNMEASURED").is_none() {
            cluster.measure();
        }
        cluster.state.update_cache();
        cluster
    }

    fn measure(&mut self) {
        let mut reports = memory::Reports::default();
        for node in &self.nodes {
            let processes = self
                .state
                .frontends_on(*node)
                .map(|it| (it.id, 64 << 20))
                .collect();
            reports.record(
                *node,
                memory::Report {
                    limit_bytes: 128 << 30,
                    own_bytes: 1 << 30,
                    processes,
                    ..memory::Report::default()
                },
            );
        }
        for command in reports.plan(&self.state, self.state.now) {
            commit(&mut self.state, command);
        }
    }

    fn add_app(&mut self, number: u32) {
        let key = key(number);
        let digest = Digest::parse(&format!("{number:064x}"));
        let commands = [
            Command::CreateApp {
                name: key.app.to_string(),
            },
            Command::SetLimits {
                environment: key.clone(),
                limits: Limits {
                    min: FRONTENDS_PER_SERVICE,
                    max: 100,
                },
            },
            Command::CreateBuild(NewBuild {
                app: key.app.clone(),
                name: "aaaa111".to_owned(),
                message: String::new(),
                digest: expect_valid(digest),
                size: 1,
                manifest: Arc::new(manifest()),
                stored_on: NodeId(1),
                environment: None,
                description: None,
                images: Vec::new(),
                layers: Vec::new(),
                commit: None,
            }),
            Command::RecordCopy {
                digest: expect_valid(Digest::parse(&format!("{number:064x}"))),
                node: self.nodes[1],
            },
            Command::Load {
                environment: key.clone(),
                reference: "aaaa111".to_owned(),
            },
        ];
        for command in commands {
            commit(&mut self.state, command);
        }
        let loaded = self.state.loaded_in(&key).map(|(key, _)| key.clone());
        let loaded = expect_valid(loaded.last());
        self.activate(&loaded);
    }

    /// Edits the state directly, because starting thousands of frontends with commands is slow.
    fn activate(&mut self, key: &LoadedKey) {
        let state = &mut self.state;
        if let Some(loaded) = state.loaded.get_mut(key) {
            loaded.status = LoadedStatus::Active;
        }
        if let Some(environment) = state.environments.get_mut(&key.environment) {
            environment.active = Some(key.release.clone());
        }
        for (service, slot) in manifest().services.into_keys().flat_map(|service| {
            (1..=FRONTENDS_PER_SERVICE).map(move |slot| (service.clone(), slot))
        }) {
            let id = state.next_id;
            state.next_id += 1;
            state.put_frontend(Frontend {
                id: FrontendId(id),
                loaded: key.clone(),
                service,
                slot,
                incarnation: 1,
                node: self.nodes[id as usize % self.nodes.len()],
                placed_at: Time(0),
                desired: Desired::Run,
                desired_since: Time(0),
                has_long_grace: false,
                observed: Observed {
                    phase: Phase::Healthy,
                    address: Some(format!("10.0.0.1:{id}")),
                    ..Observed::assigned(Time(0))
                },
                revision: 1,
            });
        }
    }

    fn at(&self, second: u64) -> Time {
        self.state.now.plus(Millis::seconds(second))
    }

    /// Reports the frontends of the first `services` services as using a full core each, so that
    /// they must be scaled up. `second` is the time since the setup.
    fn report(&mut self, second: u64, services: u32) {
        let now = self.at(second);
        let frontends = 1..=u64::from(services * FRONTENDS_PER_SERVICE);
        let mut usage_by_node: BTreeMap<NodeId, Vec<FrontendUsage>> = BTreeMap::new();
        for id in frontends.clone() {
            let node = self.nodes[id as usize % self.nodes.len()];
            usage_by_node.entry(node).or_default().push(FrontendUsage {
                frontend: FrontendId(id),
                sampled: now,
                cpu_usec: second * 1_000_000,
                memory_bytes: 64 << 20,
                processes: 4,
                listen_queue: 0,
            });
        }
        for (node, usage) in usage_by_node {
            self.signals.record_usage(&self.state, node, now, &usage);
        }
        let traffic: Vec<FrontendTraffic> = frontends
            .map(|id| FrontendTraffic {
                responses: 0,
                frontend: FrontendId(id),
                requests: 100,
                server_errors: 0,
                connection_errors: 0,
                in_flight: 2,
                waiting: 0,
                refused: 0,
                latency: vec![(40, 90), (60, 10)],
            })
            .collect();
        self.signals
            .record_traffic(&self.state, NodeId(1), 1, now, &traffic);
    }

    fn observations(&mut self, now: Time) -> Observations {
        let ingress = IngressObservation {
            last_seen: now,
            applied_route_version: self.state.route_version,
            ..IngressObservation::default()
        };
        let nodes = || self.nodes.iter().copied();
        Observations {
            workers: nodes().map(|node| (node, now)).collect(),
            ingresses: nodes()
                .map(|node| (node, [(1, ingress.clone())].into()))
                .collect(),
            signals: self.signals.snapshot(now),
            ..Observations::default()
        }
    }
}

/// Returns a manifest with ten services that are scaled by CPU.
fn manifest() -> Manifest {
    let service = Service {
        targets: Targets {
            cpu_percent: Some(50),
            ..Targets::default()
        },
        ..Service::new(Run::Argv(vec!["./web".to_owned()]))
    };
    let services = (0..SERVICES_PER_APP).map(|number| {
        let name = ServiceName::parse(&format!("service{number}"));
        (expect_valid(name.ok()), service.clone())
    });
    Manifest {
        services: services.collect(),
        ..Manifest::default()
    }
}

fn key(number: u32) -> EnvironmentKey {
    EnvironmentKey {
        app: expect_valid(AppName::parse(&format!("app{number}")).ok()),
        name: expect_valid(EnvironmentName::parse("prod").ok()),
    }
}

fn expect_valid<T>(name: Option<T>) -> T {
    match name {
        Some(name) => name,
        None => unreachable!("valid names"),
    }
}

fn commit(state: &mut State, command: Command) {
    let entry = Entry {
        index: state.index + 1,
        time: Time(state.now.0 + 1),
        request: None,
        actor: "bench".into(),
        command,
    };
    if let Err(rejection) = state.apply(entry) {
        unreachable!("{rejection}");
    }
}
