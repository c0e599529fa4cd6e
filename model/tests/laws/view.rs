//! What a user can see, with `fleet ps`, `scale`, `releases` and `env describe`, and with requests.
//! Of fleet's state, the laws read nothing else.

use std::{collections::BTreeSet, fmt, ops::RangeInclusive};

use fleet_model::{
    app::rollout::{Phase as RolloutPhase, Rollout},
    cluster::node::Lease,
    ids::{FrontendId, LoadedKey, NodeId, ReleaseId},
    process::frontend::{Desired, Phase},
    process::job::End,
    route,
};

use super::{
    cluster::{Cluster, Content, role_of},
    world::{LABEL, Role},
};
use crate::common::{prod, service};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    pub id: ReleaseId,
    pub content: Content,
}

/// A frontend that has not ended, on a machine that is alive.
#[derive(Clone, Debug)]
pub struct Process {
    pub id: FrontendId,
    pub role: Role,
    pub release: Release,
    pub node: NodeId,
    /// It is healthy, and gets the requests for the environment's host or takes its jobs.
    pub is_working: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Activation,
    Canary,
    PausedCanary,
    Rolling,
    Guard,
    Rollback,
}

#[derive(Clone, Debug)]
pub struct Change {
    pub stage: Stage,
    pub from: Option<Release>,
    pub to: Option<Release>,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub id: NodeId,
    pub is_draining: bool,
    pub has_label: bool,
}

#[derive(Clone, Debug)]
pub struct View {
    pub active: Option<Release>,
    /// The rollout in progress.
    pub change: Option<Change>,
    /// The loaded releases that are neither active nor in that rollout.
    pub inactive: Vec<Release>,
    pub processes: Vec<Process>,
    /// The nodes that are alive.
    pub nodes: Vec<Node>,
    /// A machine has died, but fleet still lists it as ready.
    pub has_unnoticed_death: bool,
    /// For each migration that has succeeded, its build.
    pub migrated: Vec<usize>,
    counts: [RangeInclusive<u32>; 2],
}

impl View {
    pub fn of(cluster: &Cluster) -> Self {
        let state = &cluster.state;
        let release = |id: &ReleaseId| Release {
            id: id.clone(),
            content: cluster.content(id),
        };
        let rollout = state
            .rollouts
            .get(&prod())
            .filter(|rollout| !rollout.phase.has_ended());
        let change = rollout.map(|rollout| Change {
            stage: stage(rollout),
            from: rollout.outgoing.as_ref().map(release),
            to: rollout.incoming.as_ref().map(release),
        });
        let living = state
            .nodes
            .values()
            .filter(|node| cluster.faults.dead != Some(node.id));
        let nodes = living.map(|node| Node {
            id: node.id,
            is_draining: node.draining,
            has_label: node.labels.contains_key(LABEL.0),
        });
        let successes = state
            .jobs
            .ended()
            .filter(|job| job.end.as_ref().is_some_and(End::is_success));
        let mut view = Self {
            active: cluster.active().map(release),
            change,
            inactive: Vec::new(),
            processes: processes(cluster),
            nodes: nodes.collect(),
            has_unnoticed_death: cluster
                .faults
                .dead
                .is_some_and(|id| state.nodes[&id].lease == Lease::Ready),
            migrated: successes
                .map(|job| cluster.content(&job.release).build)
                .collect(),
            counts: Role::ALL.map(|role| counts(cluster, rollout, role)),
        };
        let loaded = state.loaded.keys().map(|key| release(&key.release));
        view.inactive = loaded.filter(|release| !view.is_current(release)).collect();
        view
    }

    pub fn stage(&self) -> Option<Stage> {
        Some(self.change.as_ref()?.stage)
    }

    /// Whether the release is active, or one of the two of a promotion.
    pub fn is_current(&self, release: &Release) -> bool {
        let is_promoted = |change: &Change| {
            change.stage != Stage::Activation
                && [&change.from, &change.to]
                    .into_iter()
                    .flatten()
                    .any(|side| side == release)
        };
        self.active.as_ref() == Some(release) || self.change.as_ref().is_some_and(is_promoted)
    }

