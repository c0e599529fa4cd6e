//! The task that detects and clears faults of this replica's data.

use super::{Fault, Handle, divergence, repair};

/// Enables elections unless a repair is unfinished, and waits for such a repair to finish. Then
/// compares this replica's state with those of the voters until consensus stops.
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
