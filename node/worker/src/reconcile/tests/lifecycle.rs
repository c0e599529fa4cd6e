//! Tests the event loop from the first order to the removal of a frontend.
//!
//! `run(id)` is the assignment to run a frontend, and `full(index, …)` is an order of term 3 that
//! lists all assignments. The fake node has the ports 20000 to 20003, and a pid is 1000 plus the
//! frontend's id.

use std::time::Duration;

use fleet_model::{
    ids::FrontendId,
    process::assignment::{Assignment, Desired},
    process::frontend::Phase,
};
use fleet_supervisor::ProcessExit;

use super::fake::{Node, exit, full, order, run, wait_for_phase, wait_until_removed};
use crate::{
    order::{Change, DecodedAssignment, Fence},
    reconcile::{ApplyError, StaleOrder},
};

#[tokio::test]
async fn a_frontend_becomes_healthy_stops_and_is_forgotten() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler.apply(full(10, vec![run(5)])).await.unwrap();
    let healthy = wait_for_phase(&reconciler, 5, Phase::Healthy).await;
    assert_eq!(
        healthy.address, "127.0.0.1:20001",
        "the search for a free port starts at the frontend id (5) modulo the number of ports (4)"
    );
    assert_eq!((healthy.pid, healthy.based_on_index), (Some(1005), 10));

    let stop = Assignment {
        desired: Desired::Stop,
        ..run(5)
    };
    let upserts = vec![DecodedAssignment::Valid(Box::new(stop))];
    let delta = Change::Delta {
        upserts,
        removals: Vec::new(),
    };
    reconciler.apply(order(3, 11, delta)).await.unwrap();
    let stopped = wait_for_phase(&reconciler, 5, Phase::Stopped).await;
    assert_eq!(
        (stopped.pid, stopped.exit.clone()),
        (None, Some(exit(0).into()))
    );

    let removal = Change::Delta {
        upserts: Vec::new(),
        removals: vec![FrontendId(5)],
    };
    reconciler.apply(order(3, 12, removal)).await.unwrap();
    wait_until_removed(&reconciler, 5).await;
    assert!(node.machine.inventory().is_empty());
    assert_eq!(node.machine.starts.lock().unwrap().len(), 1);
    assert_eq!(
        *node.machine.start_was_in_ledger.lock().unwrap(),
        [true],
        "the start must be in the ledger before it is executed"
    );
}

#[tokio::test]
async fn a_full_order_removes_unlisted_frontends() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler
        .apply(full(10, vec![run(1), run(2)]))
        .await
        .unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    reconciler.apply(full(11, vec![run(2)])).await.unwrap();
    wait_until_removed(&reconciler, 1).await;
    let remaining: Vec<_> = node.machine.inventory().into_keys().collect();
    assert_eq!(remaining, [FrontendId(2)]);
}

#[tokio::test]
async fn a_lower_fence_is_refused_also_after_a_restart() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler.apply(full(10, vec![run(1)])).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    let applied = Fence { term: 3, index: 10 };
    // An older index, and a newer index of an older term, as a paused leader would send.
    for (term, index) in [(3, 9), (2, 50)] {
        let stale = order(term, index, Change::Full(Vec::new()));
        let refused = reconciler.apply(stale.clone()).await;
        let expected = StaleOrder {
            order: Fence { term, index },
            applied,
        };
        assert!(matches!(refused, Err(ApplyError::StaleOrder(found)) if found == expected));
    }
    drop(reconciler);
    let reconciler = node.start().await;
    let stale = order(2, 50, Change::Full(Vec::new()));
    assert!(matches!(
        reconciler.apply(stale).await,
        Err(ApplyError::StaleOrder(_))
    ));
    assert_eq!(
        node.machine.inventory().len(),
        1,
        "the frontend keeps running"
    );
    // An equal fence is accepted, and a later term may have a lower index.
    reconciler.apply(full(10, vec![run(1)])).await.unwrap();
    reconciler.apply(order(4, 1, Change::None)).await.unwrap();
}

#[tokio::test]
async fn an_exit_is_reported_and_the_frontend_is_not_restarted() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler.apply(full(10, vec![run(1)])).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    let oom = ProcessExit {
        signal: Some(9),
        code: None,
        out_of_memory: true,
        ..exit(0)
    };
    node.machine.die(FrontendId(1), oom.clone()).await;
    let failed = wait_for_phase(&reconciler, 1, Phase::Failed).await;
    assert_eq!(failed.exit, Some(oom.into()));
    assert_eq!(failed.reason.to_string(), "ran out of its memory limit");
    // A repeated assignment causes no restart. The leader assigns a new frontend instead.
    reconciler.apply(full(11, vec![run(1)])).await.unwrap();
    assert_eq!(
        wait_for_phase(&reconciler, 1, Phase::Failed)
            .await
            .based_on_index,
        11
    );
    assert_eq!(node.machine.starts.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn failed_checks_mark_a_frontend_unhealthy_without_stopping_it() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler.apply(full(10, vec![run(1)])).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    node.machine.unhealthy.lock().unwrap().insert(FrontendId(1));
    let unhealthy = wait_for_phase(&reconciler, 1, Phase::Unhealthy).await;
    assert_eq!(unhealthy.reason.to_string(), "answered with status 500");
    assert_eq!(unhealthy.pid, Some(1001));
    node.machine.unhealthy.lock().unwrap().clear();
    assert_eq!(
        wait_for_phase(&reconciler, 1, Phase::Healthy)
            .await
            .reason
            .to_string(),
        ""
    );
}

