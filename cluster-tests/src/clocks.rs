//! A wall clock per node, which a test can move forwards or backwards while the node runs.
//!
//! The main `fleetd` process does not pass its environment on to the node's other processes, so
//! `LD_PRELOAD` does not reach them. Instead, a copy of `fleetd` is linked with `clocks/offset.c`.
//! Monotonic clocks, file times, frontends, the `fleet` command and the test keep the time of the
//! machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::node::Node;
use crate::programs;

pub const MINUTE: i64 = 60;
pub const DAY: i64 = 86_400;

/// Returns whether the required programs are installed. Skips the test if not.
pub fn available() -> bool {
    let mut required = ["cc", "patchelf"].into_iter();
    let missing = required.find(|name| programs::installed(name).is_none());
    if let Some(name) = missing {
        fleet_testing::skip(format!("{name} is not installed"));
    }
    missing.is_none()
}

/// Sets the wall clock of a node to that of the machine plus `seconds`, immediately and across
/// restarts. The node must come from [`crate::cluster::Cluster::start_with_clocks`].
pub fn set(node: &Node, seconds: i64) -> Result<()> {
    // `clocks/offset.c` reads the offset from the target of the symbolic link `*.clock`.
    let new = node.dir.with_extension("clock-new");
    std::os::unix::fs::symlink(seconds.to_string(), &new)
        .and_then(|()| fs::rename(&new, node.dir.with_extension("clock")))
        .with_context(|| format!("setting the clock of {}", node.name))
}

/// Creates a copy of `fleetd` in `dir` whose wall clock follows [`set`].
pub(crate) fn patch(fleetd: &Path, dir: &Path) -> Result<PathBuf> {
    let [source, library, copy] = ["offset.c", "offset.so", "fleetd"].map(|name| dir.join(name));
    fs::write(&source, include_str!("clocks/offset.c"))?;
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-o"]).arg(&library);
    programs::run(compile.arg(&source).arg("-ldl"))?;
    let mut link = Command::new("patchelf");
    link.arg("--add-needed").arg(&library);
    programs::run(link.arg("--output").arg(&copy).arg(fleetd))?;
    Ok(copy)
}
