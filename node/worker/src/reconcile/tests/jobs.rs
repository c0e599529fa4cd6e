//! A job starts at most once. The leader gives permission (`may_start`) only after the worker has
//! reported the job.

use fleet_model::{
    ids::FrontendId,
    process::assignment::{AssignedJob, Assignment},
    process::frontend::Phase,
};

use super::fake::{Node, entry, full, run, wait_for_phase};
use crate::{
    ledger::LedgerFrontend,
    reconcile::{resume::resume, stage::Stage},
};

fn job(may_start: bool) -> Assignment {
    Assignment {
        job: Some(AssignedJob {
            may_start,
            literal: true,
            ..AssignedJob::default()
        }),
        ..run(1)
    }
}

fn start_count(node: &Node) -> usize {
    let starts = node.machine.starts.lock().unwrap();
    starts.iter().filter(|(id, _)| *id == FrontendId(1)).count()
}

#[tokio::test]
async fn a_job_waits_for_permission() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler.apply(full(1, vec![job(false)])).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Starting).await;
    // A frontend that is assigned later becomes healthy while the job still waits.
    reconciler
        .apply(full(2, vec![job(false), run(2)]))
        .await
        .unwrap();
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    assert_eq!(start_count(&node), 0);
    reconciler.apply(full(3, vec![job(true)])).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    assert_eq!(start_count(&node), 1);
}

#[tokio::test]
async fn an_unknown_job_with_permission_fails_because_it_may_have_run() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler.apply(full(1, vec![job(true)])).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Failed).await;
    assert_eq!(start_count(&node), 0);
}

#[tokio::test]
async fn after_a_reboot_a_job_starts_only_if_it_cannot_have_run() {
    let resumed = |start_requested| {
        let stored = LedgerFrontend {
            start_requested,
            ..entry(job(true), Phase::Assigned)
        };
        resume(stored, None, false, fleet_local::clock::now()).unwrap()
    };
    assert_eq!(*resumed(false).stage(), Stage::Accepted);
    assert_eq!(resumed(true).phase(), Phase::Failed);
}
