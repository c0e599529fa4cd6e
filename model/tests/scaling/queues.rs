//! Services whose requests queue, workers that follow a queue, and minimums by schedule.

use fleet_model::{
    Command,
    command::Scale,
    ids::NodeId,
    manifest::{self, Schedule, ScheduledMinimum, Service},
    time::Millis,
};

use super::{
    cluster::{Cluster, Waiting, prod},
    external::{report, service},
    following::facts,
};
use crate::common::{drain, web};

fn latest(spec: Service) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.build("bbbb222", 2, spec);
    cluster.promote("bbbb222");
    cluster.advance(60);
    cluster
}

/// A frontend serves 20 requests per second, and the database this many.
fn waiting_app(database: u64) -> Cluster {
    let mut cluster = latest(web());
    cluster.elect_leader();
    cluster.waiting = Some(Waiting { rate: 10, database });
    cluster.advance(60);
    cluster.waiting = Some(Waiting { rate: 90, database });
    cluster
}

fn problems(cluster: &Cluster) -> String {
    let state = &cluster.checked.state;
    crate::common::problems_of_prod(state, &[]).join("\n")
}

#[test]
fn frontends_that_help_stay_through_a_deploy_and_an_election() {
    let mut cluster = waiting_app(1_000);
    cluster.advance(120);
    let count = cluster.count();
    assert!((7..=9).contains(&count), "{:#?}", cluster.decision_lines());
    cluster.build("cccc333", 3, web());
    cluster.promote("cccc333");
    cluster.advance(60);
    cluster.elect_leader();
    for _ in 0..900 {
        cluster.tick();
        assert_eq!(cluster.count(), count, "{:#?}", cluster.decision_lines());
    }
    assert_eq!(problems(&cluster), "");
}

#[test]
fn trials_take_small_steps_while_no_node_has_spare_cpu() {
    for (used, is_drained, first) in [(1_500, false, 3), (1_400, false, 6), (500, true, 3)] {
        let mut cluster = waiting_app(1_000);
        for (node, used) in [(1, 2_000), (2, 1_900), (3, used)] {
            cluster.commit(facts(node, 2_000));
            let machines = &mut cluster.observations.used_millicores;
            machines.insert(NodeId(node), used);
        }
        if is_drained {
            cluster.commit(drain(NodeId(3), true));
        }
        cluster.run_until(30, |it| it.count() > 2);
        assert_eq!(cluster.count(), first, "{:#?}", cluster.decision_lines());
        // The CPU may go to work that yields, such as a build.
        cluster.run_until(120, |it| it.count() >= 7);
    }
}

#[test]
fn a_trial_begins_during_a_rollout() {
    let mut cluster = waiting_app(1_000);
    cluster.build("cccc333", 3, web());
    cluster.promote("cccc333");
    cluster.advance(25);
    assert!(cluster.checked.state.is_rolling(&prod()));
    assert!(cluster.count() >= 5, "{:#?}", cluster.decision_lines());
}

#[test]
fn frontends_that_do_not_help_are_removed_and_that_is_a_problem_until_it_ends() {
    let mut cluster = waiting_app(30);
    cluster.advance(60);
    assert_eq!(cluster.count(), 2, "{:#?}", cluster.decision_lines());
    assert!(problems(&cluster).contains("did not help"));
    cluster.waiting = Some(Waiting {
        rate: 10,
        database: 30,
    });
    cluster.advance(120);
    assert_eq!(problems(&cluster), "");
}

#[test]
fn a_failed_trial_is_repeated_early_only_for_a_later_gain_outside_a_rollout() {
    let limited_to = |database| Some(Waiting { rate: 90, database });
    let mut cluster = waiting_app(30);
    cluster.run_until(30, |it| it.count() > 2);
    cluster.advance(10);
    cluster.waiting = limited_to(15);
    cluster.run_until(30, |it| it.count() == 2);
    cluster.advance(10);
    assert_eq!(cluster.count(), 2, "{:#?}", cluster.decision_lines());
    cluster.build("cccc333", 3, web());
    cluster.promote("cccc333");
    cluster.waiting = limited_to(1_000);
    cluster.advance(25);
    assert!(cluster.checked.state.is_rolling(&prod()));
    assert_eq!(cluster.count(), 2, "{:#?}", cluster.decision_lines());
    cluster.run_until(30, |it| it.count() > 2);
}

#[test]
fn a_stall_that_ends_during_a_trial_leaves_no_frontends_behind() {
    let limited_to = |database| Some(Waiting { rate: 5, database });
    let mut cluster = waiting_app(1_000);
    cluster.waiting = limited_to(1_000);
    cluster.elect_leader();
    cluster.advance(60);
    cluster.waiting = limited_to(2);
    cluster.run_until(60, |it| it.count() > 2);
    cluster.waiting = limited_to(1_000);
    cluster.advance(600);
    let lines = cluster.decision_lines();
    assert!(lines.concat().contains("frontends helped"), "{lines:#?}");
    // A new leader has no samples at first.
    cluster.elect_leader();
    for _ in 0..120 {
        assert_eq!(cluster.count(), 2, "{:#?}", cluster.decision_lines());
        cluster.tick();
    }
}

