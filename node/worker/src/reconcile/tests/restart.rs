//! A restarted agent adopts running frontends and starts nothing twice.
//!
//! "Control" is the leader. An exit is unobserved if its cause is unknown.

use fleet_local::clock::BootTime;
use fleet_model::{
    ids::FrontendId,
    manifest::Run,
    process::assignment::{Assignment, Desired},
    process::frontend::Phase,
    time::Millis,
};
use fleet_supervisor::ProcessExit;

use super::fake::{Node, entry, exit, full, run, wait_for_phase, wait_until_removed};
use crate::{
    reconcile::{
        resume::resume,
        stage::{Stage, StopAttempt},
    },
    runtime::InventoryState,
};

#[tokio::test]
async fn a_new_agent_adopts_running_frontends() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler
        .apply(full(10, vec![run(1), run(2)]))
        .await
        .unwrap();
    let before = wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    drop(reconciler);
    // One frontend exits while the agent is down.
    node.machine.running.lock().unwrap().remove(&FrontendId(2));
    node.machine
        .ended
        .lock()
        .unwrap()
        .insert(FrontendId(2), exit(3));

    let reconciler = node.start().await;
    let reported = reconciler.view().borrow().clone();
    assert_eq!(
        (reported.statuses.len(), reported.applied.index),
        (2, 10),
        "published before the first order"
    );
    // Adoption needs no order, because the control plane may be down.
    let after = wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    assert_eq!((after.pid, &after.address), (before.pid, &before.address));
    assert_eq!(
        after.since_unix_ms, before.since_unix_ms,
        "it was healthy all along"
    );
    let failed = wait_for_phase(&reconciler, 2, Phase::Failed).await;
    assert_eq!(
        (failed.reason.to_string().as_str(), failed.exit.clone()),
        ("exited with status 3", Some(exit(3).into()))
    );
    reconciler
        .apply(full(11, vec![run(1), run(2)]))
        .await
        .unwrap();
    assert_eq!(
        node.machine.starts.lock().unwrap().len(),
        2,
        "nothing was started again"
    );
}

#[tokio::test]
async fn after_a_power_cut_all_but_singletons_start_again_without_control() {
    let mut node = Node::new();
    let reconciler = node.start().await;
    let orders = full(10, vec![run(1), singleton(2)]);
    reconciler.apply(orders).await.unwrap();
    reconciler.extend_lease(in_a_minute());
    let before = wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    drop(reconciler);
    node.machine.running.lock().unwrap().clear();
    node.boot_id = "boot-2".to_owned();

    let reconciler = node.start().await;
    let ended = wait_for_phase(&reconciler, 2, Phase::Failed).await;
    assert_eq!(
        ended.reason.to_string(),
        "ended when the machine was restarted"
    );
    let waiting_status = wait_for_phase(&reconciler, 1, Phase::Starting).await;
    assert_eq!(waiting_status.reason.to_string(), "its node was down");
    let after = wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    assert_eq!(after.address, before.address, "the address is unchanged");
    let starts = node.machine.starts.lock().unwrap().clone();
    let started: Vec<_> = starts.iter().map(|(id, _)| id.0).collect();
    assert_eq!(started, [1, 2, 1]);
}

#[tokio::test]
async fn after_a_power_cut_a_stop_order_prevents_the_restart() {
    let mut node = Node::new();
    let reconciler = node.start().await;
    let orders = full(10, vec![run(1), run(2)]);
    reconciler.apply(orders).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    drop(reconciler);
    node.machine.running.lock().unwrap().clear();
    node.boot_id = "boot-2".to_owned();

    let reconciler = node.start().await;
    // Control has replaced the first frontend meanwhile.
    let replaced = Assignment {
        desired: Desired::Stop,
        ..run(1)
    };
    let orders = full(20, vec![replaced, run(2)]);
    reconciler.apply(orders).await.unwrap();
    let stopped = wait_for_phase(&reconciler, 1, Phase::Stopped).await;
    assert_eq!(stopped.reason.to_string(), "ended when its node went down");
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    let starts = node.machine.starts.lock().unwrap().clone();
    let started: Vec<_> = starts.iter().map(|(id, _)| id.0).collect();
    assert_eq!(started, [1, 2, 2]);
}

#[tokio::test]
async fn an_unobserved_exit_restarts_a_frontend_and_a_crash_does_not() {
    let node = Node::new();
    let reconciler = node.start().await;
    let orders = full(10, vec![run(1), run(2)]);
    reconciler.apply(orders).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    drop(reconciler);
    node.machine.running.lock().unwrap().clear();
    let ends = [
        (FrontendId(1), ProcessExit::default()),
        (FrontendId(2), exit(3)),
    ];
    node.machine.ended.lock().unwrap().extend(ends);
    let reconciler = node.start().await;
    wait_for_phase(&reconciler, 2, Phase::Failed).await;
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    assert_eq!(node.machine.starts.lock().unwrap().len(), 3);
}

#[tokio::test]
async fn a_pending_start_is_repeated_by_the_next_agent() {
    let node = Node::new();
    let machine = &node.machine;
    machine.hanging_starts.send_replace(Some(0));
    let reconciler = node.start().await;
    let with_step = Assignment {
        init_step: Some(Run::Shell("migrate".to_owned())),
        ..run(2)
    };
    let orders = full(10, vec![run(1), with_step]);
    reconciler.apply(orders).await.unwrap();
    let mut count = machine.hanging_starts.subscribe();
    count.wait_for(|count| *count == Some(2)).await.unwrap();
    drop(reconciler);

    machine.hanging_starts.send_replace(None);
    let reconciler = node.start().await;
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    assert_eq!(machine.starts.lock().unwrap().len(), 2);
}

