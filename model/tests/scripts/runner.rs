//! Executes the lines of a test script on the state of a cluster with simulated workers.

use fleet_model::{
    Command, Outcome, Rejection, Time,
    app::autoscaling::Limits,
    command::{
        AccessChange, CertificateChange, EnvironmentOptions, NewBuild, NodeChange, Report, Scale,
        Setting, VariableChange,
    },
    ids::{EnvironmentKey, NodeId},
    manifest::Service,
    network::Network,
    plan::{IngressObservation, Observations},
    process::frontend::{Desired, Exit, Frontend, Phase},
    rules::report::Waiting,
    time::Millis,
};

use super::{orders, show};
use crate::common::{
    CheckedState, app, change, digest, drain, environment, manifest, registration, web,
};

pub struct Runner {
    pub checked: CheckedState,
    now: Time,
    observations: Observations,
    /// A counter that makes digests and request ids unique.
    sequence: u64,
    /// The id of the first event that is not in the output yet.
    next_event: u64,
}

impl Runner {
    pub fn new() -> Self {
        Self {
            checked: CheckedState::new(),
            now: Time(0),
            observations: Observations::default(),
            sequence: 0,
            next_event: 1,
        }
    }

    /// Executes one line and returns its output.
    pub fn execute(&mut self, line: &str) -> Vec<String> {
        self.now = self.now.plus(Millis::seconds(1));
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut lines = match words.as_slice() {
            ["describe", env] => show::describe(&self.checked.state, &key(env)),
            ["routes", env] => show::routes(&self.checked.state, &key(env)),
            ["orders"] => orders::show(&self.checked.state),
            ["wait", span] => {
                self.now = self.now.plus(Millis::seconds(span.parse().unwrap()));
                show::waiting(&self.plan())
            }
            ["plan"] => show::waiting(&self.plan()),
            ["confirm"] => {
                self.confirm();
                show::waiting(&self.plan())
            }
            ["work"] => {
                self.work(None);
                show::waiting(&self.plan())
            }
            // Only one frontend makes progress.
            ["one"] => {
                self.plan();
                let first = self.reports(None).into_iter().next();
                self.checked.commit(self.now, first.unwrap()).unwrap();
                show::waiting(&self.plan())
            }
            ["fail", name, output @ ..] => {
                self.work(Some((name, &output.join(" "))));
                show::waiting(&self.plan())
            }
            words => show::result(&self.submit(words)),
        };
        let state = &self.checked.state;
        let events = state.events.range(self.next_event..);
        lines.extend(events.map(|(_, event)| format!("* {}", event.message)));
        self.next_event = state.next_event;
        lines
    }

    fn submit(&mut self, words: &[&str]) -> Result<Outcome, Rejection> {
        let command = match words {
            ["nodes", count] => return self.nodes(count.parse().unwrap()),
            ["build", name, message @ ..] => self.build(web(), name, &message.join(" ")),
            // A build with custom domains.
            ["domains", domains, "build", name, message @ ..] => {
                let domains = domains.split(',').map(str::to_owned).collect();
                let service = Service { domains, ..web() };
                self.build(service, name, &message.join(" "))
            }
            // A build with a whitelist in its manifest.
            ["networks", networks, "build", name, message @ ..] => {
                let whitelist = networks.split(',').map(str::to_owned).collect();
                let service = Service { whitelist, ..web() };
                self.build(service, name, &message.join(" "))
            }
            ["whitelist", ..] | ["env", "whitelist", ..] => whitelist_command(words)?,
            _ => match orders::command(&self.checked.state, words) {
                Some(command) => command,
                None => command(words),
            },
        };
        self.sequence += 1;
        let request = format!("line-{}", self.sequence);
        self.checked.request(self.now, Some(&request), command)
    }

    /// Creates a cluster with `count` nodes.
    fn nodes(&mut self, count: u64) -> Result<Outcome, Rejection> {
        let init = Command::InitCluster {
            id: "c1".to_owned(),
            name: "demo".to_owned(),
            domain: "localhost".to_owned(),
        };
        let result = self.checked.commit(self.now, init);
        for number in 1..=count {
            let requested = registration(number, (number == 1).then_some(1));
            self.checked
                .commit(self.now, Command::RegisterNode(requested))?;
        }
        self.confirm();
        self.plan();
        result
    }

