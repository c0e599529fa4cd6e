//! Identifies the build of `fleetd` that this process runs.

use std::sync::OnceLock;

static VERSION: OnceLock<&str> = OnceLock::new();

/// Called by `main`. Only the binary contains the commit, so a new commit recompiles no library.
pub fn set(version: &'static str) {
    VERSION.get_or_init(|| version);
}

/// The version with its commit, for display: `0.2.0 (5c190f8)`.
#[must_use]
pub fn get() -> &'static str {
    VERSION.get().unwrap_or(&env!("CARGO_PKG_VERSION"))
}
