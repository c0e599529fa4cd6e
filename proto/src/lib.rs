//! The gRPC services and messages of fleet, generated from the `.proto` files of this crate.
//!
//! The replicated data has no `.proto` file: the types of `fleet-model` define its encoding.

#![allow(clippy::all, missing_docs, unreachable_pub)]

mod redacted;
mod unary;

/// Every ingress accepts Git push webhooks at this path plus the name of the app.
pub const WEBHOOK_PATH: &str = "/.well-known/fleet/git/";

/// Every ingress serves the sign-in pages below this path.
pub const LOGIN_PATH: &str = "/.well-known/fleet/login";

/// How an ingress passes a request for the dashboard to a control node: as plain HTTP/2 with this
/// path and these headers.
pub mod web {
    pub const PATH: &str = "/fleet.internal.Web/Request";
    /// The path and the query that the client has requested.
    pub const TARGET: &str = "fleet-target";
    /// The scheme, host and port that it has used.
    pub const ORIGIN: &str = "fleet-origin";
    pub const CLIENT: &str = "fleet-client-address";
    /// Equal in all attempts.
    pub const REQUEST_ID: &str = "fleet-request-id";
}

/// The subcommand of `fleetd` that `internal/verify.proto` describes.
pub const VERIFY_BACKUP: &str = "verify-backup";

/// The public API, package `fleet.v1`.
pub mod v1 {
    tonic::include_proto!("fleet.v1");
}

/// Messages between nodes and processes, package `fleet.internal`.
pub mod internal {
    tonic::include_proto!("fleet.internal");
}

/// The metadata key in which a client sends its `user@host`.
pub const USER_METADATA: &str = "fleet-user";

/// The file descriptors of `fleet.v1`, for server reflection.
pub const V1_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/fleet.v1.bin"));

/// The same without comments and source positions, which take most of the memory when decoded.
pub const V1_TYPES: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/fleet.v1.types.bin"));

impl v1::ListVariablesResponse {
    /// Returns all variables. A value is `None` if the caller may not read it.
    #[must_use]
    pub fn values(&self) -> std::collections::BTreeMap<String, Option<String>> {
        let shown = self
            .variables
            .iter()
            .map(|(name, value)| (name.clone(), Some(value.clone())));
        shown
            .chain(self.hidden.iter().map(|name| (name.clone(), None)))
            .collect()
    }
}

impl v1::ProgressLine {
    /// Fills `all_warnings` of its rollout, unless the sender has done so.
    pub fn collect_warnings(&mut self) {
        let outcome = self.outcome();
        let Some(it) = self
            .rollout
            .as_mut()
            .filter(|it| it.all_warnings.is_empty())
        else {
            return;
        };
        it.all_warnings = match outcome {
            v1::ProgressOutcome::Ok => [
                &*it.warnings,
                &it.route_problems,
                &it.size_warnings,
                &it.durability_warnings,
                &it.final_warnings,
            ]
            .concat(),
            v1::ProgressOutcome::Failed => it.failure_warnings.clone(),
            // The others can still be resolved, and those about the standby end with the guard period.
            _ if it.guard_ms > 0 => it.warnings.clone(),
            _ => Vec::new(),
        };
    }
}