    /// Returns the processes of a service in the current releases.
    pub fn current(&self, role: Role) -> impl Iterator<Item = &Process> {
        let all = self.processes.iter();
        all.filter(move |process| process.role == role && self.is_current(&process.release))
    }

    pub fn working(&self, role: Role) -> u32 {
        self.current(role)
            .filter(|process| process.is_working)
            .count() as u32
    }

    /// The count of a service. A promotion can have two: before and after.
    pub fn counts(&self, role: Role) -> &RangeInclusive<u32> {
        &self.counts[role as usize]
    }
}

/// As in `active b1; Rolling of b2; 2..=2 servers: web b1 n1*, web b2 n2`. A star marks who works.
impl fmt::Display for View {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |release: &Release| match release.content {
            Content {
                build, password: 0, ..
            } => format!("b{build}"),
            Content {
                build, password, ..
            } => format!("b{build}.{password}"),
        };
        write!(
            formatter,
            "active {}; ",
            self.active.as_ref().map(name).unwrap_or_default()
        )?;
        if let Some(Change {
            stage,
            to: Some(to),
            ..
        }) = &self.change
        {
            write!(formatter, "{stage:?} of {}; ", name(to))?;
        }
        let processes = self.processes.iter().map(|process| {
            let star = if process.is_working { "*" } else { "" };
            format!(
                "{} {} n{}{star}",
                process.role.service(),
                name(&process.release),
                process.node
            )
        });
        write!(
            formatter,
            "{:?} servers: {}",
            self.counts(Role::Server),
            Vec::from_iter(processes).join(", ")
        )
    }
}

fn stage(rollout: &Rollout) -> Stage {
    match (&rollout.phase, rollout.running_canary()) {
        (_, Some(canary)) if canary.is_paused => Stage::PausedCanary,
        (_, Some(_)) => Stage::Canary,
        (RolloutPhase::Rolling, _) => Stage::Rolling,
        (RolloutPhase::Guarding { .. }, _) => Stage::Guard,
        (RolloutPhase::Reverting { .. }, _) => Stage::Rollback,
        _ => Stage::Activation,
    }
}

fn counts(cluster: &Cluster, rollout: Option<&Rollout>, role: Role) -> RangeInclusive<u32> {
    let name = service(role.service());
    if let Some(update) = rollout.and_then(Rollout::rolling_update) {
        let after = update.targets[&name];
        let before = update.outgoing.get(&name).copied().unwrap_or(after);
        return before.min(after)..=before.max(after);
    }
    let count = cluster.active().map_or(0, |release| {
        let key = LoadedKey {
            environment: prod(),
            release: release.clone(),
        };
        cluster.state.loaded[&key].desired[&name]
    });
    count..=count
}

fn processes(cluster: &Cluster) -> Vec<Process> {
    let routed = routed(cluster);
    let mut processes = Vec::new();
    for frontend in cluster.state.frontends.values() {
        let phase = frontend.observed.phase;
        if phase.has_ended() || cluster.faults.dead == Some(frontend.node) {
            continue;
        }
        let (role, id) = (role_of(frontend), frontend.loaded.release.clone());
        let gets_work = match role {
            Role::Server => routed.contains(&frontend.id),
            Role::Worker => frontend.desired != Desired::Stop,
        };
        processes.push(Process {
            id: frontend.id,
            role,
            release: Release {
                content: cluster.content(&id),
                id,
            },
            node: frontend.node,
            is_working: phase == Phase::Healthy && gets_work,
        });
    }
    processes
}

/// Returns the frontends behind the environment's own host.
fn routed(cluster: &Cluster) -> BTreeSet<FrontendId> {
    let routes = route::environment(&cluster.state, &prod()).unwrap();
    let environment = &cluster.state.environments[&prod()];
    let host = route::endpoint(
        &cluster.state,
        environment,
        &service(Role::Server.service()),
    );
    let target = routes.hosts.get(&host);
    target
        .map(|target| routes.backends[target].keys().copied().collect())
        .unwrap_or_default()
}
