//! What nodes and processes of 0.5.0 expect of this version. That is the oldest release that can run
//! in one cluster with it.

/// The value of the fields `private` in assignments, routes and the table of frontends. Without it,
/// 0.5.0 would open ports to other nodes and connect to them in plain text.
pub const PRIVATE: bool = true;

/// The capabilities that every worker has, with their descriptions. A leader of 0.5.0 gives a worker
/// no work that needs one unless the worker reports it.
pub const WORKER_CAPABILITIES: [(&str, &str); 10] = [
    ("volume moves", "to and from other nodes"),
    ("volumes", "volumes, empty directories and files"),
    ("mirrors", "second copies of volumes"),
    ("gateway", "mutual TLS between nodes"),
    ("jobs", "one-off commands and timers"),
    (
        "ports and links",
        "extra TCP and UDP ports, and links to resources and services",
    ),
    ("written files", "kept layers and keepFiles"),
    (
        "container options",
        "files, filled volumes and exact variables",
    ),
    ("TLS checks", "health checks of https and secure-grpc ports"),
    (
        "compressed streams",
        "backups of databases cross the network compressed",
    ),
];

/// Why the leader refuses the session of an older worker or ingress.
pub const TOO_OLD: &str = "this node runs a fleetd from before 0.5.0: run `fleetd stop` on it, and start the version of the cluster";

/// Whether a process with this [version](crate::version::get) is from before 0.5.0.
#[must_use]
pub fn is_too_old(version: &str) -> bool {
    let releases = ["0.1.", "0.2.", "0.3.", "0.4."];
    releases.iter().any(|release| version.starts_with(release))
}