#[test]
fn the_next_agent_stops_the_step_of_a_stopping_frontend() {
    let stored = entry(run(1), Phase::Stopping);
    let now = fleet_local::clock::now();
    for unobserved in [false, true] {
        let found = Some(InventoryState::OnlyStep { unobserved });
        let frontend = resume(stored.clone(), found, true, now).unwrap();
        let retried = StopAttempt::RetryAt(now.instant);
        assert!(
            matches!(frontend.stage(), Stage::Stopping { attempt, .. } if *attempt == retried),
            "{:?}",
            frontend.stage()
        );
    }
}

#[tokio::test]
async fn a_process_without_an_assignment_is_stopped() {
    let node = Node::new();
    node.machine
        .running
        .lock()
        .unwrap()
        .insert(FrontendId(77), 4711);
    let reconciler = node.start().await;
    assert_eq!(
        node.machine.running.lock().unwrap().len(),
        1,
        "not before the first order"
    );
    reconciler.apply(full(10, vec![run(1)])).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    let remaining: Vec<_> = node.machine.inventory().into_keys().collect();
    assert_eq!(remaining, [FrontendId(1)]);
}

#[tokio::test]
async fn a_damaged_ledger_fails_frontends_but_not_the_worker() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler.apply(full(10, vec![run(1)])).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    drop(reconciler);
    let path = node.ledger().path().to_owned();
    let mut bytes = std::fs::read(&path).unwrap();
    bytes.truncate(bytes.len() / 2);
    std::fs::write(&path, bytes).unwrap();

    let reconciler = node.start().await;
    reconciler
        .apply(full(11, vec![run(1), run(2)]))
        .await
        .unwrap();
    let failed = wait_for_phase(&reconciler, 1, Phase::Failed).await;
    assert!(
        failed
            .reason
            .to_string()
            .contains("lost its record of the port"),
        "{}",
        failed.reason
    );
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    let starts = node.machine.starts.lock().unwrap().clone();
    let started: Vec<_> = starts.iter().map(|(id, _)| id.0).collect();
    assert_eq!(started, [1, 2]);
    assert!(path.with_extension("damaged").exists());
    reconciler.apply(full(12, vec![run(2)])).await.unwrap();
    wait_until_removed(&reconciler, 1).await;
}

fn singleton(id: u64) -> Assignment {
    Assignment {
        singleton: true,
        ..run(id)
    }
}

fn in_a_minute() -> BootTime {
    BootTime::now().plus(Millis::seconds(60))
}

#[tokio::test]
async fn a_singleton_waits_until_control_confirms_this_node() {
    let node = Node::new();
    let reconciler = node.start().await;
    let orders = full(10, vec![singleton(1), run(2)]);
    reconciler.apply(orders).await.unwrap();
    wait_for_phase(&reconciler, 2, Phase::Healthy).await;
    let waiting_status = wait_for_phase(&reconciler, 1, Phase::Starting).await;
    assert_eq!(
        (
            waiting_status.pid,
            node.machine.starts.lock().unwrap().len()
        ),
        (None, 1)
    );
    // An expired lease, as from a heartbeat that was sent before a long suspend.
    reconciler.extend_lease(BootTime(1));
    node.machine
        .lease
        .subscribe()
        .wait_for(|reported| *reported == BootTime(1))
        .await
        .unwrap();
    assert_eq!(node.machine.starts.lock().unwrap().len(), 1);
    let until = in_a_minute();
    reconciler.extend_lease(until);
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    assert_eq!(
        *node.machine.lease.borrow(),
        until,
        "the runtime has the lease"
    );
}

#[tokio::test]
async fn a_singleton_whose_lease_expired_is_stopped_and_not_restarted() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler
        .apply(full(10, vec![singleton(1)]))
        .await
        .unwrap();
    reconciler.extend_lease(in_a_minute());
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    let ended = ProcessExit {
        signal: Some(15),
        lease_expired: true,
        ..ProcessExit::default()
    };
    node.machine.die(FrontendId(1), ended).await;
    let stopped = wait_for_phase(&reconciler, 1, Phase::Stopped).await;
    assert_eq!(
        stopped.reason.to_string(),
        "no control node confirmed this worker for 10 s"
    );
    reconciler
        .apply(full(11, vec![singleton(1)]))
        .await
        .unwrap();
    reconciler.extend_lease(in_a_minute());
    reconciler
        .apply(full(12, vec![singleton(1)]))
        .await
        .unwrap();
    assert_eq!(node.machine.starts.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn extra_ports_survive_a_restart_of_the_agent() {
    let node = Node::new();
    let port = fleet_model::port::TransportPort::udp(53);
    let assignment = Assignment {
        ports: [port].into(),
        ..run(1)
    };
    let first = node.start().await;
    first.apply(full(10, vec![assignment])).await.unwrap();
    let before = wait_for_phase(&first, 1, Phase::Healthy).await;
    assert_eq!(before.ports, [(port, "127.0.0.1:20001".to_owned())].into());
    drop(first);
    let after = wait_for_phase(&node.start().await, 1, Phase::Healthy).await;
    assert_eq!(after.ports, before.ports);
}
