//! Moves: random actions that choose from the existing objects, so that sequences reach deep
//! states.

mod strategies;

pub use strategies::any_move;

use fleet_model::{
    Command, Time,
    app::autoscaling::Limits,
    cluster::node::{Lease, Role, Vote},
    command::{
        Advance, BuildReport, BuildStepResult, EnvironmentOptions, LoadResult, NewBuild,
        NodeChange, Report, Setting, VariableChange,
    },
    ids::{EnvironmentKey, LoadedKey, NodeId},
    manifest::Scale,
    plan::{IngressObservation, Observations, plan},
    process::frontend::{Exit, Phase},
    time::Millis,
};
use proptest::{prelude::*, sample::Index, sample::select};

use crate::builds::build_with_step;
use crate::common::{
    CheckedState, app, change, digest, drain, environment, manifest, registration, removal, web,
};

#[derive(Clone, Debug)]
pub enum Move {
    Command(Command),
    /// A command with one of a few request ids, so that some are retries.
    CommandWithId(u8, Command),
    /// Changes a node's liveness status from the first value to the second.
    Mark(NodeId, Lease, Lease),
    /// A user command for one of the releases that are loaded in an environment.
    OnLoaded(Index, LoadedCommand),
    /// A worker reports the phase of a frontend, and the last digit of its port (0: no address).
    Report(Index, Phase, u8),
    /// A report of a build step: which step, how many attempts before the current one the report is
    /// from, and whether it succeeded.
    EndStep(Index, u32, bool),
    /// A planner command for one of the rollouts or loaded releases.
    Decide(Index, PlannerCommand),
    /// Plans and commits all commands.
    Plan,
    /// Plans, then commits one command of the new plan and one of an older plan.
    PlanLate(Index, Index),
    /// Plans until a plan is empty.
    Settle,
    /// The node at this position stops sending heartbeats.
    Silence(u64),
    Reconnect(u64),
    /// The ingress of the node at this position confirms the newest route table.
    Confirm(u64),
    /// The time advances by this many milliseconds.
    Wait(u64),
    NewLeader,
    /// The clock is set back by this many milliseconds.
    ClockBack(u64),
}

#[derive(Clone, Copy, Debug)]
pub enum LoadedCommand {
    Activate,
    ActivateNow,
    Unload,
    Load,
    /// Sets the desired number of frontends.
    Count(u32),
}

/// Planner commands, whether valid in the current state or not.
#[derive(Clone, Copy, Debug)]
pub enum PlannerCommand {
    Switch,
    /// All ingresses have confirmed the new routes.
    Confirmed,
    /// The last requests to the old release have ended.
    Drained,
    Fail,
    /// A release has finished loading.
    Running,
    LoadFailed,
    /// A release has finished unloading.
    Gone,
}

/// A cluster, its log, and the leader's observations.
#[derive(Debug)]
pub struct Run {
    pub checked: CheckedState,
    now: Time,
    observations: Observations,
    silent: Vec<NodeId>,
    /// The commands of all earlier plans.
    planned: Vec<Command>,
}

impl Run {
    /// Three nodes and an app with two environments, two finished builds and two unfinished ones.
    pub fn new() -> Self {
        let mut run = Self {
            checked: CheckedState::new(),
            now: Time(1_000_000),
            observations: Observations::default(),
            silent: Vec::new(),
            planned: Vec::new(),
        };
        run.observations.since = run.now;
        let mut setup = vec![Command::InitCluster {
            id: "c1".to_owned(),
            name: "demo".to_owned(),
            domain: "localhost".to_owned(),
        }];
        setup
            .extend((1..=3).map(|n| Command::RegisterNode(registration(n, (n == 1).then_some(1)))));
        setup.push(Command::CreateApp {
            name: "shop".to_owned(),
        });
        setup.push(Command::CreateEnvironment {
            app: app("shop"),
            name: "staging".to_owned(),
            options: EnvironmentOptions::default(),
        });
        setup.extend([build("037205f", 1, false), build("8ef9d2f", 2, true)]);
        setup.extend([build_with_step("dddd444", 4), build_with_step("eeee555", 5)]);
        for command in setup {
            run.checked.commit(run.now, command).unwrap();
        }
        for node in run.nodes() {
            for number in 1..=2 {
                let copy = Command::RecordCopy {
                    digest: digest(number),
                    node,
                };
                run.checked.commit(run.now, copy).unwrap();
            }
        }
        run
    }

