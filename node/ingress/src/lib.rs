//! The reverse proxy of a node: `fleetd ingress`.
//!
//! A request is routed from its host to an environment, a release and service, and finally an
//! upstream. An upstream is what the rest of fleet calls a frontend: one running instance of a
//! service. The control plane derives the route table from the replicated state, and the ingress
//! swaps it in without affecting requests in flight.
//!
//! Invariants:
//! - Each request is routed by a single table. After the ingress has acknowledged a version of the
//!   table to the control plane, no new request is routed by an older one (see `route::router`).
//! - An upstream receives no more traffic from this process once it is absent from the acknowledged
//!   table and is no longer reported as having requests in flight.
//! - Without the control plane, the last table stays in use, also after a restart
//!   (`control::table_store`).
//! - A request is sent twice only if no upstream processed it, or if it is idempotent
//!   (`proxy::retry`).
//! - Requests with ambiguous framing are rejected (`protocol::http1::request_framing`).
//! - The client address comes only from the connection and from trusted proxies
//!   (`protocol::x_forwarded_for`). A client outside the allowlist reaches no upstream
//!   (`limit::allowlist`).
//!
//! Each module depends only on those below it:
//!
//! | Module | Responsibility |
//! |---|---|
//! | `process` | startup, signals, draining |
//! | `control` | the session with the control plane, the stored table |
//! | `stream` | balancers: public TCP and UDP ports that are forwarded to a service |
//! | `server` | client connections: listeners, TLS, HTTP/1.1, HTTP/2 |
//! | `proxy` | forwarding, retries, upstream connections, tunnels |
//! | `route` | the route table, load balancing, ejection, affinity |
//! | `cache` | stored responses, their rules and their memory |
//! | `body` | request bodies and their buffering |
//! | `observe` | metrics and the access log |
//! | `net` | sockets and timers |
//! | `protocol` | parsing and writing of messages |
//! | `limit` | timeouts, size limits, rate limits, allowlists |
//!
//! The ingress has no configuration file, and never decides which release is active or which
//! upstreams exist.

use std::sync::{Mutex, MutexGuard, PoisonError};

use fleet_local::{config, descriptors, trust};

/// The allocator of every `fleetd` process. Each connection allocates tens of kilobytes in blocks
/// that are too large for glibc's thread cache, and glibc's malloc took a seventh of a connection's
/// instructions. The allocator is declared here because this crate is always compiled with
/// optimisation. RocksDB still uses glibc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

mod body;
mod cache;
mod clock;
mod control;
mod lifecycle;
mod limit;
mod net;
mod observe;
mod options;
mod process;
mod protocol;
mod proxy;
mod route;
mod server;
mod shards;
mod stream;

pub use fleet_local::signals::Command;
pub use limit::connection_limits::PerIpLimits;
pub use limit::{BufferLimits, Timeouts};
pub use net::listener::Listeners;
pub use options::Options;
pub use process::{DrainOutcome, run, serve};
pub use stream::listeners::BalancerOptions;

#[inline]
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
