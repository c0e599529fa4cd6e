//! A small simulated cluster whose workers and ingresses never fail.

use std::sync::Arc;

use fleet_model::{
    Command, State,
    cluster::node::{Capability, Facts, Role},
    command::{EnvironmentOptions, JobCommand, NewBuild, Registration, Report, Setting},
    ids::NodeId,
    manifest::{Manifest, Port, Run, Scheme, Service, ServiceMount, Storage},
    plan::{IngressObservation, Observations},
    process::assignment::VOLUMES_CAPABILITY,
    process::frontend::{Desired, Phase},
    process::job::{JobOptions, JobSpec, Origin},
    rules::cloning::{self, NewClone},
};

use super::arbitrary::{app, digest, environment, service};

/// Returns the commands that create two nodes and an app, request a job, and begin to activate a
/// release.
pub(super) fn setup_commands() -> Vec<Command> {
    let environment = environment("shop", "prod");
    let mut commands = vec![Command::InitCluster {
        id: "c1".to_owned(),
        name: "demo".to_owned(),
        domain: "localhost".to_owned(),
    }];
    commands.extend((1..=2_u64).map(|id| {
        Command::RegisterNode(Registration {
            name: format!("n{id}"),
            address: format!("10.0.0.{id}:7400"),
            // Only n1 has the first role, `control`, which stores the archives of builds. So a
            // single copy makes a build available.
            roles: Role::ALL.into_iter().skip(id as usize - 1).collect(),
            labels: [("zone".to_owned(), format!("z{id}"))].into(),
            architecture: "x86_64".to_owned(),
            id: (id == 1).then_some(NodeId(1)),
        })
    }));
    commands.push(Command::CreateApp {
        name: "shop".to_owned(),
    });
    commands.push(create_build("shop", web()));
    commands.push(Command::Load {
        environment: environment.clone(),
        reference: "037205f".to_owned(),
    });
    commands.push(Command::Job(Box::new(JobCommand::Run {
        spec: Box::new(JobSpec {
            environment: environment.clone(),
            service: service("web"),
            command: Run::Shell("migrate".to_owned()),
            origin: Origin::Command {
                detached: true,
                terminal: None,
            },
            options: JobOptions::default(),
        }),
        release: "037205f".to_owned(),
    })));
    // Recycling replaces unhealthy frontends.
    commands.push(Command::Set(Setting::Recycling(environment.clone(), true)));
    commands.push(Command::Activate {
        environment,
        reference: "037205f".to_owned(),
        now: false,
    });
    commands
}

/// Returns the commands that start an app with a volume, and begin to clone its environment.
pub(super) fn data_commands() -> Vec<Command> {
    let facts = Facts {
        version: "0.3.0".to_owned(),
        boot: "b1".to_owned(),
        cpu_millicores: 8_000,
        memory_bytes: 8 << 30,
        capabilities: vec![Capability {
            name: VOLUMES_CAPABILITY.to_owned(),
            enforced: true,
            detail: String::new(),
        }],
    };
    let mut web = web();
    web.runtime.mounts.push(ServiceMount {
        storage: Storage::Volume("uploads".to_owned()),
        path: "/uploads".to_owned(),
        read_only: false,
    });
    let prod = environment("blog", "prod");
    let clone = NewClone {
        app: app("blog"),
        name: "staging".to_owned(),
        origin: cloning::Origin {
            environment: Some(prod.name.clone()),
            ..cloning::Origin::default()
        },
        scripts: None,
        base_url: String::new(),
    };
    vec![
        Command::RecordFacts {
            node: NodeId(1),
            facts,
        },
        Command::CreateApp {
            name: "blog".to_owned(),
        },
        create_build("blog", web),
        Command::Load {
            environment: prod,
            reference: "037205f".to_owned(),
        },
        Command::CloneEnvironment {
            clone: Box::new(clone),
            options: EnvironmentOptions::default(),
        },
    ]
}

fn create_build(app_name: &str, web: Service) -> Command {
    Command::CreateBuild(NewBuild {
        app: app(app_name),
        name: "037205f".to_owned(),
        message: "first".to_owned(),
        digest: digest(1),
        size: 10,
        manifest: Arc::new(Manifest {
            text: "services: {}".to_owned(),
            services: [(service("web"), web)].into(),
            ..Manifest::default()
        }),
        stored_on: NodeId(1),
        environment: None,
        description: None,
        images: Vec::new(),
        layers: Vec::new(),
        commit: None,
    })
}

/// Returns observations in which every node is alive and has applied the latest route table.
pub(super) fn observations(state: &State) -> Observations {
    let ingress = IngressObservation {
        last_seen: state.now,
        applied_route_version: state.route_version,
        ..IngressObservation::default()
    };
    Observations {
        workers: state.nodes.keys().map(|id| (*id, state.now)).collect(),
        ingresses: state
            .nodes
            .keys()
            // Each node has one ingress process, with the id 1.
            .map(|id| (*id, [(1, ingress.clone())].into()))
            .collect(),
        ..Observations::default()
    }
}

/// Returns the reports of workers that have started and stopped all frontends as desired.
pub(super) fn worker_reports(state: &State) -> Vec<Command> {
    let report = |frontend: &fleet_model::process::frontend::Frontend| {
        let phase = match (frontend.desired, frontend.observed.phase) {
            (Desired::Run, Phase::Assigned | Phase::Fetching | Phase::Starting) => Phase::Healthy,
            (Desired::Stop, phase) if !phase.has_ended() => Phase::Stopped,
            _ => return None,
        };
        let report = Report {
            frontend: frontend.id,
            phase,
            address: Some(format!("10.0.0.{}:{}", frontend.node, frontend.id)),
            ports: [].into(),
            listens: None,
            home_status: None,
            pid: Some(4),
            reason: Default::default(),
            exit: None,
        };
        Some(Command::Observe {
            node: frontend.node,
            reports: vec![report],
        })
    };
    state.frontends.values().filter_map(report).collect()
}

fn web() -> Service {
    Service {
        port: Some(Port {
            scheme: Scheme::Http,
            number: 8080,
        }),
        ..Service::new(Run::Argv(vec!["./web".to_owned()]))
    }
}
