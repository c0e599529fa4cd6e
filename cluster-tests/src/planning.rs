//! Counts the instructions of planning: one pass in which the leader decides which frontends to start and
//! stop. Unlike times, they do not depend on how busy the machine is.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::binaries::binaries;
use crate::programs::installed;

/// The frontends of a service that is in a rolling update.
const SIZES: [u32; 4] = [10, 100, 1_000, 10_000];

/// How many of [`SERVICES`], which have ten frontends each, must be scaled up.
const CHANGED: [u32; 4] = [0, 100, 1_000, 10_000];
const SERVICES: u32 = 10_000;

/// The number of plans per measurement.
const ROUNDS: u32 = 10;

/// `./dev bench planning`.
pub fn measure(print: impl Fn(&str)) -> Result<()> {
    print("planning: instructions of one plan in the middle of a rolling update");
    for frontends in SIZES {
        let count = instructions("plan_cost", &[frontends.to_string()])?;
        print(&format!("  {frontends:>6} frontends {count:>12}"));
    }
    print(&format!(
        "planning: instructions of one plan for {SERVICES} services with ten frontends each, on 100 nodes"
    ));
    for changed in CHANGED {
        let count = in_large_cluster(&changed.to_string())?;
        print(&format!("  {changed:>6} need to scale up {count:>12}"));
    }
    print("planning: instructions for the same services on 1,000 nodes");
    for work in ["placement", "losses"] {
        print(&format!("  {work:>14} {:>13}", in_large_cluster(work)?));
    }
    Ok(())
}

/// `work` is the second argument of `model/examples/scaling_cost.rs`.
pub(crate) fn in_large_cluster(work: &str) -> Result<u64> {
    instructions("scaling_cost", &[SERVICES.to_string(), work.to_owned()])
}

/// Returns the instructions of one round of a program that `./dev` has put beside `fleetd`.
fn instructions(program: &str, arguments: &[String]) -> Result<u64> {
    let program = binaries()?.fleetd.with_file_name(program);
    let count = |rounds: u32| {
        let output = Command::new(installed("valgrind").context("valgrind is missing")?)
            .args(["--tool=cachegrind", "--cache-sim=no"])
            .arg("--cachegrind-out-file=/dev/null")
            .arg(&program)
            .args(arguments)
            .arg(rounds.to_string())
            .output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {stderr}", program.display());
        let (_, rest) = stderr.split_once("refs:").context("no count")?;
        let digits = rest.split_whitespace().next().unwrap_or_default();
        anyhow::Ok(digits.replace(',', "").parse::<u64>()?)
    };
    // A run without rounds measures the setup.
    let (all, setup) = std::thread::scope(|scope| {
        let setup = scope.spawn(|| count(0));
        (count(ROUNDS), setup.join())
    });
    let setup = setup.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    Ok(all?.saturating_sub(setup?) / u64::from(ROUNDS))
}
