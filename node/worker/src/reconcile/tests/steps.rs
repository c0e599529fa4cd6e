//! Init steps, hooks, and startup and liveness checks.
//!
//! `run(id)` is an assignment for frontend `id`. `full(index, assignments)` is the leader's message
//! with all assignments of the node at a log index.

use std::time::Duration;

use fleet_local::clock::{self, Now};
use fleet_model::{
    ids::FrontendId,
    manifest::Run,
    process::assignment::{Assignment, RepeatedCheck},
    process::frontend::Phase,
};

use super::fake::{Node, exit, full, run, wait_for_phase, wait_until_removed};
use crate::{
    assignment::testing::{assignment, check},
    launch::Step,
    reconcile::{
        action::{Action, Next, ProbeKind, StopReason},
        next::{DesiredState, begin, next},
        running::Running,
        stage::{Outcome, Stage},
    },
};

const SECOND: Duration = Duration::from_secs(1);

fn shell_command(text: &str) -> Option<Run> {
    Some(Run::Shell(text.to_owned()))
}

fn with_init(id: u64) -> Assignment {
    Assignment {
        init_step: shell_command("./migrate"),
        ..run(id)
    }
}

#[tokio::test]
async fn the_init_step_succeeds_before_the_command_starts() {
    let node = Node::new();
    let reconciler = node.start().await;
    reconciler
        .apply(full(10, vec![with_init(1)]))
        .await
        .unwrap();
    let healthy = wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    let steps = node.machine.steps.lock().unwrap().clone();
    let (step, launch) = &steps[0];
    assert_eq!(*step, Step::Init);
    assert_eq!(launch.environment()["INIT_CONTAINER"], "true");
    let port = launch.port.map(|port| format!("127.0.0.1:{port}"));
    assert_eq!(port.as_deref(), Some(&*healthy.address), "the same port");
    assert_eq!(steps.len(), 1);
}

#[tokio::test]
async fn a_failed_init_step_fails_the_frontend_with_its_output() {
    let node = Node::new();
    node.machine.finish_step(Step::Init, exit(3));
    let reconciler = node.start().await;
    reconciler
        .apply(full(10, vec![with_init(1)]))
        .await
        .unwrap();
    let failed = wait_for_phase(&reconciler, 1, Phase::Failed).await;
    assert_eq!(failed.reason.to_string(), "init step exited with status 3");
    assert_eq!(failed.exit, Some(exit(3).into()));
    assert!(node.machine.starts.lock().unwrap().is_empty());
}

/// Adopted: after a restart of the agent, the new reconciler takes over the running step.
#[tokio::test]
async fn a_running_init_step_is_adopted_and_can_be_stopped() {
    let node = Node::new();
    node.machine.hold_step(Step::Init);
    let reconciler = node.start().await;
    let assigned = vec![with_init(1), with_init(2)];
    reconciler.apply(full(10, assigned)).await.unwrap();
    for id in [1, 2] {
        node.machine.step_started(Step::Init, FrontendId(id)).await;
    }
    drop(reconciler);

    let reconciler = node.start().await;
    let reported = reconciler.view().borrow().statuses[&FrontendId(1)].clone();
    assert_eq!(reported.phase, Phase::Starting);
    assert_eq!(reported.reason.to_string(), "running its init step");
    // The second frontend is removed.
    reconciler
        .apply(full(11, vec![with_init(1)]))
        .await
        .unwrap();
    wait_until_removed(&reconciler, 2).await;
    node.machine.finish_step(Step::Init, exit(0));
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    let starts = node.machine.starts.lock().unwrap().clone();
    assert_eq!(starts.len(), 1, "{starts:?}");
}

