//! A shutdown of the node stops frontends in order, and the next agent starts them again.

use fleet_local::clock::BootTime;
use fleet_model::{
    ids::FrontendId,
    manifest::Run,
    process::assignment::{Assignment, FixedPort},
    process::frontend::Phase,
    time::Millis,
};

use super::fake::{Node, exit, full, run, wait_for_phase};
use crate::{launch::Step, reconcile::Reconciler};

/// Runs the assignments, and returns the reconciler of the `fleetd stop` that follows.
async fn shut_down(node: &mut Node, assignments: Vec<Assignment>) -> Reconciler {
    let agent = node.start().await;
    agent.apply(full(10, assignments.clone())).await.unwrap();
    agent.extend_lease(BootTime::now().plus(Millis::seconds(60)));
    for assignment in assignments {
        wait_for_phase(&agent, assignment.id.0, Phase::Healthy).await;
    }
    drop(agent);
    node.shutting_down = true;
    let reconciler = node.start().await;
    node.shutting_down = false;
    reconciler
}

#[tokio::test]
async fn a_resource_stops_after_the_hooks_of_its_users() {
    let mut node = Node::new();
    let resource = Assignment {
        fixed_port: Some(FixedPort::Choose),
        ..run(1)
    };
    let web = Assignment {
        pre_stop: Some(Run::Shell("./deregister".into())),
        ..run(2)
    };
    let stopping = shut_down(&mut node, vec![resource, web]).await;
    node.machine.hold_step(Step::PreStop);
    let during_hook = async {
        let web = wait_for_phase(&stopping, 2, Phase::Starting).await;
        assert_eq!(web.reason.to_string(), "its node is stopping");
        node.machine.step_started(Step::PreStop, web.id).await;
        assert_eq!(node.machine.running.lock().unwrap().len(), 2);
        node.machine.finish_step(Step::PreStop, exit(0));
    };
    tokio::join!(stopping.stop_frontends(), during_hook);
    assert!(node.machine.running.lock().unwrap().is_empty());
}

#[tokio::test]
async fn no_frontend_counts_as_failed_and_none_starts_during_the_shutdown() {
    let mut node = Node::new();
    let singleton = Assignment {
        singleton: true,
        ..run(2)
    };
    let stopping = shut_down(&mut node, vec![run(1), singleton.clone()]).await;
    stopping.stop_frontends().await;
    node.machine.die(FrontendId(1), exit(0)).await;
    let with_third = full(11, vec![run(1), singleton, run(3)]);
    stopping.apply(with_third).await.unwrap();
    let third = stopping.view().borrow().statuses[&FrontendId(3)].phase;
    assert_eq!(third, Phase::Assigned);
    drop(stopping);

    let agent = node.start().await;
    wait_for_phase(&agent, 2, Phase::Stopped).await;
    wait_for_phase(&agent, 1, Phase::Healthy).await;
}
