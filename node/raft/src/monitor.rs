//! The task that detects and clears faults of this replica's data.

use super::{Fault, Handle, divergence, repair};

/// Starts the task. If this node rebuilt a damaged log and may still lack entries (a repair), the
/// task reports a fault, which keeps the node from standing for election, until its log is recent
/// enough. Then it compares this replica's state with those of the voters until Raft stops.
pub(super) fn start(handle: &Handle) {
    let handle = handle.clone();
    let repair = handle.core().repair.clone();
    handle.set_fault(repair.as_ref().map(|repair| Fault::LogDamaged {
        reason: repair.reason.clone(),
    }));
    tokio::spawn(async move {
        let checks = async {
            if let Some(repair) = repair {
                repair::wait_until_electable(&handle, &repair).await;
                handle.set_fault(None);
            }
            divergence::run(&handle).await;
        };
        let mut leadership = handle.leadership();
        let until_raft_stops = async { while leadership.changed().await.is_ok() {} };
        tokio::select! {
            () = checks => {}
            () = until_raft_stops => {}
        }
    });
}
