//! Assigns builds to workers, and fails those that time out or lose too many workers.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use super::Draft;
use crate::{
    State,
    build::image::{BUILDER_CAPABILITY, CONTAINERS_CAPABILITY},
    build::{Build, BuildStep, STEP_ATTEMPTS, STEP_DEADLINE, STEPS_PER_NODE},
    cluster::node::{Lease, Node, Role},
    command::Command,
    ids::NodeId,
    rules::report::{NodeName, Reason, Refusal, Waiting},
};

pub(super) fn plan(state: &State, full_disks: &BTreeSet<NodeId>, draft: &mut Draft) {
    let mut pending: Vec<(&Build, &BuildStep)> = state
        .builds
        .values()
        .filter_map(|build| Some((build, build.pending_step()?)))
        .collect();
    pending.sort_by_key(|(build, _)| (build.created, &build.id));
    let mut running: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in pending.iter().filter_map(|(_, step)| step.node) {
        *running.entry(node).or_default() += 1;
    }
    for (build, step) in pending {
        let deadline = build.created.plus(STEP_DEADLINE);
        if deadline <= draft.now {
            let why = timeout_reason(state, step);
            fail(build, why, draft);
            continue;
        }
        draft.wake(deadline);
        match step.node.map(|node| (node, node_unless_lost(state, node))) {
            Some((_, Some(node))) => report_wait(build, step, building_reason(node), draft),
            Some((lost, None)) if step.attempt >= STEP_ATTEMPTS => {
                let lost = node_name(state, lost);
                let why =
                    format!("{STEP_ATTEMPTS} workers were lost during the build (last: {lost})");
                fail(build, why, draft);
            }
            Some((_, None)) | None => match choose_worker(state, build, &running, full_disks) {
                Ok(node) => {
                    *running.entry(node).or_default() += 1;
                    draft.commands.push(Command::AssignBuild {
                        build: build.id.clone(),
                        expected_revision: build.revision,
                        node,
                    });
                }
                Err(refusals) => report_wait(build, step, Reason::NoBuilder { refusals }, draft),
            },
        }
    }
}

/// Returns the worker unless it is lost. A suspect worker, which has only missed a few heartbeats,
/// keeps its step because it may return at any moment.
fn node_unless_lost(state: &State, node: NodeId) -> Option<&Node> {
    state
        .nodes
        .get(&node)
        .filter(|node| node.lease != Lease::Lost)
}

/// The score of a worker; lower is better. In order of priority, the best worker has no full disk,
/// has the app's layer cache from the last build, has the fewest frontends, and has the lowest id.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    disk_full: bool,
    without_cache: bool,
    frontends: usize,
    node: NodeId,
}

/// Returns the best worker for a step, or the reasons why none is eligible. `running` is the number
/// of steps on each worker.
fn choose_worker(
    state: &State,
    build: &Build,
    running: &BTreeMap<NodeId, usize>,
    full_disks: &BTreeSet<NodeId>,
) -> Result<NodeId, Vec<Refusal>> {
    let mut refusal_counts: BTreeMap<&'static str, u32> = BTreeMap::new();
    let mut best: Option<Score> = None;
    let earlier = state.builds_newest_first(&build.app);
    let node_with_cache = earlier.iter().find_map(|earlier| earlier.builder);
    for node in state.nodes_with(Role::Worker) {
        if let Some(why) = refusal_reason(node, build, running) {
            *refusal_counts.entry(why).or_default() += 1;
            continue;
        }
        let score = Score {
            disk_full: full_disks.contains(&node.id),
            without_cache: build.needs(BUILDER_CAPABILITY) && node_with_cache != Some(node.id),
            frontends: state.frontends_on(node.id).count(),
            node: node.id,
        };
        if best.as_ref().is_none_or(|best| score < *best) {
            best = Some(score);
        }
    }
    let refusals = || {
        refusal_counts.into_iter().map(|(why, nodes)| Refusal {
            nodes,
            why: Cow::Borrowed(why),
        })
    };
    best.map(|best| best.node)
        .ok_or_else(|| refusals().collect())
}

fn refusal_reason(
    node: &Node,
    build: &Build,
    running: &BTreeMap<NodeId, usize>,
) -> Option<&'static str> {
    if node.lease != Lease::Ready {
        Some("not ready")
    } else if node.draining {
        Some("being drained")
    } else if build.needs(BUILDER_CAPABILITY) && !node.supports(BUILDER_CAPABILITY) {
        Some("without a builder (install buildah)")
    } else if build.needs(CONTAINERS_CAPABILITY) && !node.supports(CONTAINERS_CAPABILITY) {
        Some("without a container runtime (install runc)")
    } else if running.get(&node.id).is_some_and(|n| *n >= STEPS_PER_NODE) {
        Some("running another build step")
    } else {
        None
    }
}

fn building_reason(node: &Node) -> Reason {
    Reason::Building {
        node: NodeName {
            id: node.id,
            name: node.name.clone(),
        },
    }
}

fn timeout_reason(state: &State, step: &BuildStep) -> String {
    match step.node {
        Some(node) => format!(
            "it timed out on {} after {STEP_DEADLINE}",
            node_name(state, node)
        ),
        None => format!("no worker could run it for {STEP_DEADLINE}"),
    }
}

fn node_name(state: &State, node: NodeId) -> String {
    let known = state.nodes.get(&node);
    known.map_or_else(|| node.to_string(), |node| node.name.clone())
}

fn fail(build: &Build, reason: String, draft: &mut Draft) {
    draft.commands.push(Command::FailBuild {
        build: build.id.clone(),
        expected_revision: build.revision,
        reason,
    });
}

fn report_wait(build: &Build, step: &BuildStep, reason: Reason, draft: &mut Draft) {
    draft.waiting.push(Waiting {
        environment: None,
        release: None,
        since: step.since.max(build.created),
        reason,
    });
}
