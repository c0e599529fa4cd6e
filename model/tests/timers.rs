//! Timers: their schedules, and their behaviour around deploys, outages and clock steps.

use std::sync::Arc;

use fleet_model::{
    Command, Time,
    command::{ClusterRecovery, ClusterRestore, Code, TimerCommand},
    ids::TimerName,
    manifest::{Concurrency, Manifest, Parallelism, Run, Schedule, Timer},
    process::frontend::Exit,
    process::job::{End, Job, Origin},
    rules::{copies, timers},
    time::Millis,
};

use crate::common::{Fleet, count, manifest, prod, registration, service};

pub const MINUTE: u64 = 60_000;
const DAY: u64 = 1440 * MINUTE;

pub fn timer(schedule: &str) -> Timer {
    Timer {
        schedule: Schedule::unchecked(schedule.to_owned()),
        command: Run::Shell("./tick".to_owned()),
        expand_variables: true,
        service: service("web"),
        concurrency: Concurrency::Allow,
        parallelism: Parallelism::Count(1),
        variables: [].into(),
    }
}

fn with_timers(frontends: u32, timers: &[(&str, Timer)]) -> Arc<Manifest> {
    let mut manifest = manifest(&[("web", count(frontends, |_| ()))]);
    for (name, timer) in timers {
        let timers = &mut Arc::make_mut(&mut manifest).timers;
        timers.insert(TimerName::parse(name).unwrap(), timer.clone());
    }
    manifest
}

/// Three nodes, on which `timers` became active during minute 1.
pub fn cluster(frontends: u32, timers: &[(&str, Timer)]) -> Fleet {
    let mut fleet = Fleet::new(3, &[("web", count(frontends, |_| ()))]);

    deploy(&mut fleet, "bbbb222", with_timers(frontends, timers));
    fleet.advance(40);
    fleet
}

fn deploy(fleet: &mut Fleet, name: &str, manifest: Arc<Manifest>) {
    fleet.build_manifest(name, manifest);
    fleet.commit(Command::Promote {
        environment: prod(),
        reference: Some(name.to_owned()),
        force: false,
    });
    fleet.settle();
    assert_eq!(fleet.active(), name);
}

fn every_minute() -> Fleet {
    cluster(2, &[("tick", timer("* * * * *"))])
}

fn plan_at(fleet: &mut Fleet, time: u64) {
    fleet.now = Time(time);
    fleet.settle();
}

fn step_clock(fleet: &mut Fleet, to: u64) {
    fleet.commit(Command::SetClock { to: Time(to) });
    plan_at(fleet, to);
}

pub fn minute_of(job: &Job) -> Option<u64> {
    match job.spec.origin {
        Origin::Timer { scheduled, .. } => Some(scheduled?.0 / MINUTE),
        Origin::Command { .. } => None,
    }
}

/// Returns the minute for which each job was scheduled. Manual runs are left out.
fn minutes(fleet: &Fleet) -> Vec<u64> {
    fleet
        .checked
        .state
        .jobs
        .all()
        .filter_map(minute_of)
        .collect()
}

fn run(fleet: &mut Fleet, name: &str) -> Result<(), Code> {
    let command = Command::Timer(TimerCommand::Run {
        environment: prod(),
        name: TimerName::parse(name).unwrap(),
    });
    let result = fleet.checked.commit(fleet.now, command);
    result.map(drop).map_err(|rejection| rejection.code)
}

#[test]
fn status_reports_a_failed_run_until_one_succeeds() {
    let mut fleet = every_minute();
    plan_at(&mut fleet, 2 * MINUTE);
    plan_at(&mut fleet, 3 * MINUTE);
    let mut state = fleet.checked.state.clone();
    let mut end_oldest = |code| {
        let mut job = state.jobs.active().next().unwrap().clone();
        job.end = Some(End {
            at: state.now,
            exit: Some(Exit {
                code: Some(code),
                signal: None,
                out_of_memory: false,
                output: Vec::new(),
            }),
            reason: String::new(),
        });
        state.jobs.put(job);
        crate::common::problems_of_prod(&state, &[]).concat()
    };
    assert!(end_oldest(3).starts_with("the last run of timer tick failed: web-"));
    assert_eq!(end_oldest(0), "");
}

