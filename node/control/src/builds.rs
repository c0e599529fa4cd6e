//! The leader's side of build steps, the part of a build that runs on a worker. The leader sends
//! them to workers, buffers their output and commits their results. The planner chooses the worker.

pub(super) mod ended;
pub(super) mod log;
pub(super) mod orders;
pub(super) mod output;