    pub fn execute(&mut self, next_move: Move) {
        self.send_heartbeats();
        match next_move {
            Move::Command(command) => drop(self.checked.commit(self.now, command)),
            Move::Mark(node, from, to) => {
                let mark = self.checked.lease_change(node, from, to);
                drop(self.checked.commit(self.now, mark));
            }
            Move::CommandWithId(id, command) => {
                drop(
                    self.checked
                        .request(self.now, Some(&format!("r{id}")), command),
                );
            }
            Move::OnLoaded(which, requested) => self.on_loaded(which, requested),
            Move::Report(which, phase, port) => self.report(which, phase, port),
            Move::EndStep(which, attempts_ago, succeeded) => {
                self.end_step(which, attempts_ago, succeeded)
            }
            Move::Decide(which, planned) => self.decide(which, planned),
            Move::Plan => {
                let planned = plan(&self.checked.state, &self.observations, self.now);
                self.planned.extend(planned.commands.iter().cloned());
                for command in planned.commands {
                    self.checked.commit_planned(self.now, command);
                }
            }
            Move::PlanLate(first, late) => {
                let planned = plan(&self.checked.state, &self.observations, self.now).commands;
                if !planned.is_empty() {
                    self.checked
                        .commit_planned(self.now, first.get(&planned).clone());
                }
                if !self.planned.is_empty() {
                    self.checked
                        .commit_planned(self.now, late.get(&self.planned).clone());
                }
                self.planned.extend(planned);
            }
            Move::Settle => drop(self.checked.settle(&self.observations, self.now)),
            Move::Silence(node) => self.silent.extend(self.node(node)),
            Move::Reconnect(node) => {
                let node = self.node(node);
                self.silent.retain(|silent| Some(*silent) != node);
            }
            Move::Confirm(node) => {
                let (node, now) = (self.node(node), self.now);
                let applied_route_version = self.checked.state.route_version;
                if let Some(node) = node {
                    let ingress = IngressObservation {
                        last_seen: now,
                        applied_route_version,
                        ..IngressObservation::default()
                    };
                    self.observations
                        .ingresses
                        .insert(node, [(1, ingress)].into());
                }
            }
            Move::Wait(millis) => self.now = self.now.plus(Millis(millis)),
            Move::NewLeader => {
                self.observations = Observations {
                    since: self.now,
                    ..Observations::default()
                };
            }
            Move::ClockBack(millis) => self.now = Time(self.now.0.saturating_sub(millis)),
        }
    }

    fn send_heartbeats(&mut self) {
        for node in self.nodes() {
            if !self.silent.contains(&node) {
                self.observations.workers.insert(node, self.now);
            }
        }
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.checked.state.nodes.keys().copied().collect()
    }

    fn node(&self, number: u64) -> Option<NodeId> {
        self.nodes().get(number as usize).copied()
    }

    fn loaded(&self, which: Index) -> Option<(LoadedKey, u64, String)> {
        let all: Vec<_> = self.checked.state.loaded.iter().collect();
        if all.is_empty() {
            return None;
        }
        let (key, loaded) = *which.get(&all);
        Some((key.clone(), loaded.revision, loaded.name.clone()))
    }

    fn on_loaded(&mut self, which: Index, requested: LoadedCommand) {
        let Some((key, _, reference)) = self.loaded(which) else {
            return;
        };
        let environment = key.environment;
        let command = match requested {
            LoadedCommand::Activate | LoadedCommand::ActivateNow => Command::Activate {
                environment,
                reference,
                now: matches!(requested, LoadedCommand::ActivateNow),
            },
            LoadedCommand::Unload => Command::Unload {
                environment,
                reference,
            },
            LoadedCommand::Load => Command::Load {
                environment,
                reference: key.release.to_string(),
            },
            LoadedCommand::Count(count) => Command::SetDesired {
                environment,
                reference: Some(reference),
                count,
            },
        };
        drop(self.checked.commit(self.now, command));
    }