    fn build(&mut self, service: Service, name: &str, message: &str) -> Command {
        self.sequence += 1;
        Command::CreateBuild(NewBuild {
            app: app("shop"),
            name: name.to_owned(),
            message: message.to_owned(),
            digest: digest(self.sequence),
            size: 1_024,
            manifest: manifest(&[("web", service)]),
            stored_on: NodeId(1),
            environment: None,
            description: None,
            images: Vec::new(),
            layers: Vec::new(),
            commit: None,
        })
    }

    /// Records heartbeats and runs the planner. Returns what it still waits for.
    fn plan(&mut self) -> Vec<Waiting> {
        for node in self.checked.state.nodes.keys() {
            self.observations.workers.insert(*node, self.now);
            for processes in self.observations.ingresses.get_mut(node).into_iter() {
                processes
                    .values_mut()
                    .for_each(|ingress| ingress.last_seen = self.now);
            }
        }
        self.checked.settle(&self.observations, self.now).waiting
    }

    /// All ingresses confirm the newest route table.
    fn confirm(&mut self) {
        let ingress = IngressObservation {
            last_seen: self.now,
            applied_route_version: self.checked.state.route_version,
            ..IngressObservation::default()
        };
        for node in self.checked.state.nodes.keys() {
            self.observations
                .ingresses
                .insert(*node, [(1, ingress.clone())].into());
        }
    }

    /// Simulates workers, blob replication and ingresses until nothing is left to do. Frontends of
    /// the release in `failing` exit immediately with the given output.
    fn work(&mut self, failing: Option<(&str, &str)>) {
        for _ in 0..40 {
            self.plan();
            self.confirm();
            self.plan();
            let mut work = self.copies();
            work.extend(self.reports(failing));
            if work.is_empty() {
                return;
            }
            for command in work {
                self.checked.commit(self.now, command).unwrap();
            }
            self.now = self
                .now
                .plus(Millis(if failing.is_some() { 5_000 } else { 100 }));
        }
        panic!("the workers do not settle");
    }

    /// Returns the commands that record the copies of blobs that the nodes should fetch.
    fn copies(&self) -> Vec<Command> {
        let state = &self.checked.state;
        let copy = |node: NodeId| {
            let wanted = fleet_model::rules::copies::to_fetch(state, node);
            wanted
                .into_iter()
                .map(move |digest| Command::RecordCopy { digest, node })
        };
        state.nodes.keys().copied().flat_map(copy).collect()
    }

    /// Returns the workers' next report for each frontend that has yet to start or stop. `failing`
    /// is a release name and the output with which its frontends fail; ` / ` separates lines.
    fn reports(&self, failing: Option<(&str, &str)>) -> Vec<Command> {
        let state = &self.checked.state;
        let fails = |frontend: &Frontend| {
            let name = state
                .loaded
                .get(&frontend.loaded)
                .map(|loaded| loaded.name.as_str());
            failing
                .filter(|(failing, _)| name == Some(*failing))
                .map(|(_, output)| output)
        };
        let report = |frontend: &Frontend| {
            let phase = match (frontend.desired, frontend.observed.phase) {
                (Desired::Stop, phase) if !phase.has_ended() => Phase::Stopped,
                (_, phase) if phase.has_ended() => return None,
                (Desired::Run, _) if fails(frontend).is_some() => Phase::Failed,
                (Desired::Run, phase) if phase < Phase::Healthy => Phase::Healthy,
                _ => return None,
            };
            let exit = fails(frontend)
                .filter(|_| phase == Phase::Failed)
                .map(|output| Exit {
                    code: Some(1),
                    signal: None,
                    out_of_memory: false,
                    output: output.split(" / ").map(str::to_owned).collect(),
                });
            let report = Report {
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
                reason: exit.as_ref().map(Exit::cause).unwrap_or_default(),
                exit,
            };
            Some(Command::Observe {
                node: frontend.node,
                reports: vec![report],
            })
        };
        state.frontends.values().filter_map(report).collect()
    }
}

fn key(env: &str) -> EnvironmentKey {
    environment(&format!("shop/{env}"))
}

