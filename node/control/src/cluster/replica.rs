//! Reports faults of this node's Raft replica, and rejects calls while its state has diverged
//! (differs from that of the other replicas).

use fleet_model::status::ProblemKind;
use fleet_raft::{Fault, Handle};
use tonic::Status;
use tonic_health::{ServingStatus, server::HealthReporter};

use crate::context::Context;

/// The name under which the gRPC health service reports on this voter. The status is NOT_SERVING
/// while the node recovers from a damaged log. During that time, the node votes only for a
/// candidate that provably has all committed entries.
pub const VOTER_SERVICE: &str = "fleet.internal.Raft";

/// The calls that a diverged replica still serves, because they repair it or report the fault.
const ALWAYS_SERVED: [&str; 4] = [
    "/fleet.internal.Raft/",
    "/fleet.internal.NodeReports/",
    "/fleet.v1.Cluster/Status",
    "/grpc.health.v1.Health/",
];

/// Rejects a call that would be served from a diverged state. Clients then try another node.
pub(crate) fn admit(consensus: &Handle, path: &str) -> Result<(), Status> {
    if consensus.has_diverged() && !ALWAYS_SERVED.iter().any(|prefix| path.starts_with(prefix)) {
        return Err(Status::unavailable(
            "this node's state has diverged and is being replaced; use another control node",
        ));
    }
    Ok(())
}

/// Raises and clears the alarms (problems shown in the cluster's status) for the replica's faults.
/// Returns when the process must restart to load a snapshot that replaces its diverged state.
pub(crate) async fn watch(context: &Context) -> Fault {
    let mut faults = context.consensus.fault();
    loop {
        let fault = faults.borrow_and_update().clone();
        let active = match fault {
            None => None,
            Some(fault @ Fault::SnapshotAwaitsRestart { .. }) => return fault,
            Some(Fault::LogDamaged { .. }) => Some(ProblemKind::LogDamaged),
            Some(Fault::Diverged { .. } | Fault::DivergedWithoutMajority { .. }) => {
                Some(ProblemKind::StateDiverged)
            }
        };
        for kind in [ProblemKind::LogDamaged, ProblemKind::StateDiverged] {
            match &fault {
                Some(fault) if active == Some(kind) => {
                    context.alarms.raise(kind, fault.to_string())
                }
                _ => context.alarms.clear(kind),
            }
        }
        // Cannot fail: the context holds the sender.
        let _ = faults.changed().await;
    }
}

/// Reports [`VOTER_SERVICE`]. Log damage is found only when the process starts, so the status
/// changes at most once.
pub(crate) async fn report_voter_health(consensus: Handle, health: HealthReporter) {
    let intact = |fault: &Option<Fault>| !matches!(fault, Some(Fault::LogDamaged { .. }));
    let mut fault = consensus.fault();
    if !intact(&fault.borrow()) {
        health
            .set_service_status(VOTER_SERVICE, ServingStatus::NotServing)
            .await;
    }
    if fault.wait_for(intact).await.is_ok() {
        health
            .set_service_status(VOTER_SERVICE, ServingStatus::Serving)
            .await;
    }
}
