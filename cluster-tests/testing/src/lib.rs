//! What the tests of all crates share: skipping, and the long tier (docs/testing.md).

use std::{
    env,
    fmt::Display,
    io::{self, Write as _},
    thread,
};

/// Reports that the calling test, or a part of it, cannot run on this machine. `./dev` then lists
/// the test as skipped (scripts/test-report.py). `cargo test` has no such result, and shows the line.
pub fn skip(reason: impl Display) {
    skip_named(thread::current().name().unwrap_or("a test"), reason);
}

pub fn skip_named(test: &str, reason: impl Display) {
    let line = format!("{test} SKIPPED: {reason}\n");
    // `cargo test` would capture `eprintln!`, and drop it because the test passes.
    drop(io::stderr().write_all(line.as_bytes()));
}

/// Returns whether tests use their larger sizes and counts. A test that runs only in the long tier
/// has `#[ignore = "long"]` instead.
#[must_use]
pub fn long_run() -> bool {
    env::var_os("FLEET_LONG").is_some()
}
