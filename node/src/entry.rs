//! Synchronous entry points of the processes.
//!
//! An `async fn` is compiled in the crate that runs it. With these functions, that is the library and
//! not `main`, which is compiled again for every commit.

use anyhow::Context as _;

use crate::config::{Node, Settings};
use crate::{agent, control};

/// Runs the agent.
pub fn agent(settings: Settings) -> anyhow::Result<()> {
    with_runtime(agent::run(settings))
}

/// Runs the control process.
pub fn control(settings: Settings) -> anyhow::Result<()> {
    with_runtime(control::run(&Node::load(settings)?))
}

/// Stops all processes of the node.
pub fn stop(settings: &Settings) -> anyhow::Result<()> {
    with_runtime(agent::stop(settings))
}

/// Runs `process` on a new runtime.
pub fn with_runtime(process: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    let runtime = runtime.context("failed starting the runtime")?;
    let outcome = runtime.block_on(process);
    // What is still running was told to end and is not waited for.
    runtime.shutdown_background();
    outcome
}
