//! Counts the instructions that a process of fleetd runs in user space.

use std::process::Command;

use anyhow::{Context as _, Result};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};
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
        hide_auxiliary_vector()?;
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

/// Lets `PR_GET_AUXV` fail for the children of this thread, as it does before Linux 6.4. Under valgrind
/// 3.19, it returns the address of a vDSO that is no longer mapped, and rustix would read that.
fn hide_auxiliary_vector() -> Result<()> {
    const PR_GET_AUXV: u64 = 0x4155_5856;
    let option = SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, PR_GET_AUXV)?;
    let filter = SeccompFilter::new(
        [(libc::SYS_prctl, vec![SeccompRule::new(vec![option])?])].into(),
        SeccompAction::Allow,
        SeccompAction::Errno(libc::EINVAL as u32),
        std::env::consts::ARCH.try_into()?,
    )?;
    Ok(seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?)
}
