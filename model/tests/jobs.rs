//! Jobs: placement, deadlines, failing nodes, and what is kept for them.
//!
//! `fleet.silence(n)` stops the heartbeats of node `n`, and `fleet.advance` takes seconds. Workers
//! report every exit that they did not cause as `Phase::Failed`, even with status 0.

use fleet_model::{
    Command, Detail, Rejection,
    cluster::node::Facts,
    command::{
        ClusterRecovery, Code, EnvironmentOptions, JobCommand, KEPT_RELEASES, NodeChange, Report,
        VariableChange,
    },
    ids::{FrontendId, NodeId},
    manifest::Run,
    process::frontend::{Exit, Phase},
    process::job::{self, Job, JobOptions, JobSpec, Origin, Status},
    time::Millis,
};

use crate::common::{Fleet, app, change, count, drain, environment, prod, removal, service};

/// Nodes with one core each, and a service `task` without frontends.
fn cluster(nodes: u64) -> Fleet {
    let mut fleet = Fleet::new(nodes, &[("task", count(0, |_| {}))]);
    for node in fleet.nodes() {
        let facts = Facts {
            cpu_millicores: 1000,
            ..Facts::default()
        };
        fleet.commit(Command::RecordFacts { node, facts });
    }
    fleet
}

fn submit(
    fleet: &mut Fleet,
    release: &str,
    edit: impl FnOnce(&mut JobSpec),
) -> Result<FrontendId, Rejection> {
    let mut spec = Box::new(JobSpec {
        environment: prod(),
        service: service("task"),
        command: Run::Shell("migrate --password s3cret".into()),
        origin: Origin::Command {
            detached: true,
            terminal: None,
        },
        options: JobOptions::default(),
    });
    edit(&mut spec);
    let release = release.to_owned();
    let command = Command::Job(Box::new(JobCommand::Run { spec, release }));
    let Detail::Placed(ids) = fleet.checked.commit(fleet.now, command)?.detail else {
        panic!("no id");
    };
    fleet.plan();
    Ok(ids[0])
}

fn start(fleet: &mut Fleet, edit: impl FnOnce(&mut JobSpec)) -> FrontendId {
    let id = submit(fleet, "active", edit).unwrap();
    report(fleet, id, Phase::Starting, None);
    report(fleet, id, Phase::Healthy, None);
    id
}

fn report(fleet: &mut Fleet, id: FrontendId, phase: Phase, code: Option<i32>) {
    fleet.commit(observe(find_job(fleet, id).node.unwrap(), id, phase, code));
    fleet.plan();
}

fn observe(node: NodeId, frontend: FrontendId, phase: Phase, code: Option<i32>) -> Command {
    let reports = vec![Report {
        frontend,
        phase,
        address: None,
        ports: [].into(),
        listens: None,
        home_status: None,
        pid: (phase == Phase::Healthy).then_some(7),
        reason: Default::default(),
        exit: code.map(|_| Exit {
            code,
            signal: None,
            out_of_memory: false,
            output: vec!["s3cret".into()],
        }),
    }];
    Command::Observe { node, reports }
}

fn find_job(fleet: &Fleet, id: FrontendId) -> &Job {
    fleet.checked.state.jobs.get(id).unwrap()
}

fn status(fleet: &Fleet, id: FrontendId) -> Status {
    find_job(fleet, id).status(&fleet.checked.state)
}

fn jump_ahead(fleet: &mut Fleet, time: Millis) {
    fleet.now = fleet.now.plus(time);
    fleet.plan();
}

fn rejection_code(fleet: &mut Fleet, command: Command) -> Code {
    fleet.checked.commit(fleet.now, command).unwrap_err().code
}

