//! Starting and stopping a consensus node.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use fleet_proto::internal::RaftRepair;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use super::applier::Applier;
use super::config::raft_config;
use super::handle::{Core, Handle};
use super::log_store::{Closed, Found, LogIo, LogStore, Rocks};
use super::snapshot::{SnapshotDir, SnapshotError};
use super::status::watch_status;
use super::transport::{Credentials, NetworkFactory, Pool, Voters};
use super::types::Raft;
use super::{OpenError, Options, StateMachine};
use super::{fault, identity, repair, salvage};

/// How long closing the log may take before the directory is left to the process's end.
const CLOSE: Duration = Duration::from_secs(10);

/// A consensus node and the threads it runs on.
pub struct Consensus {
    handle: Handle,
    closed: Closed,
    threads: Threads,
}

/// The runtime of a node; none: the caller's.
struct Threads(Option<Runtime>);

impl Threads {
    fn stop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // A runtime must not be waited for where other tasks run.
            runtime.shutdown_background();
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Consensus {
    /// Starts for the first time, under an id that was never used before: makes an empty store, or
    /// goes on with what a first start that was cut short has made of it. The node is then either
    /// bootstrapped ([`Handle::bootstrap`], first node) or added by the leader.
    ///
    /// # Errors
    /// [`OpenError::Foreign`] if the directory holds the store of another node.
    pub async fn create(options: Options, machine: impl StateMachine) -> Result<Self, OpenError> {
        let create = |options: &Options| {
            Rocks::open(&options.dir, true).map_err(|error| failed(options, error))
        };
        let io = rocks(&options, create).await?;
        found(&options, io.as_ref())?;
        Self::start(options, io, machine).await
    }

    /// Starts on the store of this node, and repairs it if it is damaged.
    ///
    /// # Errors
    /// If there is none, it is another's, or it cannot be repaired: see
    /// [`OpenError`] and [`OpenError::exit_code`].
    pub async fn open(options: Options, machine: impl StateMachine) -> Result<Self, OpenError> {
        let io = rocks(&options, salvage::open).await?;
        Self::start(options, io, machine).await
    }

    /// Starts on a given disk that already carries an identity (simulation).
    ///
    /// # Errors
    /// As [`Consensus::open`].
    pub async fn start(
        options: Options,
        io: Arc<dyn LogIo>,
        machine: impl StateMachine,
    ) -> Result<Self, OpenError> {
        let identity = identity::read(io.as_ref()).map_err(|error| failed(&options, error))?;
        identity::check(identity, &options)?;
        let threads = threads(&options)?;
        let (handle, closed) = match &threads.0 {
            None => build(options, io, machine).await?,
            Some(runtime) => {
                let built = runtime.spawn(build(options, io, machine)).await;
                built.map_err(|error| OpenError::Start(error.to_string()))??
            }
        };
        Ok(Self {
            handle,
            closed,
            threads,
        })
    }

    /// What the rest of the node uses.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Drops every task where it stands, as a killed process would, and returns when the directory
    /// may be opened again.
    #[cfg(test)]
    pub(super) async fn kill(self) {
        let Self {
            handle,
            mut closed,
            mut threads,
        } = self;
        threads.stop();
        // Requests that were queued on a connection, and with them readers of the log, live as long
        // as whoever could still send on it.
        drop(handle);
        closed.wait().await;
    }

    /// Stops, and returns when the log is closed. Nothing acknowledged depends on it, and killing the
    /// process is as safe; but a process that *returns* from `main` while the database is closing in
    /// the background is aborted by it, so wait for this first.
    pub async fn shutdown(mut self) {
        self.handle.stop().await;
        if tokio::time::timeout(CLOSE, self.closed.wait())
            .await
            .is_err()
        {
            tracing::warn!("the log is still in use");
        }
        self.threads.stop();
    }
}

/// Writes the identity of a store that has none yet.
fn found(options: &Options, io: &dyn LogIo) -> Result<(), OpenError> {
    let founded = match identity::read(io) {
        Ok(None) => identity::write(io, &options.cluster_id, options.node_id),
        Ok(Some(_)) => Ok(()),
        Err(error) => Err(error),
    };
    founded.map_err(|error| failed(options, error))
}

async fn build(
    options: Options,
    io: Arc<dyn LogIo>,
    machine: impl StateMachine,
) -> Result<(Handle, Closed), OpenError> {
    let repair = repair::unfinished(io.as_ref()).map_err(|error| failed(&options, error))?;
    let (mut store, found) =
        LogStore::open(io, options.on_fatal.clone()).map_err(|error| failed(&options, error))?;
    let mut closed = store.closed();
    match assemble(options, store, found, repair, machine).await {
        Ok(handle) => Ok((handle, closed)),
        Err(error) => {
            // Whoever is refused may try again at once: the flusher must have let go of the disk.
            closed.wait().await;
            Err(error)
        }
    }
}

/// Checks what the store and the snapshots hold, and starts the library on them.
async fn assemble(
    options: Options,
    store: LogStore,
    found: Found,
    repair: Option<RaftRepair>,
    machine: impl StateMachine,
) -> Result<Handle, OpenError> {
    let config = raft_config(&options)?;
    let credentials =
        Credentials::new(&options.cluster_id, options.node_id).map_err(OpenError::Options)?;
    identity::check_tail(&found, &options.dir)?;
    let snapshots = open_snapshots(&options, found.purged_index)?;
    let pool = Pool::new(&options);
    let voters = Voters::default();
    let network = NetworkFactory {
        voters: voters.clone(),
        pool: pool.clone(),
        credentials: credentials.clone(),
        append_idle: options.timers.election_max,
        snapshot_bytes_per_second: options.snapshot_bytes_per_second,
    };
    let meter = store.meter();
    let (applied_tx, applied) = watch::channel(0);
    let applier = Applier::new(machine, snapshots.clone(), applied_tx);
    let checkpoints = applier.checkpoints();
    let raft = Raft::new(options.node_id, config, network, store, applier)
        .await
        .map_err(|fatal| OpenError::Start(fatal.to_string()))?;
    super::addresses::follow_membership(&raft, pool.clone());
    voters.attach(&raft);
    let closing = Arc::new(AtomicBool::new(false));
    let status = watch_status(&raft, closing.clone());
    let handle = Handle::new(Core {
        raft,
        node_id: options.node_id,
        advertise: options.advertise,
        timers: options.timers,
        clock: options.clock,
        expelled: options.expelled,
        credentials,
        pool,
        proposals: super::forward::Queue::default(),
        snapshots,
        snapshot_bytes_per_second: options.snapshot_bytes_per_second,
        checkpoints,
        state_format: options.state_format,
        fault: watch::Sender::new(None),
        repair,
        meter,
        applied,
        leadership: status.leadership,
        failed: status.failed,
        closing,
        vigil: super::vigil::Watch::default(),
    });
    fault::monitor(&handle);
    Ok(handle)
}

/// Opens the snapshots. The log must continue where the newest one ends, or before.
pub(super) fn open_snapshots(
    options: &Options,
    purged: Option<u64>,
) -> Result<SnapshotDir, OpenError> {
    let snapshots = SnapshotDir::open(&options.snapshot_dir, &options.cluster_id, purged)
        .map_err(|error| snapshot_failed(options, purged, error))?;
    let Some(purged) = purged else {
        return Ok(snapshots);
    };
    let covered = snapshots
        .current()
        .and_then(|(meta, _)| meta.last_log_id)
        .map(|id| id.index);
    if covered.is_some_and(|covered| covered >= purged) {
        return Ok(snapshots);
    }
    let what = covered.map_or("there is none".to_owned(), |index| {
        format!("it ends at {index}")
    });
    Err(OpenError::NoSnapshot {
        dir: options.snapshot_dir.clone(),
        purged,
        what,
    })
}

async fn rocks(
    options: &Options,
    open: fn(&Options) -> Result<Rocks, OpenError>,
) -> Result<Arc<dyn LogIo>, OpenError> {
    let options = options.clone();
    let opened = tokio::task::spawn_blocking(move || open(&options)).await;
    let rocks = opened.map_err(|error| OpenError::Start(error.to_string()))??;
    Ok(Arc::new(rocks))
}

/// Consensus gets threads of its own: planning, encoding and proxied calls on the same ones would
/// delay heartbeats, and a delayed heartbeat is an election.
fn threads(options: &Options) -> Result<Threads, OpenError> {
    if options.threads == 0 {
        return Ok(Threads(None));
    }
    Builder::new_multi_thread()
        .worker_threads(options.threads)
        .thread_name("raft")
        .enable_all()
        .build()
        .map(|runtime| Threads(Some(runtime)))
        .map_err(|error| failed(options, error))
}

pub(super) fn failed(options: &Options, error: io::Error) -> OpenError {
    let dir = options.dir.clone();
    match error.kind() {
        io::ErrorKind::InvalidData => OpenError::Corrupt {
            dir,
            what: error.to_string(),
        },
        _ => OpenError::Io { dir, source: error },
    }
}

pub(super) fn snapshot_failed(
    options: &Options,
    purged: Option<u64>,
    error: SnapshotError,
) -> OpenError {
    let dir = options.snapshot_dir.clone();
    match (error, purged) {
        (SnapshotError::Io(source), _) => OpenError::Io { dir, source },
        (error, Some(purged)) => OpenError::NoSnapshot {
            dir,
            purged,
            what: error.to_string(),
        },
        (error, None) => OpenError::Corrupt {
            dir,
            what: error.to_string(),
        },
    }
}
