//! Repeats one planning pass in the middle of a rolling update, for an instruction counter:
//! `plan_cost FRONTENDS ROUNDS`. With 0 rounds it runs only the setup, so the difference between
//! two runs is the cost of planning. `./dev bench planning` runs it.

use std::sync::Arc;

use fleet_model::{
    Command, Entry, State, Time,
    app::autoscaling::Limits,
    cluster::node::Role,
    command::{NewBuild, Registration, Report},
    ids::{AppName, Digest, EnvironmentKey, EnvironmentName, NodeId, ServiceName},
    manifest::{Manifest, Run, Scale, Service},
    plan::{IngressObservation, Observations, plan},
    process::frontend::{Desired, Phase},
};

const NODES: u64 = 20;

fn main() -> Result<(), &'static str> {
    let mut arguments = std::env::args().skip(1).map(|text| text.parse::<u32>());
    let (Some(Ok(frontends)), Some(Ok(rounds))) = (arguments.next(), arguments.next()) else {
        return Err("usage: plan_cost FRONTENDS ROUNDS");
    };
    let mut cluster = Cluster::new(frontends);
    cluster.roll_half_way();
    cluster.state.update_cache();
    let observations = cluster.observations();
    let mut commands = 0;
    for _ in 0..rounds {
        let planned = plan(&cluster.state, &observations, cluster.state.now);
        commands += planned.commands.len();
    }
    assert!(
        commands > 0 || rounds == 0,
        "there was nothing to plan at that moment"
    );
    Ok(())
}

struct Cluster {
    state: State,
    frontends: u32,
}

impl Cluster {
    /// Creates twenty nodes and an active release whose frontends are all healthy.
    fn new(frontends: u32) -> Self {
        let mut cluster = Self {
            state: State::genesis(),
            frontends,
        };
        for number in 1..=NODES {
            cluster.commit(Command::RegisterNode(Registration {
                name: format!("n{number}"),
                address: format!("10.0.0.{number}:7400"),
                roles: Role::ALL.into(),
                labels: [].into(),
                architecture: "x86_64".to_owned(),
                id: (number == 1).then_some(NodeId(1)),
            }));
        }
        cluster.commit(Command::CreateApp {
            name: "shop".to_owned(),
        });
        cluster.commit(Command::SetLimits {
            environment: key(),
            limits: Limits {
                min: 1,
                max: 10_000,
            },
        });
        cluster.build("aaaa111", 1);
        cluster.build("bbbb222", 2);
        cluster.promote("aaaa111");
        cluster.settle(u32::MAX);
        cluster
    }

    /// Rolls out the second build until half of the frontends are replaced and one more has just
    /// become healthy.
    fn roll_half_way(&mut self) {
        self.promote("bbbb222");
        self.settle(self.frontends / 2);
        let next = self.healthy_reports().into_iter().next();
        if let Some(report) = next {
            self.commit(report);
        }
    }

    /// Plans and simulates the workers until no frontend is starting, or `max_healthy` more have
    /// become healthy.
    fn settle(&mut self, max_healthy: u32) {
        let mut healthy = 0;
        loop {
            let planned = plan(&self.state, &self.observations(), self.state.now);
            let stopped_reports = self.stopped_reports();
            let idle = planned.commands.is_empty() && stopped_reports.is_empty();
            for command in planned.commands.into_iter().chain(stopped_reports) {
                self.commit(command);
            }
            if !idle {
                continue;
            }
            let healthy_reports: Vec<Command> = self.healthy_reports();
            let remaining = (max_healthy - healthy) as usize;
            if healthy_reports.is_empty() || remaining == 0 {
                return;
            }
            for report in healthy_reports.into_iter().take(remaining) {
                self.commit(report);
                healthy += 1;
            }
        }
    }

    /// Returns a healthy report for each starting frontend.
    fn healthy_reports(&self) -> Vec<Command> {
        self.reports(Phase::Healthy, |desired, phase| {
            desired == Desired::Run && phase < Phase::Healthy
        })
    }

    fn stopped_reports(&self) -> Vec<Command> {
        self.reports(Phase::Stopped, |desired, phase| {
            desired == Desired::Stop && !phase.has_ended()
        })
    }

    fn reports(&self, next: Phase, is_selected: impl Fn(Desired, Phase) -> bool) -> Vec<Command> {
        let frontends = self.state.frontends.values();
        frontends
            .filter(|frontend| is_selected(frontend.desired, frontend.observed.phase))
            .map(|frontend| Command::Observe {
                node: frontend.node,
                reports: vec![Report {
                    frontend: frontend.id,
                    phase: next,
                    address: Some(format!("10.0.0.{}:{}", frontend.node, frontend.id)),
                    ports: [].into(),
                    listens: None,
                    home_status: None,
                    pid: None,
                    reason: Default::default(),
                    exit: None,
                }],
            })
            .collect()
    }

    fn observations(&self) -> Observations {
        let ingress = IngressObservation {
            last_seen: self.state.now,
            applied_route_version: self.state.route_version,
            ..IngressObservation::default()
        };
        let nodes = || self.state.nodes.keys().copied();
        Observations {
            workers: nodes().map(|node| (node, self.state.now)).collect(),
            ingresses: nodes()
                .map(|node| (node, [(1, ingress.clone())].into()))
                .collect(),
            ..Observations::default()
        }
    }

    fn build(&mut self, name: &str, number: u64) {
        let count = self.frontends;
        let service = Service {
            scale: Some(Scale {
                count,
                min: count,
                max: count,
            }),
            ..Service::new(Run::Argv(vec!["./web".to_owned()]))
        };
        let Ok(web) = ServiceName::parse("web") else {
            unreachable!("a valid name")
        };
        let manifest = Manifest {
            services: [(web, service)].into(),
            ..Manifest::default()
        };
        let Some(digest) = Digest::parse(&format!("{number:064x}")) else {
            unreachable!("64 digits")
        };
        self.commit(Command::CreateBuild(NewBuild {
            app: key().app,
            name: name.to_owned(),
            message: String::new(),
            digest: digest.clone(),
            size: 1,
            manifest: Arc::new(manifest),
            stored_on: NodeId(1),
            environment: None,
            description: None,
            images: Vec::new(),
            layers: Vec::new(),
            commit: None,
        }));
        let second = self.state.nodes.keys().copied().nth(1).unwrap_or(NodeId(1));
        self.commit(Command::RecordCopy {
            digest,
            node: second,
        });
    }

    fn promote(&mut self, name: &str) {
        self.commit(Command::Promote {
            environment: key(),
            reference: Some(name.to_owned()),
            force: false,
        });
    }

    fn commit(&mut self, command: Command) {
        let entry = Entry {
            index: self.state.index + 1,
            time: Time(self.state.now.0 + 1),
            request: None,
            actor: "bench".into(),
            command,
        };
        if let Err(rejection) = self.state.apply(entry) {
            assert_eq!(rejection.code.as_str(), "STALE", "{rejection}");
        }
    }
}

fn key() -> EnvironmentKey {
    match (AppName::parse("shop"), EnvironmentName::parse("prod")) {
        (Ok(app), Ok(name)) => EnvironmentKey { app, name },
        _ => unreachable!("valid names"),
    }
}
