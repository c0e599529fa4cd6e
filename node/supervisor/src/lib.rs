//! The supervisor: the parent of the processes that fleet manages on a node.
//!
//! `fleetd hold` runs the supervisor. It starts and reaps the control process, the ingress and the
//! frontends. It owns their output, their exit status and the public listening sockets, so that the
//! agent, the control process and the ingress can each crash or be replaced without affecting the
//! others.
//!
//! Invariants:
//! - A data directory has one supervisor (a file lock), and the supervisor has one thread. The code
//!   between clone and exec is safe only without other threads, and cloning a small process takes
//!   1 ms where cloning a large agent takes 28 ms.
//! - The event loop never waits for a child: not for its exec, its output, its exit or its tree.
//! - A `Start` request starts an id at most once. An exit is reported after the whole process tree
//!   is gone.
//! - If the supervisor is killed, its processes keep running. The next supervisor takes over those
//!   whose pid, start time and boot id match the record that was saved on disk.
//!
//! The supervisor has no policy. The agent decides which processes run and with which privileges.
//! On its own, the supervisor only restarts the control process and the ingress, and stops
//! singletons when the agent no longer renews their lease.
//!
//! All `unsafe` code of fleet is in two modules of this crate: `sys` (system calls without a safe
//! wrapper) and `spawn` (the clone, and the code between clone and exec).

mod backoff;
mod capabilities;
mod cgroup;
mod client;
mod clock;
pub mod disk;
mod fifos;
mod framing;
mod identity;
mod launchers;
mod lease;
mod listeners;
mod logs;
mod poll;
mod port_redirect;
mod process;
mod protocol;
mod record;
mod sandbox;
mod server;
mod spawn;
mod spec;
mod status;
mod sys;
mod table;
mod tmpfs;
mod tree;

pub use fleet_model::process::assignment::Limits;

pub use self::{
    capabilities::{Capabilities, Cgroups, Feature, Verdict},
    client::{Client, Error, Frozen},
    identity::boot_id,
    launchers::{PausedLaunchers, has_signal},
    logs::{LOG_WRITER, read_labels, run_log_writer, write_labels},
    protocol::{MAX_FREEZE, Refusal, Refused, Version},
    record::Record,
    server::{RunError, run},
    spawn::session,
    spec::{
        Claim, Landlock, PortRedirect, ProcessId, ProcessSpec, Restart, Sandbox, SpecError, Tmpfs,
        User,
    },
    status::{EventKind, ExitStatus, Memory, Phase, ProcessEvent, ProcessExit, ProcessInfo, Usage},
    sys::{container, duplicate_inherited},
};