#[test]
fn schedules_give_the_next_time_in_utc() {
    let time = |text: &str| {
        let time: jiff::Timestamp = format!("{text}Z").parse().unwrap();
        Time(time.as_millisecond().try_into().unwrap())
    };
    let friday = time("2026-03-27T12:00:00.500");
    for (text, expected) in [
        ("* * * * *", "2026-03-27T12:01"),
        ("*/15 * * * ?", "2026-03-27T12:15"),
        ("5/15 * * * *", "2026-03-27T12:05"),
        ("30 6 ? * MON-FRI *", "2026-03-30T06:30"),
        ("30 02 * * 7", "2026-03-29T02:30"),
        ("0 0 1 * sat", "2026-03-28T00:00"),
        ("0 0 */2 * +sat", "2026-04-11T00:00"),
        ("0 0 L * *", "2026-03-31T00:00"),
        ("0 0 * * MON#2", "2026-04-13T00:00"),
        // fleet 0.3.0 ignores the text before the L, and may have stored such a schedule.
        ("0 0 * * 5#2L", "2026-04-24T00:00"),
        ("0 0 29 feb *", "2028-02-29T00:00"),
        ("@monthly", "2026-04-01T00:00"),
    ] {
        let (schedule, next) = (Schedule::parse(text).unwrap(), time(expected));
        assert_eq!(schedule.after(friday), Some(next), "{text}");
        assert_eq!(schedule.latest(next), Some(next), "{text}");
        assert_eq!(schedule.latest(next.plus(Millis(59_999))), Some(next));
        assert_eq!(schedule.after(time("9999-01-01T00:00")), None);
        assert_eq!(schedule.after(Time(u64::MAX)), None);
    }
    assert_eq!(Schedule::parse("0 0 31 2 *").unwrap().after(friday), None);
}

