//! Assigns build steps to workers and records their results.

use fleet_wire::Wire;

use super::{
    Detail, Rejection,
    build::{self as builds, change, mark_failed},
    checks::find_node,
};
use crate::{
    State,
    build::image::{BUILDER_CAPABILITY, BuildImage, Image},
    build::{Blob, Build, BuildStep, STEP_ATTEMPTS, STEPS_PER_NODE},
    cause::with_output,
    cluster::event,
    cluster::node::{Lease, Role},
    ids::{BuildId, Digest, NodeId},
    state::replay::Old,
};

/// A worker's report of a build step that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct BuildReport {
    #[wire(1)]
    pub build: BuildId,
    /// The report is stale unless `node` and `attempt` match the current assignment.
    #[wire(2)]
    pub node: NodeId,
    #[wire(3)]
    pub attempt: u32,
    /// The control node that stores the blobs in this report.
    #[wire(4)]
    pub stored_on: NodeId,
    /// The digest and size of the step's output; `None` if that is lost.
    #[wire(5)]
    pub log: Option<(Digest, u64)>,
    #[wire(flatten)]
    pub end: BuildStepResult,
    /// One for each of [`Build::pending_images`], unless the step failed.
    #[wire(9)]
    pub images: Vec<Image>,
    /// Digest and size of the layers that were sent to `stored_on`. The remaining layers are
    /// already stored for other builds.
    #[wire(10)]
    pub layers: Vec<(Digest, u64)>,
}

/// How a build step ended.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum BuildStepResult {
    /// It produced a new archive of the app's files, which replaces the uploaded source archive.
    #[wire(6)]
    Artefact {
        #[wire(1)]
        digest: Digest,
        #[wire(2)]
        size: u64,
    },
    /// It made only images; the source archive is unchanged.
    #[wire(8)]
    Images,
    #[wire(7)]
    Failed {
        #[wire(1)]
        reason: String,
        /// The last lines of its output, oldest first.
        #[wire(2)]
        output: Vec<String>,
    },
}

pub(super) fn assign(
    state: &mut State,
    id: &BuildId,
    expected_revision: u64,
    node: NodeId,
) -> Result<Detail, Rejection> {
    let (build, step) = pending_step_of(state, id)?;
    if build.revision != expected_revision {
        return Err(stale(build));
    }
    let worker = state
        .nodes
        .get(&node)
        .filter(|node| node.has(Role::Worker) && node.lease == Lease::Ready && !node.draining);
    let steps = state.builds.values().filter_map(Build::pending_step);
    let running = steps.filter(|step| step.node == Some(node)).count();
    let busy =
        running >= STEPS_PER_NODE || running > 0 && state.replays(Old::ONE_BUILD_STEP_PER_NODE);
    let Some(worker) = worker.filter(|_| !busy) else {
        return Err(Rejection::stale(format_args!("node {node}")));
    };
    let attempt = step.attempt + 1;
    if attempt > STEP_ATTEMPTS {
        return Err(stale(build));
    }
    let lost_node = step.node.map(|node| name_of(state, node));
    let retry_reason = lost_node.map_or_else(String::new, |lost_node| {
        format!(", because {lost_node} was lost")
    });
    let message = format!(
        "build step of {} runs on {}{retry_reason}",
        build.name, worker.name
    );
    let event = event::build::started(id, &worker.name, message);
    change(state, id, event, |build, now| {
        build.builder = build.needs(BUILDER_CAPABILITY).then_some(node);
        build.step = Some(BuildStep {
            node: Some(node),
            attempt,
            since: now,
        });
    });
    Ok(Detail::Done)
}

pub(super) fn fail(
    state: &mut State,
    id: &BuildId,
    expected_revision: u64,
    reason: &str,
) -> Result<Detail, Rejection> {
    let (build, _) = pending_step_of(state, id)?;
    if build.revision != expected_revision {
        return Err(stale(build));
    }
    let message = format!("build of {} failed: {reason}", build.name);
    let event = event::build::failed(id, reason, message);
    change(state, id, event, |build, _| {
        mark_failed(build, reason.into())
    });
    super::base::discard_build(state, id);
    Ok(Detail::Done)
}

