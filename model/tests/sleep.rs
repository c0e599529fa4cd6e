//! Services with the minimum 0.

use fleet_model::{
    Command,
    command::{Scale, Setting},
    ids::ResourceName,
    manifest::{self, Service},
    process::frontend::Phase,
    route,
    rules::sleep,
    scaling::{FrontendUsage, external_metrics},
    time::Millis,
};

use crate::common::{Fleet, count, prod, report, service};

fn sleeper(change: fn(&mut Service)) -> Service {
    Service {
        scale: Some(manifest::Scale {
            count: 0,
            min: 0,
            max: 3,
        }),
        ..count(1, change)
    }
}

fn services() -> [(&'static str, Service); 2] {
    [
        ("web", sleeper(|_| {})),
        ("jobs", sleeper(|it| it.port = None)),
    ]
}

fn deploy(services: &[(&str, Service)]) -> Fleet {
    let mut fleet = Fleet::new(3, &[("old", count(1, |_| {}))]);
    fleet.commit(Command::Set(Setting::SleepAfter(
        prod(),
        Millis::seconds(60),
    )));
    fleet.promote("bbbb222", services);
    fleet.advance(45);
    fleet
}

fn running(fleet: &Fleet) -> [usize; 2] {
    ["web", "jobs"].map(|it| fleet.healthy(it).len())
}

fn asleep() -> Fleet {
    let mut fleet = deploy(&services());
    assert_eq!(running(&fleet), [1, 1]);
    fleet.advance(70);
    assert!(fleet.checked.state.frontends.is_empty());
    fleet
}

fn request(fleet: &mut Fleet) {
    fleet.holding.insert(prod());
    fleet.settle();
    fleet.holding.clear();
}

#[test]
fn requests_wake_the_services_and_keep_them_awake() {
    let mut fleet = asleep();
    request(&mut fleet);
    for _ in 0..4 {
        fleet.advance(50);
        assert_eq!(running(&fleet), [1, 1]);
        let frontend = fleet.healthy("web").remove(0);
        fleet
            .observations
            .note_request(&fleet.checked.state, &frontend, fleet.now);
    }
    fleet.advance(70);
    assert_eq!(running(&fleet), [0, 0]);
}

#[test]
fn nothing_sleeps_while_an_ingress_is_silent() {
    let mut fleet = deploy(&services());
    fleet.silence(3);
    fleet.advance(300);
    assert_eq!(running(&fleet), [1, 1]);
}

#[test]
fn a_deploy_checks_the_new_release_and_a_failed_one_can_still_wake() {
    let mut fleet = asleep();
    fleet.promote("cccc333", &services());
    fleet.fail_to_start();
    request(&mut fleet);
    assert_eq!((fleet.active(), running(&fleet)), ("bbbb222", [1, 1]));
    for (name, has_request) in [("dddd444", false), ("eeee555", true)] {
        fleet.advance(70);
        assert_eq!(running(&fleet), [0, 0]);
        fleet.promote(name, &services());
        if has_request {
            request(&mut fleet);
        }
        fleet.advance(45);
        assert_eq!((fleet.active(), running(&fleet)), (name, [1, 1]));
    }
}

#[test]
fn a_higher_minimum_wakes_the_workers_and_a_count_of_0_stays() {
    let scale = |service: &str, count, min| {
        Command::Scale(Scale {
            environment: prod(),
            service: service.into(),
            count,
            min,
            max: None,
            cpu_millicores: None,
            memory_bytes: None,
        })
    };
    let mut fleet = asleep();
    fleet.commit(scale("web", None, Some(2)));
    fleet.advance(200);
    assert_eq!(running(&fleet), [2, 1]);
    let mut fleet = asleep();
    fleet.commit(scale("jobs", Some(0), None));
    request(&mut fleet);
    fleet.promote("cccc333", &services());
    fleet.advance(45);
    assert_eq!(running(&fleet), [1, 0]);
}

#[test]
fn what_a_running_service_needs_stays_awake_with_a_warning() {
    let web = count(1, |it| {
        it.runtime.lifetime.depends_on = [(service("api"), manifest::Condition::Healthy)].into()
    });
    let mut fleet = deploy(&[
        ("web", web),
        ("api", sleeper(|_| {})),
        ("admin", sleeper(|_| {})),
        ("jobs", sleeper(|it| it.port = None)),
    ]);
    fleet.advance(70);
    assert_eq!(
        ["api", "admin", "jobs"].map(|it| fleet.healthy(it).len()),
        [1, 0, 1]
    );
    let state = &fleet.checked.state;
    assert_eq!(
        sleep::warnings(state, &state.environments[&prod()]).len(),
        2
    );
}

#[test]
fn a_worker_that_uses_the_cpu_keeps_its_environment_awake() {
    let mut fleet = deploy(&services());
    let frontend = fleet.healthy("jobs")[0].id;
    let mut run = |usec_per_second: u64| {
        for _ in 0..100 {
            fleet.advance(1);
            let usage = FrontendUsage {
                frontend,
                sampled: fleet.now,
                cpu_usec: fleet.now.0 / 1000 * usec_per_second,
                memory_bytes: 0,
                processes: 1,
                listen_queue: 0,
            };
            fleet
                .observations
                .note_usage(&fleet.checked.state, &usage, fleet.now);
        }
        running(&fleet)
    };
    assert_eq!(run(100_000), [1, 1]);
    assert_eq!(run(10_000), [0, 0]);
}

#[test]
fn a_worker_has_a_long_grace_period_until_its_node_is_drained() {
    let mut fleet = deploy(&services());
    fleet.slow_stops = true;
    fleet.advance(70);
    let patient = |fleet: &Fleet| {
        let all = fleet.checked.state.frontends.values();
        Vec::from_iter(
            all.filter(|it| it.has_long_grace)
                .map(|it| (it.service.clone(), it.node)),
        )
    };
    let [(name, node)] = &patient(&fleet)[..] else {
        panic!("{:?}", patient(&fleet));
    };
    assert_eq!(*name, service("jobs"));
    request(&mut fleet);
    assert_eq!((running(&fleet), patient(&fleet).len()), ([1, 1], 1));
    fleet.commit(crate::common::drain(*node, true));
    fleet.plan();
    assert_eq!(patient(&fleet), []);
}

#[test]
fn requests_wait_until_the_other_servers_have_woken_or_45_seconds_have_passed() {
    let api = sleeper(|it| it.internal = true);
    for is_broken in [false, true] {
        let mut fleet = deploy(&[("api", api.clone()), ("web", sleeper(|_| {}))]);
        fleet.advance(70);
        fleet.commit(Command::Wake(prod()));
        fleet.plan();
        let start = |fleet: &mut Fleet, name| {
            let mut all = fleet.checked.state.frontends.values();
            let found = all.find(|it| it.service == service(name)).unwrap();
            fleet.commit(report(found, Phase::Healthy));
        };
        let is_routed_after = |fleet: &mut Fleet, seconds| {
            fleet.now = fleet.now.plus(Millis::seconds(seconds));
            fleet.plan();
            let routes = route::environment(&fleet.checked.state, &prod()).unwrap();
            routes.backends.values().any(|it| !it.is_empty())
        };
        start(&mut fleet, "web");
        assert!(!is_routed_after(&mut fleet, 10));
        if !is_broken {
            start(&mut fleet, "api");
        }
        assert_eq!(is_routed_after(&mut fleet, 2), !is_broken);
        assert!(is_routed_after(&mut fleet, 35));
    }
}

#[test]
fn a_scheduled_minimum_wakes_the_environment_and_keeps_it_awake() {
    let at = |text| manifest::Schedule::parse(text).unwrap();
    let mut web = sleeper(|_| {});
    web.minimums.push(manifest::ScheduledMinimum {
        start: at("10 0 * * *"),
        end: at("20 0 * * *"),
        min: 1,
    });
    let mut fleet = deploy(&[("web", web)]);
    let mut count_at = |minute: u64| {
        fleet.advance(minute * 60 - fleet.now.0 / 1000);
        fleet.healthy("web").len()
    };
    assert_eq!([9, 11, 19, 22].map(&mut count_at), [0, 1, 1, 0]);
}

#[test]
fn a_worker_that_follows_its_queue_wakes_the_servers_and_does_not_block_a_deploy() {
    let mut jobs = sleeper(|it| it.port = None);
    jobs.targets.external = Some(1_000);
    jobs.targets.cooldown = Some(Millis::seconds(20));
    jobs.external_metric = Some(manifest::ExternalMetric {
        source: manifest::MetricSource::Query {
            resource: ResourceName::parse("queue").unwrap(),
            query: "LLEN mail".to_owned(),
        },
        is_absolute: false,
    });
    let services = [("web", sleeper(|_| {})), ("jobs", jobs)];
    let mut fleet = deploy(&services);
    let run = |fleet: &mut Fleet, length: u64, seconds| {
        for _ in 0..seconds {
            let (state, signals) = (&fleet.checked.state, &mut fleet.observations.signals);
            for (key, _) in external_metrics(state) {
                signals.record_external(state, &key, fleet.now, Ok(length * 1_000));
            }
            *signals = signals.snapshot(fleet.now);
            fleet.advance(1);
        }
        running(fleet)
    };
    assert_eq!(run(&mut fleet, 0, 150), [0, 0]);
    assert_eq!(run(&mut fleet, 1, 150), [1, 1]);
    assert_eq!(run(&mut fleet, 0, 150), [0, 0]);
    fleet.promote("cccc333", &services);
    assert_eq!(run(&mut fleet, 0, 20), [1, 1]);
    assert_eq!(fleet.active(), "cccc333");
}
