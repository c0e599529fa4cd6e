//! Assigns builds to workers, and fails those that time out or lose too many workers.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use super::Draft;
use crate::{
    State,
    build::{
        Build, BuildStep, STEP_ATTEMPTS, STEP_DEADLINE, STEPS_PER_NODE,
        image::{BUILDER_CAPABILITY, CONTAINERS_CAPABILITY},
    },
    cluster::node::{Lease, Node, Role},
    command::Command,
    ids::{AppName, NodeId},
    placement::capacity::{Requested, UNKNOWN_BYTES},
    placement::choice,
    rules::report::{Reason, Refusal},
};

/// A worker with less memory runs one step at a time, because each may use 2 GiB.
const MEMORY_FOR_SEVERAL_STEPS: u64 = 3 << 30;

/// The apps whose steps run on each worker.
type Running<'a> = BTreeMap<NodeId, Vec<&'a AppName>>;

fn running_steps(state: &State) -> Running<'_> {
    let mut running = Running::new();
    for build in state.running_builds() {
        if let Some(node) = build.pending_step().and_then(|step| step.node) {
            running.entry(node).or_default().push(&build.app);
        }
    }
    running
}

/// Returns why `build` is queued, or `None` if its step has a worker or can get one now.
#[must_use]
pub fn queue_reason(state: &State, build: &Build) -> Option<Reason> {
    build.pending_step().filter(|step| step.node.is_none())?;
    let refusals = choose_worker(state, build, &running_steps(state), &BTreeSet::new()).err()?;
    Some(Reason::NoBuilder { refusals })
}

pub(super) fn plan(state: &State, full_disks: &BTreeSet<NodeId>, draft: &mut Draft) {
    let mut pending: Vec<(&Build, &BuildStep)> = state
        .running_builds()
        .filter_map(|build| Some((build, build.pending_step()?)))
        .collect();
    pending.sort_by_key(|(build, _)| (build.created, &build.id));
    let mut running = running_steps(state);
    for (build, step) in pending {
        let deadline = build.created.plus(STEP_DEADLINE);
        if draft.has_come(deadline) {
            let why = timeout_reason(state, step);
            fail(build, why, draft);
            continue;
        }
        let since = step.since.max(build.created);
        match step.node.map(|node| (node, node_unless_lost(state, node))) {
            Some((_, Some(node))) => {
                draft.wait_in(None, since, Reason::Building { node: node.into() })
            }
            Some((lost, None)) if step.attempt >= STEP_ATTEMPTS => {
                let lost = node_name(state, lost);
                let why =
                    format!("{STEP_ATTEMPTS} workers were lost during the build (last: {lost})");
                fail(build, why, draft);
            }
            Some((_, None)) | None => match choose_worker(state, build, &running, full_disks) {
                Ok(node) => {
                    running.entry(node).or_default().push(&build.app);
                    draft.commands.push(Command::AssignBuild {
                        build: build.id.clone(),
                        expected_revision: build.revision,
                        node,
                    });
                }
                Err(refusals) => draft.wait_in(None, since, Reason::NoBuilder { refusals }),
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
/// has free memory, has the app's layer cache from the last build, has the fewest steps and
/// frontends, and has the lowest id.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    disk_full: bool,
    memory_shortage: u64,
    without_cache: bool,
    steps: usize,
    frontends: usize,
}

/// Returns the best worker for a step, or the reasons why none is eligible.
fn choose_worker(
    state: &State,
    build: &Build,
    running: &Running<'_>,
    full_disks: &BTreeSet<NodeId>,
) -> Result<NodeId, Vec<Refusal>> {
    let earlier = state.builds_newest_first(&build.app);
    let node_with_cache = earlier.iter().find_map(|earlier| earlier.builder);
    let has_cache =
        |node: &Node| build.needs(BUILDER_CAPABILITY) && node_with_cache == Some(node.id);
    let workers = || state.nodes_with(Role::Worker);
    // It is back or lost within seconds, and a build without its cache can take minutes.
    if workers().any(|node| has_cache(node) && node.lease == Lease::Suspect) {
        let why = Cow::Borrowed("not responding, but with the app's build cache");
        return Err(vec![Refusal { nodes: 1, why }]);
    }
    let steps = |node: &Node| running.get(&node.id).map_or(&[][..], Vec::as_slice);
    let refusal = |node: &Node| refusal_reason(node, build, steps(node)).map(Cow::Borrowed);
    let score = |node: &Node| Score {
        disk_full: full_disks.contains(&node.id),
        memory_shortage: Requested::on(state, node.id).shortage(node, 2 * UNKNOWN_BYTES),
        without_cache: !has_cache(node),
        steps: steps(node).len(),
        frontends: state.by_node.get(&node.id).map_or(0, |ids| ids.len()),
    };
    choice::choose(workers(), refusal, score).map(|node| node.id)
}

fn refusal_reason(node: &Node, build: &Build, running: &[&AppName]) -> Option<&'static str> {
    let limit = match &node.facts {
        Some(facts) if facts.memory_bytes >= MEMORY_FOR_SEVERAL_STEPS => STEPS_PER_NODE,
        _ => 1,
    };
    if node.lease != Lease::Ready {
        Some("not ready")
    } else if node.draining {
        Some("being drained")
    } else if build.needs(BUILDER_CAPABILITY) && !node.supports(BUILDER_CAPABILITY) {
        Some("without a builder (install buildah)")
    } else if build.needs(CONTAINERS_CAPABILITY) && !node.supports(CONTAINERS_CAPABILITY) {
        Some("without support for containers (see fleet node describe)")
    } else if running.len() >= limit {
        Some("running another build step")
    } else if running.contains(&&build.app) {
        // Both would need the app's build cache.
        Some("running another build step of this app")
    } else {
        None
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
