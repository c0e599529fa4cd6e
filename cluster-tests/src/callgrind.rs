//! Counts the instructions that a process of fleetd runs in user space.

use std::process::Command;

use anyhow::{Context as _, Result};
use tempfile::TempDir;

use crate::binaries::binaries;
use crate::programs::{KillOnDrop, installed, run};

const OPERATIONS: usize = 1_000;

pub(crate) struct Callgrind(TempDir);

impl Callgrind {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self(TempDir::new()?))
    }

    pub(crate) fn fleetd(&self) -> Result<Command> {
        let mut command = Command::new(installed("valgrind").context("valgrind is missing")?);
        command
            .args([
                "--quiet",
                "--tool=callgrind",
                "--instr-atstart=no",
                "--fair-sched=yes",
            ])
            .arg(format!(
                "--callgrind-out-file={}/counts",
                self.0.path().display()
            ))
            .arg(binaries()?.fleetd)
            .env("TMPDIR", self.0.path())
            .env("TOKIO_WORKER_THREADS", "1");
        Ok(command)
    }

    /// Returns the instructions of one operation. `work` runs the given number of them.
    pub(crate) async fn count(
        self,
        process: KillOnDrop,
        work: impl AsyncFn(usize) -> Result<()>,
    ) -> Result<f64> {
        let order = |words: &[&str]| {
            let pid = format!("--pid={}", process.0.id());
            run(Command::new("vgdb")
                .env("TMPDIR", self.0.path())
                .arg(pid)
                .args(words))
        };
        order(&["instrumentation", "on"])?;
        work(OPERATIONS / 10).await?;
        order(&["zero"])?;
        work(OPERATIONS).await?;
        order(&["dump"])?;
        let counts = std::fs::read_to_string(self.0.path().join("counts.1"))?;
        let total = counts
            .lines()
            .find_map(|line| line.strip_prefix("totals: "));
        Ok(total.context("no total")?.parse::<f64>()? / OPERATIONS as f64)
    }
}