    fn report(&mut self, which: Index, phase: Phase, port: u8) {
        let all: Vec<_> = self.checked.state.frontends.values().collect();
        if all.is_empty() {
            return;
        }
        let frontend = *which.get(&all);
        let exit = (phase == Phase::Failed).then(|| Exit {
            code: Some(1),
            signal: None,
            out_of_memory: false,
            output: vec!["listen: address in use".to_owned()],
        });
        let report = Report {
            frontend: frontend.id,
            phase,
            address: (port > 0).then(|| format!("10.0.0.{}:2000{port}", frontend.node)),
            ports: [].into(),
            listens: None,
            home_status: None,
            pid: None,
            reason: Default::default(),
            exit,
        };
        let command = Command::Observe {
            node: frontend.node,
            reports: vec![report],
        };
        drop(self.checked.commit(self.now, command));
    }

    fn end_step(&mut self, which: Index, attempts_ago: u32, succeeded: bool) {
        let steps = self.checked.state.builds.values();
        let running: Vec<_> = steps
            .filter_map(|build| Some((build.id.clone(), *build.pending_step()?)))
            .collect();
        if running.is_empty() {
            return;
        }
        let (build, step) = which.get(&running).clone();
        let end = match succeeded {
            true => BuildStepResult::Artefact {
                digest: digest(6),
                size: 6,
            },
            false => BuildStepResult::Failed {
                reason: "exited with status 1".to_owned(),
                output: Vec::new(),
            },
        };
        let report = BuildReport {
            build,
            node: step.node.unwrap_or(NodeId(1)),
            attempt: step.attempt.saturating_sub(attempts_ago),
            stored_on: NodeId(1),
            log: Some((digest(7), 7)),
            end,
            images: Vec::new(),
            layers: Vec::new(),
        };
        let stale = step.node.is_none() || attempts_ago > 0 && step.attempt > 0;
        let result = self.checked.commit(self.now, Command::ReportBuild(report));
        assert!(!stale || result.is_err(), "a stale report was accepted");
    }

    fn decide(&mut self, which: Index, planned: PlannerCommand) {
        let advance = match planned {
            PlannerCommand::Switch => Some(Advance::Switch),
            PlannerCommand::Confirmed => Some(Advance::Confirmed),
            PlannerCommand::Drained => Some(Advance::Drained),
            PlannerCommand::Fail => Some(Advance::Fail {
                reason: "injected by the test".to_owned(),
            }),
            PlannerCommand::Running | PlannerCommand::LoadFailed | PlannerCommand::Gone => None,
        };
        let command = if let Some(step) = advance {
            let all: Vec<_> = self.checked.state.rollouts.values().collect();
            if all.is_empty() {
                return;
            }
            let rollout = *which.get(&all);
            Command::AdvanceRollout {
                environment: rollout.environment.clone(),
                rollout: rollout.id,
                expected_revision: rollout.revision,
                step,
            }
        } else {
            let Some((loaded, expected_revision, _)) = self.loaded(which) else {
                return;
            };
            let verdict = match planned {
                PlannerCommand::Running => LoadResult::Running,
                PlannerCommand::Gone => LoadResult::Gone,
                _ => LoadResult::Failed {
                    reason: "injected by the test".to_owned(),
                },
            };
            Command::SettleLoaded {
                loaded,
                expected_revision,
                verdict,
            }
        };
        drop(self.checked.commit(self.now, command));
    }
}

fn build(name: &str, number: u64, two_services: bool) -> Command {
    let job = fleet_model::manifest::Service {
        port: None,
        scale: Some(Scale {
            count: 1,
            min: 1,
            max: 3,
        }),
        ..web()
    };
    let services = [("web", web()), ("job", job)];
    let count = if two_services { 2 } else { 1 };
    Command::CreateBuild(NewBuild {
        app: app("shop"),
        name: name.to_owned(),
        message: "a change".to_owned(),
        digest: digest(number),
        size: 10,
        manifest: manifest(&services[..count]),
        stored_on: NodeId(1),
        environment: None,
        description: None,
        images: Vec::new(),
        layers: Vec::new(),
        commit: None,
    })
}