fn command(words: &[&str]) -> Command {
    let reference = |text: &str| text.to_owned();
    let on = |word: &str| word == "ON";
    match words {
        ["cert", env, name] => Command::Certificate(Box::new(CertificateChange::Choose {
            environment: key(env),
            name: (*name).into(),
        })),
        ["app", name] => Command::CreateApp {
            name: reference(name),
        },
        ["env", "create", name] => Command::CreateEnvironment {
            app: app("shop"),
            name: reference(name),
            options: EnvironmentOptions::default(),
        },
        ["env", "destroy", name] => Command::DestroyEnvironment {
            environment: key(name),
        },
        ["default-env", name] => Command::SetDefaultEnvironment {
            environment: key(name),
        },
        ["release", "destroy", name] => Command::DestroyBuild {
            app: app("shop"),
            reference: reference(name),
        },
        ["load", env, requested] => Command::Load {
            environment: key(env),
            reference: reference(requested),
        },
        ["activate", env, requested, rest @ ..] => Command::Activate {
            environment: key(env),
            reference: reference(requested),
            now: rest == ["--now"],
        },
        ["deactivate", env] => Command::Deactivate {
            environment: key(env),
        },
        ["unload", env, requested] => Command::Unload {
            environment: key(env),
            reference: reference(requested),
        },
        ["limits", env, min, max] => Command::SetLimits {
            environment: key(env),
            limits: Limits {
                min: min.parse().unwrap(),
                max: max.parse().unwrap(),
            },
        },
        ["desired", env, count] => Command::SetDesired {
            environment: key(env),
            reference: None,
            count: count.parse().unwrap(),
        },
        ["protected", env, word] => Command::Set(Setting::Protected(key(env), on(word))),
        ["maintenance", env, word] => Command::Set(Setting::Maintenance(key(env), on(word))),
        ["drain", node, word] => drain(NodeId(node.parse().unwrap()), on(word)),
        ["drain", node, "ON", seconds] => change(
            NodeId(node.parse().unwrap()),
            NodeChange::Drain {
                deadline: Some(Millis::seconds(seconds.parse().unwrap())),
            },
        ),
        ["leave", node] => change(NodeId(node.parse().unwrap()), NodeChange::Leave),
        ["remove", node, rest @ ..] => change(
            NodeId(node.parse().unwrap()),
            NodeChange::Remove {
                force: rest == ["--force"],
            },
        ),
        ["set", env, name, value] => Command::SetVariables {
            environment: key(env),
            change: VariableChange {
                set: [((*name).into(), (*value).into())].into(),
                ..VariableChange::default()
            },
        },
        ["unset", env, name] => Command::SetVariables {
            environment: key(env),
            change: VariableChange {
                unset: [(*name).into()].into(),
                ..VariableChange::default()
            },
        },
        ["promote", env, rest @ ..] => Command::Promote {
            environment: key(env),
            reference: rest.first().copied().map(reference),
            force: rest.contains(&"--force"),
        },
        ["rollback", env, rest @ ..] => Command::Rollback {
            environment: key(env),
            reference: rest.first().copied().map(reference),
        },
        ["cancel", env] => Command::CancelRollout {
            environment: key(env),
        },
        ["guard", env, seconds] => Command::Set(Setting::Guard(
            key(env),
            Millis::seconds(seconds.parse().unwrap()),
        )),
        ["restart", env] => Command::Restart {
            environment: key(env),
            service: None,
        },
        ["scale", env, service, count] => Command::Scale(Scale {
            count: Some(count.parse().unwrap()),
            ..unchanged_scale(env, service)
        }),
        ["scale", env, service, "within", min, max] => Command::Scale(Scale {
            min: Some(min.parse().unwrap()),
            max: Some(max.parse().unwrap()),
            ..unchanged_scale(env, service)
        }),
        _ => panic!("{words:?} is not a script command"),
    }
}

fn whitelist_command(words: &[&str]) -> Result<Command, Rejection> {
    let change = match words {
        ["whitelist", "create", name] => AccessChange::Create {
            name: (*name).into(),
        },
        ["whitelist", "destroy", name] => AccessChange::Destroy {
            name: (*name).into(),
        },
        ["whitelist", "allow", name, network] => AccessChange::Allow {
            name: (*name).into(),
            network: Network::parse_argument(network)?,
        },
        ["whitelist", "revoke", name, network] => AccessChange::Revoke {
            name: (*name).into(),
            network: Network::parse_argument(network)?,
        },
        ["env", "whitelist", env, name] => AccessChange::Choose {
            environment: key(env),
            name: (*name).into(),
        },
        _ => panic!("{words:?} is not a script command"),
    };
    Ok(Command::Access(Box::new(change)))
}

fn unchanged_scale(env: &str, service: &str) -> Scale {
    Scale {
        environment: key(env),
        service: service.to_owned(),
        count: None,
        min: None,
        max: None,
        cpu_millicores: None,
        memory_bytes: None,
    }
}
