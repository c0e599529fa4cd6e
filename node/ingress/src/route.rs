//! Selects the upstream for a request.
//!
//! The route table is built directly from the messages of ingress.proto, and keeps them: the types
//! here add only parsed values and runtime state. The route version, a number that increases with
//! each change of the routes, is called `generation` in those messages.

mod affinity;
mod caches;
mod canary;
mod certificates;
mod ejection;
pub(crate) mod environment;
mod gate;
pub(crate) mod load;
mod load_balancing;
mod outlier;
mod quick_urls;
pub(crate) mod request_guard;
pub(crate) mod router;
pub(crate) mod rule;
pub(crate) mod table;
pub(crate) mod upstream;

use std::fmt;

/// The name of an environment. If two environments claim the same host, the one that sorts first
/// gets it. The table's digest lists environments in the same order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EnvironmentKey {
    app: String,
    environment: String,
}

impl fmt::Display for EnvironmentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.app, self.environment)
    }
}

/// Why a table or delta was rejected. It is rejected as a whole, because the previous table is
/// safer than a partial one. Operators read these messages, so they call an upstream a "frontend".
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidRoutes {
    #[error("the delta is based on route version {base}, but version {applied} is applied")]
    WrongBase { base: u64, applied: u64 },
    #[error("environment {0} appears twice")]
    DuplicateEnvironment(EnvironmentKey),
    #[error("frontend {0} appears twice")]
    DuplicateUpstream(u64),
    #[error("host {1:?} of {0} is not a valid host name")]
    Host(EnvironmentKey, String),
    #[error("host {1:?} of {0} refers to an unknown pool")]
    UnknownPool(EnvironmentKey, String),
    #[error("frontend {1} of {0} has the invalid address {2:?}")]
    Address(EnvironmentKey, u64, String),
    #[error("frontend {1} of {0} uses an unknown protocol")]
    Protocol(EnvironmentKey, u64),
    #[error("{0} allows the invalid network {1:?}")]
    Network(EnvironmentKey, String),
}

#[cfg(test)]
mod tests;