#[test]
fn slower_pages_cause_one_trial_and_no_problem() {
    // The earlier requests took 2 ms.
    let mut cluster = latest(web());
    cluster.waiting = Some(Waiting {
        rate: 35,
        database: 1_000,
    });
    cluster.advance(900);
    let lines = cluster.decision_lines();
    assert_eq!((cluster.count(), cluster.changes()), (2, 2), "{lines:#?}");
    assert_eq!(problems(&cluster), "");
}

#[test]
fn a_target_of_a_user_gets_no_trials() {
    let mut cluster = waiting_app(1_000);
    cluster.target(60);
    cluster.advance(120);
    assert_eq!(cluster.count(), 2);
}

fn worker() -> Service {
    let mut worker = service(false);
    worker.port = None;
    worker.scale = Some(manifest::Scale {
        count: 0,
        min: 0,
        max: 5,
    });
    worker.external_metric.as_mut().unwrap().source = manifest::MetricSource::Query {
        resource: fleet_model::ids::ResourceName::parse("queue").unwrap(),
        query: "LLEN mail".to_owned(),
    };
    worker
}

#[test]
fn a_worker_follows_its_queue_from_and_to_zero() {
    let mut cluster = latest(worker());
    report(&mut cluster, Some(0), 120);
    assert_eq!(cluster.count(), 0, "{:#?}", cluster.decision_lines());
    assert_eq!(report(&mut cluster, Some(1), 2), 1);
    assert_eq!(report(&mut cluster, Some(9_000), 30), 5);
    report(&mut cluster, Some(0), 120);
    assert_eq!(cluster.count(), 0);

    cluster.build("cccc333", 3, worker());
    cluster.promote("cccc333");
    assert_eq!(
        report(&mut cluster, Some(0), 200),
        1,
        "the release is checked"
    );
    assert_eq!(cluster.count(), 0);

    report(&mut cluster, None, 200);
    assert_eq!(cluster.count(), 1);
    assert!(problems(&cluster).contains("cannot be read"));
    cluster.commit(Command::Scale(Scale {
        environment: prod(),
        service: "web".to_owned(),
        count: Some(0),
        min: None,
        max: None,
        cpu_millicores: None,
        memory_bytes: None,
    }));
    assert_eq!(report(&mut cluster, Some(500), 60), 0);
}

#[test]
fn a_schedule_raises_the_minimum_in_its_time_zone() {
    // The cluster starts at 22:13 UTC, which is 23:13 in Berlin.
    let at = |time| Schedule::parse(&format!("CRON_TZ=Europe/Berlin {time} * * *")).unwrap();
    let entry = |start, end, min| ScheduledMinimum {
        start: at(start),
        end: at(end),
        min,
    };
    let mut cluster = latest(Service {
        minimums: vec![entry("20 23", "30 23", 4), entry("25 23", "27 23", 99)],
        ..web()
    });
    let start = cluster.now;
    cluster.run_until(600, |it| it.count() == 4);
    assert!(cluster.now.since(start) > Millis::seconds(240));
    cluster.run_until(310, |it| it.count() == 20);
    cluster.run_until(900, |it| it.count() == 2);
}

#[test]
fn no_policy_lowers_the_count_while_requests_are_refused() {
    let mut cluster = waiting_app(1_000);
    cluster.advance(120);
    let count = cluster.count();
    cluster.target(60);
    cluster.waiting = Some(Waiting {
        rate: 500,
        database: 1_000,
    });
    cluster.advance(600);
    assert_eq!(cluster.count(), count);
    cluster.waiting = None;
    cluster.run_until(60, |it| it.count() == 2);
}

#[test]
fn an_internal_service_follows_its_listen_queue_as_far_as_that_helps() {
    for (database, expected) in [(1_000, 5..=8), (30, 2..=2)] {
        let mut cluster = latest(Service {
            internal: true,
            ..web()
        });
        cluster.waiting = Some(Waiting { rate: 90, database });
        cluster.advance(100);
        assert!(
            expected.contains(&cluster.count()),
            "{:#?}",
            cluster.decision_lines()
        );
        assert_eq!(problems(&cluster).contains("did not help"), database < 90);
        for _ in 0..600 {
            cluster.tick();
            assert!(cluster.count() >= *expected.start());
        }
        cluster.waiting = Some(Waiting { rate: 10, database });
        cluster.run_until(400, |it| it.count() == 2);
    }
}

#[test]
fn any_metric_keeps_a_single_frontend_awake_and_wakes_it() {
    let scale = Some(manifest::Scale {
        count: 0,
        min: 0,
        max: 1,
    });
    let mut cluster = latest(Service {
        scale,
        ..service(false)
    });
    for (jobs, seconds, count) in [(250, 1_900, 1), (0, 60, 0), (1, 5, 1)] {
        report(&mut cluster, Some(jobs), seconds);
        assert_eq!(cluster.count(), count, "{jobs} jobs");
    }
}