#[tokio::test]
async fn post_start_runs_once_and_its_failure_ends_the_frontend() {
    let node = Node::new();
    let reconciler = node.start().await;
    let assigned = Assignment {
        post_start: shell_command("./register"),
        pre_stop: shell_command("./deregister"),
        ..run(1)
    };
    reconciler
        .apply(full(10, vec![assigned.clone()]))
        .await
        .unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    node.machine
        .step_started(Step::PostStart, FrontendId(1))
        .await;
    reconciler.apply(full(11, Vec::new())).await.unwrap();
    wait_until_removed(&reconciler, 1).await;
    let steps = node.machine.steps.lock().unwrap().clone();
    let names: Vec<_> = steps.iter().map(|(step, _)| *step).collect();
    assert_eq!(names, [Step::PostStart, Step::PreStop]);

    node.machine.finish_step(Step::PostStart, exit(4));
    let second = Assignment {
        id: FrontendId(2),
        ..assigned
    };
    reconciler.apply(full(12, vec![second])).await.unwrap();
    let failed = wait_for_phase(&reconciler, 2, Phase::Failed).await;
    assert_eq!(failed.reason.to_string(), "postStart exited with status 4");
}

#[tokio::test]
async fn a_failed_liveness_check_stops_the_frontend() {
    let node = Node::new();
    let reconciler = node.start().await;
    let assigned = Assignment {
        liveness: Some(check("/alive")),
        ..run(1)
    };
    reconciler.apply(full(10, vec![assigned])).await.unwrap();
    wait_for_phase(&reconciler, 1, Phase::Healthy).await;
    node.machine.unhealthy.lock().unwrap().insert(FrontendId(1));
    let failed = wait_for_phase(&reconciler, 1, Phase::Failed).await;
    let expected =
        "failed its liveness check: GET /alive failed 3 times in a row: answered with status 500";
    assert_eq!(failed.reason.to_string(), expected);
}

/// A frontend that has just started, with a simulated clock.
struct StartedFrontend {
    assignment: Assignment,
    stage: Stage,
    now: Now,
}

impl StartedFrontend {
    fn new(assignment: Assignment) -> Self {
        let now = clock::now();
        let stage = Stage::Running(Running::begin(7, &assignment, now));
        Self {
            assignment,
            stage,
            now,
        }
    }

    fn next(&self) -> Next {
        next(
            DesiredState::Run,
            &self.stage,
            &self.assignment,
            self.now.instant,
        )
    }

    /// Advances to the next check, which must be `kind`, and completes it.
    fn complete_check(&mut self, kind: ProbeKind, passed: bool) {
        if let Next::Until(at) = self.next() {
            self.now.instant = at;
        }
        let action = Action::Probe(kind);
        assert_eq!(self.next(), Next::Do(action.clone()));
        let result = if passed { Ok(()) } else { Err("no".to_owned()) };
        let stage = begin(self.stage.clone(), &action);
        self.stage = stage.after(Outcome::Probed(kind, result), &self.assignment, self.now);
    }
}

#[test]
fn other_checks_wait_for_the_startup_check() {
    let slow = RepeatedCheck {
        grace: 2 * SECOND,
        interval: SECOND,
        failure_threshold: 200,
        ..check("/started")
    };
    let mut frontend = StartedFrontend::new(Assignment {
        startup: Some(slow),
        liveness: Some(RepeatedCheck {
            grace: 3 * SECOND,
            ..check("/alive")
        }),
        ..assignment(1)
    });
    let started = frontend.now.instant;
    // This takes longer than the start deadline of 60 s.
    for _ in 0..100 {
        frontend.complete_check(ProbeKind::Startup, false);
    }
    assert_eq!(frontend.now.instant - started, 2 * SECOND + 99 * SECOND);
    frontend.complete_check(ProbeKind::Startup, true);
    let startup_passed_at = frontend.now.instant;
    frontend.complete_check(ProbeKind::Health, true);
    frontend.complete_check(ProbeKind::Liveness, true);
    assert_eq!(frontend.now.instant - startup_passed_at, 3 * SECOND);
}

#[test]
fn a_failed_startup_check_stops_the_frontend() {
    let mut frontend = StartedFrontend::new(Assignment {
        startup: Some(check("/started")),
        ..assignment(1)
    });
    for _ in 0..3 {
        frontend.complete_check(ProbeKind::Startup, false);
    }
    let expected = "failed its startup check: GET /started failed 3 times in a row: no";
    let stop = Action::Stop(StopReason::Failed(expected.to_owned()));
    assert_eq!(frontend.next(), Next::Do(stop));
}