pub(super) fn report(state: &mut State, report: BuildReport) -> Result<Detail, Rejection> {
    let BuildReport {
        build: id,
        node,
        attempt,
        stored_on,
        log,
        mut end,
        images,
        layers,
    } = report;
    let (build, step) = pending_step_of(state, &id)?;
    if (step.node, step.attempt) != (Some(node), attempt) {
        return Err(stale(build));
    }
    find_node(state, stored_on)?;
    let mut images_and_layers = None;
    if !matches!(end, BuildStepResult::Failed { .. }) {
        match with_images(state, build, images, &layers, stored_on) {
            Ok(complete) => images_and_layers = Some(complete),
            Err(reason) => {
                let output = Vec::new();
                end = BuildStepResult::Failed { reason, output };
            }
        }
    }
    let event = match &end {
        BuildStepResult::Images => {
            let bytes = layers
                .iter()
                .fold(0_u64, |sum, (_, size)| sum.saturating_add(*size));
            event::build::finished(
                &id,
                format!(
                    "images of {} are ready (new layers: {}, {bytes} bytes)",
                    build.name,
                    layers.len()
                ),
            )
        }
        BuildStepResult::Artefact { size, .. } => event::build::finished(
            &id,
            format!("build step of {} ended, with {size} bytes", build.name),
        ),
        BuildStepResult::Failed { reason, .. } => event::build::failed(
            &id,
            reason,
            format!("build of {} failed: {reason}", build.name),
        ),
    };
    if matches!(end, BuildStepResult::Failed { .. }) {
        super::base::discard_build(state, &id);
    }
    change(state, &id, event, |build, _| {
        build.log = log.map(|(digest, size)| Blob {
            digest,
            size,
            replicas: imbl::OrdSet::unit(stored_on),
        });
        if let Some(images_and_layers) = images_and_layers {
            (build.images, build.layers) = images_and_layers;
            build.keep_image_volumes();
        }
        match end {
            BuildStepResult::Images => build.step = None,
            BuildStepResult::Artefact { digest, size } => {
                build.step = None;
                build.digest = digest;
                build.size = size;
                build.replicas = imbl::OrdSet::unit(stored_on);
            }
            BuildStepResult::Failed { reason, output } => {
                mark_failed(build, with_output(reason, &output).into())
            }
        }
    });
    for (layer, _) in &layers {
        builds::add_copy(state, layer, stored_on);
    }
    builds::complete(state, &id);
    Ok(Detail::Done)
}

/// Returns the images and layers of a build after `reported` has replaced its pending images.
/// `replica` is the node that stores the new `layers`.
fn with_images(
    state: &State,
    build: &Build,
    reported: Vec<Image>,
    layers: &[(Digest, u64)],
    replica: NodeId,
) -> Result<(Vec<BuildImage>, Vec<Blob>), String> {
    let mut images = build.images.clone();
    let mut reported = reported.into_iter();
    for pending in images.iter_mut().filter(|image| image.image.is_none()) {
        let missing = || format!("the worker reported no image for {}", pending.source);
        pending.image = Some(reported.next().ok_or_else(missing)?);
    }
    let layers = builds::layers_of(state, &images, layers, replica);
    Ok((images, layers.map_err(|missing| missing.message)?))
}

/// The build, if its step has not ended.
fn pending_step_of<'a>(
    state: &'a State,
    id: &BuildId,
) -> Result<(&'a Build, BuildStep), Rejection> {
    let build = state.builds.get(id);
    build
        .and_then(|build| Some((build, *build.pending_step()?)))
        .ok_or_else(|| Rejection::stale(format_args!("build {id}")))
}

fn stale(build: &Build) -> Rejection {
    Rejection::stale(format_args!("the build step of {}", build.name))
}

fn name_of(state: &State, node: NodeId) -> String {
    let known = state.nodes.get(&node);
    known.map_or_else(|| node.to_string(), |node| node.name.clone())
}
