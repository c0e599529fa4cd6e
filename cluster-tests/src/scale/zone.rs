//! The process that simulates the nodes of one zone.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{ChildStdin, ChildStdout, Command, Stdio},
    sync::{Mutex, PoisonError},
};

use anyhow::{Context as _, Result};
use fleet_simnodes::{Counts, Options};

use crate::{
    binaries::binaries,
    process::{self, Process},
    programs::KillOnDrop,
};

/// Dropping it kills the nodes.
#[derive(Debug)]
pub(super) struct Zone {
    pipes: Mutex<(ChildStdin, BufReader<ChildStdout>)>,
    child: KillOnDrop,
}

impl Zone {
    pub(super) fn start(options: &Options) -> Result<Self> {
        let program = binaries()?.fleet.with_file_name("fleet-simnodes");
        let mut command = Command::new(&program);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child =
            KillOnDrop(child.with_context(|| format!("running {}", program.display()))?);
        let pipes = child.0.stdin.take().zip(child.0.stdout.take());
        let (mut input, output) = pipes.context("no pipes")?;
        writeln!(input, "{}", serde_json::to_string(options)?)?;
        let pipes = Mutex::new((input, BufReader::new(output)));
        Ok(Self { pipes, child })
    }

    pub(super) fn counts(&self) -> Result<Counts> {
        let (input, output) = &mut *self.pipes.lock().unwrap_or_else(PoisonError::into_inner);
        let mut line = String::new();
        writeln!(input)?;
        output.read_line(&mut line)?;
        serde_json::from_str(&line).context("the simulated nodes have ended")
    }

    pub(super) fn process(&self) -> Result<Process> {
        process::of_child(&self.child.0)
    }
}
