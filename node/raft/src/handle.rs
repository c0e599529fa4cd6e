//! The handle through which the rest of the node uses Raft.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fleet_proto::internal::RaftRepair;
use tokio::sync::watch;

use super::applier::Raft;
use super::checkpoints::Checkpoints;
use super::error::{FailedReason, ReadError};
use super::fault::Fault;
use super::leadership::{LeaderContact, Leadership};
use super::log_store::{Counters, DiskStatus};
use super::options::{Clock, RemovalReasonLookup, Timers};
use super::snapshot::SnapshotDir;
use super::transport::{CallMetadata, Pool};

/// Proposes, reads, and changes members. Clones share one node.
#[derive(Clone)]
pub struct Handle(Arc<Core>);

/// A running consensus node.
pub(super) struct Core {
    pub(super) raft: Raft,
    pub(super) node_id: u64,
    /// The address at which the other control nodes reach this node.
    pub(super) advertise: String,
    pub(super) timers: Timers,
    pub(super) clock: Clock,
    pub(super) removal_reason: RemovalReasonLookup,
    pub(super) call_metadata: CallMetadata,
    /// The connections to the other nodes.
    pub(super) pool: Pool,
    pub(super) proposals: super::proposal_queue::Queue,
    pub(super) snapshots: SnapshotDir,
    /// Recent states, kept so that replicas can be compared at the same index.
    pub(super) checkpoints: Checkpoints,
    /// The version of the state's encoding.
    pub(super) state_format: u32,
    pub(super) fault: watch::Sender<Option<Fault>>,
    /// Set if the log was rebuilt after damage, and at the start of this process still lacked
    /// entries that it had lost.
    pub(super) repair: Option<RaftRepair>,
    pub(super) disk_status: Arc<DiskStatus>,
    pub(super) compactor: super::log_store::Compactor,
    pub(super) applied: watch::Receiver<u64>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) failed: watch::Receiver<Option<FailedReason>>,
    pub(super) closing: Arc<AtomicBool>,
    /// Tracks the connection from the leader, to detect that its process has died.
    pub(super) leader_contact: LeaderContact,
}

impl Handle {
    pub(super) fn new(core: Core) -> Self {
        Self(Arc::new(core))
    }

    pub(super) fn core(&self) -> &Core {
        &self.0
    }

    pub fn node_id(&self) -> u64 {
        self.0.node_id
    }

    /// Returns a watch of the current leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// Returns a watch of the last applied index. It counts all entries, including those that the
    /// state machine never sees. When an index is visible here, its state is visible too.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.0.applied.clone()
    }

    /// Waits until this node has applied the entry at `index`. Call it before reading the effect of
    /// a forwarded proposal from the local state.
    ///
    /// # Errors
    /// [`ReadError::Unavailable`] after `timeout`.
    pub async fn wait_applied(&self, index: u64, timeout: Duration) -> Result<u64, ReadError> {
        let mut applied = self.applied();
        let reached = tokio::time::timeout(
            timeout,
            applied.wait_for(|applied_index| *applied_index >= index),
        )
        .await;
        match reached {
            Ok(Ok(applied_index)) => Ok(*applied_index),
            Ok(Err(_)) => Err(ReadError::Unavailable {
                reason: "consensus has stopped".to_owned(),
            }),
            Err(_) => {
                let reason =
                    format!("entry {index} was not applied on this node within {timeout:?}");
                Err(ReadError::Unavailable { reason })
            }
        }
    }

    /// Resolves when Raft has stopped permanently, other than by `shutdown`. The process must then
    /// exit.
    pub async fn failed(&self) -> FailedReason {
        let mut failed = self.0.failed.clone();
        match failed
            .wait_for(Option::is_some)
            .await
            .map(|reason| reason.clone())
        {
            Ok(Some(reason)) => reason,
            // After `shutdown`, this never resolves.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    /// Whether `shutdown` has been called.
    pub(super) fn is_closing(&self) -> bool {
        self.0.closing.load(Ordering::SeqCst)
    }

    /// Returns the statistics of the log store since the start of the process.
    pub fn counters(&self) -> Counters {
        self.0.disk_status.counters()
    }

    /// Requests a snapshot, which is written in the background.
    pub async fn trigger_snapshot(&self) {
        // Fails only if Raft has stopped, which `failed` reports.
        let _ = self.0.raft.trigger().snapshot().await;
    }

    /// Takes the next step to remove the entries up to `index` from this node's files: a snapshot,
    /// a purge or a compaction. Returns `true` after the last one.
    pub async fn erase_through(&self, index: u64) -> std::io::Result<bool> {
        let Some(snapshot) = self.snapshot_index().filter(|snapshot| *snapshot >= index) else {
            self.trigger_snapshot().await;
            return Ok(false);
        };
        let compactor = self.0.compactor.clone();
        let is_erased = tokio::task::spawn_blocking(move || compactor.compact(index)).await??;
        if !is_erased {
            let _ = self.0.raft.trigger().purge_log(snapshot).await;
        }
        Ok(is_erased)
    }

    /// The last index covered by a durable snapshot.
    pub fn snapshot_index(&self) -> Option<u64> {
        let (meta, _) = self.0.snapshots.current()?;
        meta.last_log_id.map(|id| id.index)
    }

    /// Returns a watch of what is wrong with this replica's data, if anything.
    pub fn fault(&self) -> watch::Receiver<Option<Fault>> {
        self.core().fault.subscribe()
    }

    /// Whether the state in memory is known to differ from that of the cluster, and must not be
    /// served.
    pub fn has_diverged(&self) -> bool {
        matches!(
            *self.core().fault.borrow(),
            Some(Fault::Diverged { .. } | Fault::SnapshotAwaitsRestart { .. })
        )
    }

    /// Returns whether this node may become the leader. Check it before triggering an election,
    /// because disabling elections in openraft stops only its timer.
    pub(super) fn may_lead(&self) -> bool {
        matches!(
            *self.core().fault.borrow(),
            // If no majority agrees on a state, this replica is not known to be the wrong one.
            None | Some(Fault::DivergedWithoutMajority { .. })
        )
    }

    pub(super) fn set_fault(&self, fault: Option<Fault>) {
        let core = self.core();
        if *core.fault.borrow() != fault {
            match &fault {
                Some(fault) => tracing::error!("{fault}"),
                None => tracing::info!("this replica is consistent again"),
            }
            core.fault.send_replace(fault);
        }
        core.raft.runtime_config().elect(self.may_lead());
    }

    pub(super) async fn stop(&self) {
        self.0.closing.store(true, Ordering::SeqCst);
        if let Err(error) = self.0.raft.shutdown().await {
            tracing::warn!(%error, "consensus did not stop cleanly");
        }
    }
}
