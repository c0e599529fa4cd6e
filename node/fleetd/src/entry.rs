//! Synchronous entry points of the processes.

use anyhow::Context as _;

use fleet_local::config::{Node, Settings};

/// Runs the agent.
pub(crate) fn agent(settings: Settings) -> anyhow::Result<()> {
    with_runtime(fleet_agent::run(settings))
}

/// Runs the control process.
pub(crate) fn control(settings: Settings) -> anyhow::Result<()> {
    with_runtime(fleet_control::run(&Node::load(settings)?))
}

/// Stops all processes of the node.
pub(crate) fn stop(settings: &Settings) -> anyhow::Result<()> {
    with_runtime(fleet_agent::stop(settings))
}

/// Runs `process` on a new runtime.
pub(crate) fn with_runtime(
    process: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    let runtime = runtime.context("failed starting the runtime")?;
    let outcome = runtime.block_on(process);
    // Do not wait for blocking tasks that are still running.
    runtime.shutdown_background();
    outcome
}
