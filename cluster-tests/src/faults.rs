//! Fault injection for the processes of a node.

use std::time::Instant;

use anyhow::{Result, anyhow};
use rustix::process::Signal;

use crate::disk::Disk;
use crate::node::Node;
use crate::process::{self, Process, Role};
use crate::wait;

/// Prints the time to recovery. No test asserts it.
#[allow(clippy::print_stderr, reason = "part of a test's output")]
pub fn print_recovery(fault: &str, since: Instant) {
    eprintln!("recovery: {fault}: {:.1} s", since.elapsed().as_secs_f64());
}

/// Kills the node's process with this role, waits until it has exited, and returns it.
pub async fn kill(node: &Node, role: Role) -> Result<Process> {
    let victim = node.process(role)?;
    victim.kill()?;
    wait_for_exit(&victim).await?;
    Ok(victim)
}

/// Kills every process of the node, including the frontends. Unlike with [`cut_power`], writes that
/// were not synced survive.
pub async fn power_off(node: &Node) -> Result<()> {
    wait::until(
        &format!("all processes of {} to exit", node.name),
        async || {
            let running = node.processes();
            for process in &running {
                // The process may have exited since it was listed.
                drop(process.kill());
            }
            if running.is_empty() {
                Ok(())
            } else {
                Err(anyhow!("still alive: {running:?}"))
            }
        },
    )
    .await
}

/// Simulates a power cut of a node whose data directory is `disk`: its processes end, and what they
/// did not sync is lost. The node can be started again afterwards.
pub async fn cut_power(node: &Node, disk: &Disk) -> Result<()> {
    let mut processes = node.processes();
    processes.extend(
        node.cgroups()?
            .iter()
            .flat_map(|group| process::in_cgroup(group)),
    );
    // Freeze the processes before the cut and kill them only after it, because the end of a
    // container unmounts its overlay, which syncs the disk. Some may have exited since they were
    // listed.
    for process in &processes {
        drop(process.signal(Signal::STOP));
    }
    disk.cut_power()?;
    for process in &processes {
        drop(process.kill());
    }
    power_off(node).await?;
    disk.remount().await
}

/// Stops a process with SIGSTOP until the value is dropped or [`Frozen::thaw`] is called.
pub fn freeze(node: &Node, role: Role) -> Result<Frozen> {
    Frozen::new(node.process(role)?)
}

/// A process that is stopped with SIGSTOP.
#[derive(Debug)]
pub struct Frozen {
    pub process: Process,
}

impl Frozen {
    pub fn new(process: Process) -> Result<Frozen> {
        process.signal(Signal::STOP)?;
        Ok(Frozen { process })
    }

    pub fn thaw(self) {}
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // It may have been killed while it was frozen.
        drop(self.process.signal(Signal::CONT));
    }
}

pub async fn wait_for_exit(process: &Process) -> Result<()> {
    wait::until_true(&format!("process {} to exit", process.pid), async || {
        !process.is_alive()
    })
    .await
}

/// Waits until another process has the role of `before`.
pub async fn wait_for_replacement(node: &Node, before: &Process) -> Result<Process> {
    let what = format!("a new {:?} process on {}", before.role, node.name);
    wait::until(&what, async || {
        let now = node.process(before.role)?;
        if now.pid == before.pid && now.started == before.started {
            return Err(anyhow!("process {} still runs", now.pid));
        }
        Ok(now)
    })
    .await
}