#[test]
fn invalid_schedules_are_explained() {
    for (text, expected) in [
        ("", "five fields"),
        ("* * * * * *", "five fields"),
        ("0 0 * * ? 9999", "five fields"),
        ("@reboot", "not supported"),
        ("*/0 * * * *", "invalid minute"),
        ("0 5-1 * * *", "invalid hour"),
        ("0 0 0 * *", "invalid day"),
        ("0 0 * mär *", "invalid month"),
        ("0 0 * * 8", "invalid weekday"),
        (&"1,".repeat(300), "longer than"),
    ] {
        let error = Schedule::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_variable_can_supply_the_schedule() {
    let manifest = with_timers(0, &[("tick", timer("${AT} * * * *"))]);
    let interpolate_with =
        |value: &str| manifest.interpolate(&imbl::OrdMap::unit("AT".into(), value.into()));
    assert_eq!(
        interpolate_with("5").unwrap(),
        *with_timers(0, &[("tick", timer("5 * * * *"))])
    );
    let error = interpolate_with("secret").unwrap_err();
    assert!(error.contains("invalid minute") && !error.contains("secret"));
}

#[test]
fn the_planner_wakes_at_the_scheduled_time() {
    let mut fleet = every_minute();
    plan_at(&mut fleet, 2 * MINUTE - 10);
    let plan = fleet.checked.settle(&fleet.observations, fleet.now);
    assert_eq!(plan.next_wake, Some(Time(2 * MINUTE)));
    assert!(minutes(&fleet).is_empty());
}

#[test]
fn a_deploy_neither_repeats_nor_drops_a_run() {
    for before in (0..800).step_by(100) {
        let mut fleet = every_minute();
        fleet.now = Time(2 * MINUTE - before);
        // The timer `new` was last due before the deploy, so it must not run.
        let timers = [("tick", timer("* * * * *")), ("new", timer("1 * * * *"))];
        deploy(&mut fleet, "cccc333", with_timers(2, &timers));
        plan_at(&mut fleet, 2 * MINUTE + 5_000);
        plan_at(&mut fleet, 3 * MINUTE);
        assert_eq!(minutes(&fleet), [2, 3]);
        let newest = fleet.checked.state.jobs.all().last().unwrap();
        assert_eq!(newest.release_name, "cccc333");
    }
}

#[test]
fn a_timer_runs_only_while_its_release_is_active() {
    let mut fleet = every_minute();
    fleet.commit(Command::Deactivate {
        environment: prod(),
    });
    plan_at(&mut fleet, 5 * MINUTE + 50_000);
    assert_eq!(run(&mut fleet, "tick"), Err(Code::NothingActive));
    fleet.commit(Command::Activate {
        environment: prod(),
        reference: "bbbb222".to_owned(),
        now: true,
    });
    fleet.advance(60);
    deploy(&mut fleet, "cccc333", with_timers(2, &[]));
    fleet.advance(15);
    fleet.commit(Command::CancelRollout {
        environment: prod(),
    });
    fleet.advance(60);
    assert_eq!(minutes(&fleet), [6, 8]);
}

#[test]
fn after_an_outage_only_the_latest_missed_time_runs() {
    let mut fleet = every_minute();
    plan_at(&mut fleet, 10 * MINUTE + 30_000);
    assert_eq!(minutes(&fleet), [10]);
    assert_eq!(fleet.events_with("timer tick missed its runs for 8 min"), 1);
}

#[test]
fn a_cluster_recovery_skips_the_scheduled_times_before_it() {
    let mut fleet = every_minute();
    fleet.commit(Command::InitCluster {
        id: "c1".to_owned(),
        name: "demo".to_owned(),
        domain: "localhost".to_owned(),
    });
    fleet.now = Time(10 * MINUTE + 50_000);
    fleet.commit(Command::RecoverCluster(ClusterRecovery {
        log_epoch: 1,
        survivor: fleet.node(1),
    }));
    fleet.advance(20);
    assert_eq!(minutes(&fleet), [11]);
}

#[test]
fn a_paused_cluster_runs_no_timer_and_makes_up_no_run() {
    let mut fleet = every_minute();
    fleet.commit(Command::InitCluster {
        id: "c1".to_owned(),
        name: "demo".to_owned(),
        domain: "localhost".to_owned(),
    });
    fleet.commit(Command::RestoreCluster(ClusterRestore {
        id: "c2".to_owned(),
        log_epoch: 1,
        taken: fleet.now,
        first_node: registration(9, None),
        artefacts: copies::referenced(&fleet.checked.state),
        from_bucket: true,
        with_archives: false,
    }));
    plan_at(&mut fleet, 10 * MINUTE + 50_000);
    assert_eq!(run(&mut fleet, "tick"), Err(Code::NotReady));
    fleet.commit(Command::ResumeCluster);
    fleet.advance(20);
    assert_eq!(minutes(&fleet), [11]);
}

#[test]
fn clock_steps_repeat_no_run_and_do_not_stop_timers() {
    let mut fleet = every_minute();
    plan_at(&mut fleet, 3 * MINUTE);
    step_clock(&mut fleet, MINUTE);
    fleet.advance(180);
    assert_eq!(minutes(&fleet), [3, 4]);

    step_clock(&mut fleet, DAY);
    step_clock(&mut fleet, 3 * MINUTE);
    fleet.advance(120);
    step_clock(&mut fleet, DAY);
    assert_eq!(minutes(&fleet), [3, 4, 1440, 5]);
}

#[test]
fn manual_runs_obey_forbid_and_do_not_affect_the_schedule() {
    let forbid = Timer {
        concurrency: Concurrency::Forbid,
        ..timer("* * * * *")
    };
    let mut fleet = cluster(0, &[("tick", timer("* * * * *")), ("alone", forbid)]);
    assert_eq!(run(&mut fleet, "tock"), Err(Code::UnknownTimer));
    assert_eq!(run(&mut fleet, "tick"), Ok(()));
    assert_eq!(run(&mut fleet, "alone"), Ok(()));
    assert_eq!(run(&mut fleet, "alone"), Err(Code::InUse));
    plan_at(&mut fleet, 2 * MINUTE);
    assert_eq!(minutes(&fleet), [2]);
}

#[test]
fn a_run_beyond_the_job_limit_is_skipped_as_a_whole() {
    let wide = Timer {
        parallelism: Parallelism::Count(40),
        ..timer("* * * * *")
    };
    let mut fleet = cluster(0, &[("wide", wide)]);
    for minute in 2..=4 {
        plan_at(&mut fleet, minute * MINUTE);
    }
    assert_eq!(minutes(&fleet).len(), 80);
    let wide = timers::find(&fleet.checked.state, &prod(), "wide").unwrap();
    assert_eq!(wide.state.skipped[0].scheduled, Time(4 * MINUTE));
    assert_eq!(fleet.events_with("timer wide did not run"), 1);
}

#[test]
fn a_per_node_timer_runs_on_each_node_of_its_service() {
    let each = Timer {
        parallelism: Parallelism::EachNode,
        ..timer("@daily")
    };
    let mut fleet = cluster(2, &[("each", each)]);
    run(&mut fleet, "each").unwrap();
    let mut nodes: Vec<_> = fleet.healthy("web").iter().map(|f| Some(f.node)).collect();
    nodes.sort();
    nodes.dedup();
    let jobs = fleet.checked.state.jobs.all();
    assert_eq!(Vec::from_iter(jobs.map(|job| job.spec.options.node)), nodes);
}

#[test]
fn schedules_follow_daylight_saving() {
    let time = |text: &str| {
        Time(
            format!("2026-{text}Z")
                .parse::<jiff::Timestamp>()
                .unwrap()
                .as_millisecond() as u64,
        )
    };
    for (text, runs) in [
        (
            "Europe/Berlin 30 2 * * *",
            "03-28T01:30 03-29T01:00 03-30T00:30",
        ),
        (
            "Europe/Berlin 30 2 * * *",
            "10-24T00:30 10-25T00:30 10-26T01:30",
        ),
        (
            "Europe/Berlin 0 2,3 * * *",
            "03-28T02:00 03-29T01:00 03-30T00:00",
        ),
        (
            "Europe/Berlin 30 * * * *",
            "10-24T23:30 10-25T00:30 10-25T01:30 10-25T02:30",
        ),
        (
            "Europe/Berlin 30 * * * *",
            "03-29T00:30 03-29T01:30 03-29T02:30",
        ),
        (
            "America/Santiago @daily",
            "09-05T04:00 09-06T04:00 09-07T03:00",
        ),
        (
            "Australia/Lord_Howe 45 1 * * *",
            "04-03T14:45 04-04T14:45 04-05T15:15",
        ),
        ("America/New_York 0 0 1 */6 *", "01-01T05:00 07-01T04:00"),
    ] {
        let schedule = Schedule::parse(&format!("CRON_TZ={text}")).unwrap();
        for pair in Vec::from_iter(runs.split(' ').map(time)).windows(2) {
            for now in (pair[0].0..pair[1].0)
                .step_by(600_000)
                .chain([pair[1].0 - 1])
                .map(Time)
            {
                assert_eq!(
                    (schedule.latest(now), schedule.after(now)),
                    (Some(pair[0]), Some(pair[1])),
                    "{text} at {now:?}"
                );
            }
        }
    }
}
