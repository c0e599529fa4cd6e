//! Services with the minimum 0.

use fleet_model::{
    Command,
    command::{Scale, Setting},
    manifest::{self, Service},
    rules::sleep,
    time::Millis,
};

use crate::common::{Fleet, count, prod, service};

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
    let mut fleet = Fleet::latest(3, &[("old", count(1, |_| {}))]);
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