#[test]
fn jobs_wait_for_capacity_and_record_their_exit_status() {
    let mut fleet = cluster(1);
    let large = |spec: &mut JobSpec| spec.options.requests.cpu_millicores = Some(600);
    let first = start(&mut fleet, large);
    let second = submit(&mut fleet, "active", large).unwrap();
    let plan = fleet.checked.settle(&fleet.observations, fleet.now);
    assert_eq!(
        plan.waiting[0].reason.to_string(),
        "no node can take job task-2: 1 have too little free CPU"
    );
    let overbook = Command::Job(Box::new(JobCommand::Place(vec![(second, fleet.node(1))])));
    assert_eq!(rejection_code(&mut fleet, overbook), Code::Stale);
    report(&mut fleet, first, Phase::Failed, Some(0));
    report(&mut fleet, second, Phase::Starting, None);
    report(&mut fleet, second, Phase::Failed, Some(3));
    assert_eq!(status(&fleet, first), Status::Complete);
    assert_eq!(status(&fleet, second), Status::Failed);
    assert_eq!(fleet.events_with("job task-2 exited with status 3"), 1);
    assert_eq!(fleet.events_with("s3cret"), 0);
}

#[test]
fn a_job_moves_to_another_node_only_until_it_is_reported_as_starting() {
    let mut fleet = cluster(2);
    fleet.silence(1);
    let id = submit(&mut fleet, "active", |_| {}).unwrap();
    assert_eq!(find_job(&fleet, id).node, Some(fleet.node(1)));
    fleet.advance(5);
    fleet.reconnect(1);
    // The job has moved to node 2, so this report is ignored.
    fleet.commit(observe(fleet.node(1), id, Phase::Starting, None));
    assert_eq!(status(&fleet, id), Status::Pending);
    report(&mut fleet, id, Phase::Starting, None);
    fleet.silence(2);
    fleet.advance(30);
    assert_eq!(status(&fleet, id), Status::Lost);
    assert_eq!(find_job(&fleet, id).node, Some(fleet.node(2)));
    jump_ahead(&mut fleet, job::LOST_DEADLINE);
    assert_eq!(fleet.events_with("was lost with node n2"), 1);
}

// A singleton job is killed by its worker when that loses contact with the control nodes.
#[test]
fn only_a_singleton_ends_when_its_node_is_lost_briefly() {
    let mut fleet = cluster(1);
    let plain = start(&mut fleet, |_| {});
    let singleton = start(&mut fleet, |spec| spec.options.singleton = true);
    fleet.silence(1);
    fleet.advance(14);
    assert_eq!(status(&fleet, singleton), Status::Running);
    fleet.advance(10);
    fleet.reconnect(1);
    fleet.advance(1);
    assert_eq!(status(&fleet, singleton), Status::Failed);
    assert_eq!(status(&fleet, plain), Status::Running);
}

#[test]
fn a_timeout_ignores_clock_steps_and_is_a_failure() {
    let mut fleet = cluster(1);
    let id = start(&mut fleet, |spec| {
        spec.options.timeout = Some(Millis::seconds(5))
    });
    let to = fleet.now.plus(Millis::seconds(86_400));
    fleet.commit(Command::SetClock { to });
    fleet.now = to;
    fleet.advance(4);
    assert_eq!(status(&fleet, id), Status::Running);
    fleet.advance(1);
    assert_eq!(status(&fleet, id), Status::Stopping);
    report(&mut fleet, id, Phase::Stopped, Some(0));
    assert_eq!(status(&fleet, id), Status::Failed);
    assert_eq!(fleet.events_with("was stopped: timed out after 5 s"), 1);
}

#[test]
fn a_drain_waits_for_jobs_until_its_deadline() {
    let mut fleet = cluster(3);
    let id = start(&mut fleet, |_| {});
    let node = fleet.node(1);
    fleet.commit(drain(node, true));
    fleet.advance(5);
    assert_eq!(
        fleet.remaining_on(1),
        ["task-1 of shop/prod is a job and runs until it ends"]
    );
    assert_eq!(rejection_code(&mut fleet, removal(node)), Code::InUse);
    let deadline = Some(Millis::seconds(2));
    fleet.commit(change(node, NodeChange::Drain { deadline }));
    fleet.advance(2);
    assert_eq!(status(&fleet, id), Status::Stopping);
    assert_eq!(fleet.events_with("n1 is drained"), 0);
    report(&mut fleet, id, Phase::Stopped, None);
    assert_eq!(fleet.events_with("n1 is drained"), 1);
}

