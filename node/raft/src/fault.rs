//! Faults of this replica's own data, and the task that detects and clears them.

use tokio::sync::watch;

use super::{Handle, divergence, repair};

/// What is wrong with this replica.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The store was rebuilt and may lack acknowledged entries.
    #[error(
        "the raft log was damaged ({reason}); waiting for the missing entries from a leader. If none is \
         elected although all control nodes run this version, use `fleet cluster recover --from \
         this-node` on the node with the longest log"
    )]
    LogDamaged {
        /// The damage that was found.
        reason: String,
    },
    /// Replicas differ and no majority agrees, so it is unknown which one is wrong.
    #[error(
        "the state at entry {index} differs from that of node {node}, and no majority of the voters \
         agrees; start the missing voters, or remove the node whose state is wrong"
    )]
    Disputed {
        /// Where the states were compared.
        index: u64,
        /// A voter with another state.
        node: u64,
    },
    /// A majority of the voters has another state.
    #[error("the state at entry {index} differs from that of the majority; fetching a snapshot")]
    Diverged {
        /// Where the states were compared.
        index: u64,
    },
    /// A snapshot of the majority is on disk. The process must restart to load it.
    #[error(
        "the state at entry {index} differs from that of the majority; restarting with a snapshot of node {node}"
    )]
    Replaced {
        /// Where the states were compared.
        index: u64,
        /// The source of the snapshot.
        node: u64,
    },
}

impl Handle {
    /// The fault of this replica, now and from now on.
    pub fn fault(&self) -> watch::Receiver<Option<Fault>> {
        self.core().fault.subscribe()
    }

    /// Whether the state in memory is known to be wrong, and must not be served.
    pub fn has_diverged(&self) -> bool {
        matches!(
            *self.core().fault.borrow(),
            Some(Fault::Diverged { .. } | Fault::Replaced { .. })
        )
    }

    /// Must be checked before an election is triggered: the library's switch stops only its timer.
    pub(super) fn may_lead(&self) -> bool {
        matches!(
            *self.core().fault.borrow(),
            None | Some(Fault::Disputed { .. })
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
}

/// Enables elections unless a repair is unfinished, and checks the replica until consensus stops.
pub(super) fn monitor(handle: &Handle) {
    let handle = handle.clone();
    let repair = handle.core().repair.clone();
    handle.set_fault(repair.as_ref().map(|repair| Fault::LogDamaged {
        reason: repair.reason.clone(),
    }));
    tokio::spawn(async move {
        let checks = async {
            if let Some(repair) = repair {
                repair::finish(&handle, &repair).await;
                handle.set_fault(None);
            }
            divergence::run(&handle).await;
        };
        let mut leadership = handle.leadership();
        let stopped = async { while leadership.changed().await.is_ok() {} };
        tokio::select! {
            () = checks => {}
            () = stopped => {}
        }
    });
}
