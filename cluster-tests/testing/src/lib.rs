//! What the tests of all crates share: skipping, and the long tier (docs/testing.md).

use std::{env, fmt::Display};

/// Reports that the calling test, or a part of it, cannot run on this machine. `./dev` then lists
/// the test as skipped.
///
/// # Panics
/// Under any other runner, which would count the test as passed.
#[allow(clippy::print_stderr, reason = "scripts/test-report.py reads the line")]
#[track_caller]
pub fn skip(reason: impl Display) {
    let is_listed = env::var_os("FLEET_LISTS_SKIPS").is_some();
    assert!(is_listed, "this cannot run here: {reason}");
    eprintln!("SKIPPED: {reason}");
}

/// Returns whether tests use their larger sizes and counts. A test that runs only in the long tier
/// has `#[ignore = "long"]` instead.
#[must_use]
pub fn long_run() -> bool {
    env::var_os("FLEET_LONG").is_some()
}