#[test]
fn a_recovery_does_not_start_any_job_a_second_time() {
    let mut fleet = cluster(3);
    fleet.commit(Command::InitCluster {
        id: "c1".into(),
        name: "demo".into(),
        domain: "localhost".into(),
    });
    let (on_survivor, on_removed_node) = (start(&mut fleet, |_| {}), start(&mut fleet, |_| {}));
    let pending = submit(&mut fleet, "active", |_| {}).unwrap();
    fleet.commit(Command::RecoverCluster(ClusterRecovery {
        log_epoch: 1,
        survivor: fleet.node(1),
    }));
    assert_eq!(
        [on_survivor, on_removed_node, pending].map(|id| status(&fleet, id)),
        [Status::Running, Status::Failed, Status::Failed]
    );
}

#[test]
fn a_job_retains_its_release_and_build_and_stops_with_its_environment() {
    let mut fleet = cluster(1);
    let qa = environment("shop/qa");
    fleet.commit(Command::CreateEnvironment {
        app: app("shop"),
        name: "qa".into(),
        options: EnvironmentOptions::default(),
    });
    fleet.build("bbbb222", &[("task", count(0, |_| {}))]);
    let reference = || "bbbb222".to_owned();
    fleet.commit(Command::Load {
        environment: qa.clone(),
        reference: reference(),
    });
    fleet.commit(Command::Unload {
        environment: qa.clone(),
        reference: reference(),
    });
    fleet.plan();
    assert_eq!(fleet.checked.state.loaded_in(&qa).count(), 0);
    let id = submit(&mut fleet, "bbbb222", |spec| spec.environment = qa.clone()).unwrap();
    report(&mut fleet, id, Phase::Starting, None);
    for number in 0..=KEPT_RELEASES {
        fleet.advance(1);
        let change = VariableChange {
            set: [("N".into(), number.to_string().into())].into(),
            ..VariableChange::default()
        };
        fleet.commit(Command::SetVariables {
            environment: qa.clone(),
            change,
        });
    }
    assert!(
        find_job(&fleet, id)
            .manifest(&fleet.checked.state)
            .is_some()
    );
    let destroy = Command::DestroyBuild {
        app: app("shop"),
        reference: reference(),
    };
    assert_eq!(rejection_code(&mut fleet, destroy), Code::InUse);
    fleet.commit(Command::DestroyEnvironment {
        environment: qa.clone(),
    });
    fleet.plan();
    assert_eq!(status(&fleet, id), Status::Stopping);
    report(&mut fleet, id, Phase::Stopped, None);
    assert!(!fleet.checked.state.environments.contains_key(&qa));
    assert_eq!(fleet.checked.state.jobs.all().count(), 0);
}

#[test]
fn a_frequent_timer_displaces_only_its_own_history() {
    let mut fleet = cluster(1);
    let one_off = start(&mut fleet, |_| {});
    report(&mut fleet, one_off, Phase::Failed, Some(0));
    let origin = Origin::Timer {
        name: "often".into(),
        scheduled: None,
        index: 0,
    };
    for _ in 0..job::KEPT_PER_GROUP + 3 {
        let id = start(&mut fleet, |spec| spec.origin = origin.clone());
        report(&mut fleet, id, Phase::Failed, Some(0));
    }
    let job_ids: Vec<_> = fleet.checked.state.jobs.all().map(|job| job.id.0).collect();
    assert_eq!(job_ids.len(), job::KEPT_PER_GROUP + 1);
    assert_eq!(job_ids[..2], [1, 5]);
    assert_eq!(fleet.events_with("often"), 0);
}

#[test]
fn invalid_jobs_and_jobs_over_the_limit_are_refused() {
    let mut fleet = cluster(1);
    for line in [" ", "a\0b", &"x".repeat(job::MAX_SPEC_BYTES)] {
        let result = submit(&mut fleet, "active", |spec| {
            spec.command = Run::Shell(line.into())
        });
        assert_eq!(result.unwrap_err().code, Code::InvalidValue);
    }
    let result = submit(&mut fleet, "active", |spec| spec.service = service("tsak"));
    assert_eq!(result.unwrap_err().code, Code::UnknownService);
    for _ in 0..job::MAX_ACTIVE_PER_ENVIRONMENT {
        submit(&mut fleet, "active", |_| {}).unwrap();
    }
    let result = submit(&mut fleet, "active", |_| {});
    assert_eq!(result.unwrap_err().code, Code::LimitReached);
}
