//! The side effects of the reconciler. Tests replace them with a fake.

pub(crate) mod node;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use fleet_local::clock::BootTime;
use fleet_model::{
    ids::FrontendId,
    port::TransportPort,
    process::assignment::{Assignment, HealthCheck},
};
use fleet_supervisor::ProcessExit;
use tokio::{sync::mpsc, time::Instant};

use super::{artefacts::FetchError, launch::Launch, network::Attachments, runtime::InventoryState};

/// Performs actions on frontends. All methods are idempotent, and errors are messages for the user.
pub(crate) trait Executor: Send + Sync + 'static {
    /// Returns a stream of events: a list of all frontends (the inventory), followed by their
    /// exits. Another inventory follows whenever exits may have been missed.
    fn events(&self) -> mpsc::Receiver<RuntimeEvent>;

    /// Ensures that the artefact or the image layers of a frontend are unpacked in the cache.
    fn fetch(&self, assignment: &Assignment)
    -> impl Future<Output = Result<(), FetchError>> + Send;

    /// Starts the main process. Retries while the supervisor is down, because only the supervisor
    /// knows whether the process exists.
    fn start(&self, launch: Launch) -> impl Future<Output = StartResult> + Send;

    /// Runs an init step or a hook to completion, with the same retries as [`start`](Self::start).
    /// A repeated call returns the exit of the first. Fails if the step could not be started.
    fn run_step(&self, launch: Launch) -> impl Future<Output = Result<ProcessExit, String>> + Send;

    /// Runs one check against the frontend at `address`.
    fn probe(
        &self,
        frontend: &Launch,
        check: &HealthCheck,
        address: &str,
    ) -> impl Future<Output = Result<(), String>> + Send;

    /// Returns the HTTP status of `/`, if the frontend responds in time.
    fn home_status(
        &self,
        frontend: &Launch,
        check: &HealthCheck,
        address: &str,
    ) -> impl Future<Output = Option<u16>> + Send;

    /// Notes that a frontend has passed its health check.
    fn passed(&self, _frontend: &Launch) {}

    /// Returns the TCP ports on which a container listens, and that other services can reach.
    fn listening_ports(&self, frontend: &Launch) -> impl Future<Output = BTreeSet<u16>> + Send;

    /// Waits until other services have closed their connections, for at most [`Assignment::drain`].
    fn drain(&self, frontend: &Launch) -> impl Future<Output = ()> + Send;

    /// Stops the main process and all steps. `pre_stop` runs first, within `grace`.
    fn stop(
        &self,
        id: FrontendId,
        grace: Duration,
        pre_stop: Option<Launch>,
    ) -> impl Future<Output = Result<ProcessExit, String>> + Send;

    /// Extends the lease under which singletons may run. When it expires, the supervisor stops
    /// them, and kills them [a little later](fleet_model::cluster::node::SINGLETONS_KILLED_AFTER), even if
    /// the agent is dead.
    fn renew(&self, until: BootTime) -> impl Future<Output = Result<(), String>> + Send;

    /// Whether a volume is fenced, or was at the last renewal. The lease is then needed without a singleton.
    fn has_fences(&self) -> bool {
        false
    }

    /// Allows a frontend that has no processes to be started again.
    fn reset(&self, id: FrontendId) -> impl Future<Output = Result<(), String>> + Send;

    /// Removes the files and records of a frontend that has ended.
    fn clean(&self, id: FrontendId) -> impl Future<Output = Result<(), String>> + Send;

    /// Removes old artefacts and layers that are not in `in_use`.
    fn remove_unused_artefacts(
        &self,
        in_use: &BTreeSet<crate::artefacts::Key>,
    ) -> impl Future<Output = ()> + Send;

    fn port_state(&self, port: TransportPort) -> PortState;

    /// Describes the network of all frontends. A later start waits until this has taken effect.
    fn set_attachments(&self, attachments: Attachments);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PortState {
    Free,
    /// Connections of an earlier listener still exist, usually in `TIME_WAIT` for a minute. Only a
    /// program that sets `SO_REUSEADDR` can listen on the port.
    Closing,
    InUse,
}

#[derive(Clone, Debug)]
pub(crate) enum RuntimeEvent {
    /// All frontends that existed on this node at `listed_at`.
    Inventory {
        listed_at: Instant,
        found: BTreeMap<FrontendId, InventoryState>,
    },
    Exited(FrontendId, ProcessExit),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StartResult {
    Running {
        pid: u32,
    },
    /// The process ran and has already exited.
    Exited(ProcessExit),
    /// No process was created.
    Failed(String),
}