#[tokio::test]
async fn a_frontend_that_never_becomes_healthy_is_stopped_and_fails() {
    let node = Node::new();
    let reconciler = node.start().await;
    node.machine.unhealthy.lock().unwrap().insert(FrontendId(1));
    let mut short_deadline = run(1);
    short_deadline.health.start_deadline = Duration::from_millis(2_500);
    reconciler
        .apply(full(10, vec![short_deadline]))
        .await
        .unwrap();
    let failed = wait_for_phase(&reconciler, 1, Phase::Failed).await;
    let expected = "did not pass the health check GET /health within 2.5 s of its start: answered with status 500; if it needs longer, raise health.grace";
    assert_eq!(failed.reason.to_string(), expected);
    assert!(node.machine.running.lock().unwrap().is_empty());
}

#[tokio::test]
async fn ports_are_unique_and_exhaustion_is_reported() {
    let node = Node::new();
    let reconciler = node.start().await;
    node.machine.taken_ports.lock().unwrap().insert(20_002);
    reconciler
        .apply(full(10, (1..=4).map(run).collect()))
        .await
        .unwrap();
    let mut ports = std::collections::BTreeSet::new();
    for id in 1..=3 {
        ports.insert(
            wait_for_phase(&reconciler, id, Phase::Healthy)
                .await
                .address
                .clone(),
        );
    }
    assert_eq!(ports.len(), 3, "{ports:?}");
    let failed = wait_for_phase(&reconciler, 4, Phase::Failed).await;
    assert_eq!(
        failed.reason.to_string(),
        "no port in 20000-20003 is free on this node; widen its setting frontend_ports"
    );
}

#[tokio::test]
async fn an_invalid_assignment_is_reported_as_failed() {
    let node = Node::new();
    let reconciler = node.start().await;
    let bad = DecodedAssignment::Invalid {
        id: FrontendId(9),
        incarnation: 1,
        reason: "no command".into(),
    };
    reconciler
        .apply(order(3, 10, Change::Full(vec![bad])))
        .await
        .unwrap();
    assert_eq!(
        wait_for_phase(&reconciler, 9, Phase::Failed)
            .await
            .reason
            .to_string(),
        "no command"
    );
    reconciler.apply(full(11, Vec::new())).await.unwrap();
    wait_until_removed(&reconciler, 9).await;
}

#[tokio::test]
async fn with_an_unwritable_ledger_stops_are_executed_and_starts_wait() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler
        .apply(full(10, vec![run(1), run(2)]))
        .await
        .unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    // A directory in its place makes writing the ledger fail.
    let path = node.ledger().path().to_owned();
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();

    let stop = Assignment {
        desired: Desired::Stop,
        ..run(1)
    };
    let orders = full(11, vec![stop, run(2), run(3)]);
    with_timeout(reconciler.apply(orders)).await.unwrap();
    let is_running = |id| {
        let running = node.machine.running.lock().unwrap();
        running.contains_key(&FrontendId(id))
    };
    with_timeout(async {
        while is_running(1) {
            tokio::task::yield_now().await;
        }
    })
    .await;
    // The next order is accepted too, and nothing is started.
    with_timeout(reconciler.apply(order(3, 12, Change::None)))
        .await
        .unwrap();
    assert!(is_running(2) && !is_running(3));
    assert_eq!(
        reconciler.view().borrow().applied.index,
        10,
        "the state is not published"
    );

    std::fs::remove_dir(&path).unwrap();
    wait_for_phase(&reconciler, 1, Phase::Stopped).await;
    wait_for_phase(&reconciler, 3, Phase::Healthy).await;
}

#[tokio::test]
async fn artefact_garbage_collection_runs_after_the_first_order() {
    let node = Node::new();
    let mut gc_count = node.machine.gc_count.subscribe();
    let reconciler = node.start().await;
    assert_eq!(*gc_count.borrow_and_update(), 0);
    reconciler.apply(full(10, vec![run(1)])).await.unwrap();
    with_timeout(gc_count.changed()).await.unwrap();
}

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future)
        .await
        .expect("never happened")
}
