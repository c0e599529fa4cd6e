//! Queue workers that exit with 0 in order to be started again.

use fleet_model::{
    Command,
    app::rollout,
    manifest::{Completion, Service},
    process::frontend::{Exit, Frontend, Phase},
    status::notes,
    time::Millis,
};

use crate::common::{Fleet, count, prod, report};

fn worker(replicas: u32) -> [(&'static str, Service); 1] {
    [("jobs", count(replicas, |it| it.port = None))]
}

fn exit_with_0(frontend: &Frontend) -> Command {
    let mut command = report(frontend, Phase::Failed);
    if let Command::Observe { reports, .. } = &mut command {
        let exit = Exit {
            code: Some(0),
            signal: None,
            out_of_memory: false,
            output: Vec::new(),
        };
        (reports[0].reason, reports[0].exit) = (exit.cause(), Some(exit));
    }
    command
}

/// Deploys workers that are healthy for `seconds`, and of which only one starts per second.
fn deploy(replicas: u32, seconds: u64) -> Fleet {
    let mut fleet = Fleet::new(2, &worker(replicas));
    let start = fleet.now;
    fleet.promote("bbbb222", &worker(replicas));
    let name = |fleet: &Fleet, it: &Frontend| fleet.checked.state.loaded[&it.loaded].name.clone();
    for _ in 0..200 {
        fleet.advance(1);
        for frontend in fleet.healthy("jobs") {
            let is_due = fleet.now.since(frontend.observed.since) >= Millis::seconds(seconds);
            if is_due && frontend.placed_at >= start && name(&fleet, &frontend) == "bbbb222" {
                fleet.commit(exit_with_0(&frontend));
            }
        }
    }
    fleet
}

#[test]
fn a_deploy_holds_although_its_workers_are_never_all_healthy() {
    let fleet = deploy(4, 2);
    assert_eq!(fleet.active(), "bbbb222", "{:?}", fleet.phase());
    assert!(matches!(fleet.phase(), rollout::Phase::Complete { .. }));
    assert_eq!(fleet.events_with("exited with status 0"), 4);
    assert_eq!(fleet.events_with("placed on"), 8);
}

#[test]
fn a_worker_that_exits_at_once_fails_its_deploy() {
    let fleet = deploy(1, 0);
    assert_eq!(fleet.active(), "aaaa111");
}

#[test]
fn a_rollback_starts_a_worker_that_the_next_release_has_completed() {
    let mut services = worker(1);
    services[0].1.runtime.lifetime.completion = Completion::Allowed;
    let mut fleet = Fleet::new(2, &worker(1));
    for name in ["bbbb222", "cccc333"] {
        fleet.promote(name, &services);
        fleet.advance(60);
    }
    fleet.commit(exit_with_0(&fleet.healthy("jobs")[0]));
    fleet.advance(10);
    let state = &fleet.checked.state;
    assert!(notes::ended_services(state, &state.rollouts[&prod()]).is_some());
    assert_eq!(fleet.healthy("jobs"), []);
    fleet.commit(Command::Rollback {
        environment: prod(),
        reference: None,
    });
    fleet.advance(30);
    assert_eq!(
        (fleet.active(), fleet.healthy("jobs").len()),
        ("bbbb222", 1)
    );
}
