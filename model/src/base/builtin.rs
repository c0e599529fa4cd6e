//! The names that exist in every cluster.

use std::sync::Arc;

/// The built-in, read-only whitelist that allows all clients.
pub const ALLOW_ALL: &str = "allow-all";

/// The name of the built-in certificate, which environments use by default.
pub const SELF_SIGNED: &str = "self-signed";

/// The environment created with an app.
pub const DEFAULT_ENVIRONMENT: &str = "prod";

/// The variables that fleet sets for every frontend. `RACK` is the name of the cluster.
pub const SYSTEM_VARIABLES: [&str; 7] = [
    "APP",
    "BUILD",
    "BUILD_DESCRIPTION",
    "PORT",
    "RACK",
    "RELEASE",
    "SERVICE",
];

/// Returns the user name that is recorded for commands that fleet issues itself.
#[must_use]
pub fn system_actor() -> Arc<str> {
    "fleet".into()
}
