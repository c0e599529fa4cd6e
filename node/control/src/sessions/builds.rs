//! The leader's side of build steps. The leader sends them to workers, buffers their output and
//! commits their results. The planner chooses the worker.

pub(crate) mod ended;
pub(crate) mod log;
pub(crate) mod orders;

use fleet_model::{
    State,
    build::BuildStep,
    ids::{BuildId, NodeId},
};

pub(crate) fn is_running(state: &State, build: &BuildId) -> bool {
    pending_step(state, build).is_some()
}

/// Returns whether the build still waits for this attempt of `node`.
pub(crate) fn awaits_attempt(state: &State, build: &BuildId, node: NodeId, attempt: u32) -> bool {
    pending_step(state, build)
        .is_some_and(|step| step.node == Some(node) && step.attempt == attempt)
}

fn pending_step<'a>(state: &'a State, build: &BuildId) -> Option<&'a BuildStep> {
    state.builds.get(build)?.pending_step()
}
