//! Runs the simulated nodes of one zone. It is a program of its own, so that benchmarks can use a release build.
//!
//! The first line of the input has the [`Options`] as JSON. Each further line is answered with the
//! [`Counts`](fleet_simnodes::Counts), and the end of the input ends the program.

use std::io::Write as _;

use anyhow::{Context as _, Result};
use fleet_simnodes::{Counters, Options};

/// Simulated nodes use the allocator of real ones.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<()> {
    let mut lines = std::io::stdin().lines();
    let options: Options = serde_json::from_str(&lines.next().context("no options")??)?;
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build()?;
    let counters = Counters::default();
    let joins = runtime.spawn(fleet_simnodes::start(options, counters.clone()));
    let mut joins = Some(joins);
    for line in lines {
        line?;
        if let Some(ended) = joins.take_if(|it| it.is_finished()) {
            runtime.block_on(ended)??;
        }
        let counts = serde_json::to_string(&counters.get())?;
        writeln!(std::io::stdout(), "{counts}")?;
    }
    Ok(())
}
