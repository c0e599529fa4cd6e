//! A release that has worked starts again after a change that has no rollout.

use fleet_model::{
    Command,
    command::Scale,
    manifest::Storage,
    process::{assignment::MountSource, frontend::Phase},
    rules::mounts,
    status::goal::frontends::fell_back,
};

use crate::{
    common::{Fleet, count, prod, report, service},
    volumes::{cluster, with_mounts},
};

/// Returns a cluster whose `web` has long been running with the config `good`.
fn running() -> Fleet {
    let mut fleet = cluster();
    set(&mut fleet, "good");
    deploy(&mut fleet, "bbbb222");
    fleet
}

fn deploy(fleet: &mut Fleet, name: &str) {
    let web = with_mounts(count(2, |_| {}), &[Storage::Config("app".into())]);
    fleet.promote(name, &[("web", web)]);
    fleet.advance(120);
    assert_eq!(fleet.active(), name);
}

fn set(fleet: &mut Fleet, content: &str) {
    fleet.commit(Command::SetConfig {
        environment: prod(),
        id: "app".to_owned(),
        content: Some(content.into()),
    });
}

/// Returns the content that a new frontend gets.
fn content(fleet: &Fleet) -> String {
    let state = &fleet.checked.state;
    let (key, loaded) = state.loaded.iter().next().unwrap();
    let all = mounts::resolve(state, key, &loaded.manifest, &service("web"), fleet.node(1));
    match &all[0].source {
        MountSource::File(bytes) => String::from_utf8(bytes.to_vec()).unwrap(),
        other => panic!("{other:?}"),
    }
}

fn fail_starts(fleet: &mut Fleet, times: u32) {
    for _ in 0..times {
        let new = (0..100).find_map(|_| {
            fleet.now = fleet.now.plus(fleet_model::time::Millis::seconds(1));
            fleet.plan();
            let mut all = fleet.checked.state.frontends.values();
            all.find(|it| it.observed.phase == Phase::Assigned).cloned()
        });
        fleet.commit(report(&new.unwrap(), Phase::Failed));
    }
}

fn crash(fleet: &mut Fleet) {
    fleet.commit(report(&fleet.healthy("web")[0], Phase::Failed));
}

#[test]
fn a_broken_config_is_set_aside_until_the_next_restart_or_deploy() {
    let mut fleet = running();
    set(&mut fleet, "worse");
    set(&mut fleet, "bad");
    let since = fleet.checked.state.index;
    crash(&mut fleet);
    fail_starts(&mut fleet, 2);
    assert_eq!(content(&fleet), "bad");
    fail_starts(&mut fleet, 1);
    assert_eq!(content(&fleet), "good");
    fleet.advance(200);
    let key = fleet.healthy("web")[0].loaded.clone();
    let state = &fleet.checked.state;
    assert!(fell_back(state, &key, since).is_some());
    assert!(fell_back(state, &key, state.index).is_none());

    crash(&mut fleet);
    fleet.advance(200);
    assert_eq!(content(&fleet), "good");
    fleet.restart("web");
    assert_eq!(content(&fleet), "bad");
    fail_starts(&mut fleet, 3);
    fleet.advance(200);
    assert_eq!(content(&fleet), "good");
    deploy(&mut fleet, "cccc333");
    assert_eq!(content(&fleet), "bad");
}

#[test]
fn a_config_with_which_a_frontend_was_stable_stays() {
    let mut fleet = running();
    set(&mut fleet, "better");
    fleet.restart("web");
    fleet.advance(200);
    crash(&mut fleet);
    fail_starts(&mut fleet, 4);
    assert_eq!(content(&fleet), "better");
}

#[test]
fn the_new_config_is_tried_again_if_the_earlier_one_fails_too() {
    let mut fleet = running();
    set(&mut fleet, "new password");
    fleet.restart("web");
    fail_starts(&mut fleet, 3);
    assert_eq!(content(&fleet), "good");
    fail_starts(&mut fleet, 3);
    assert_eq!(content(&fleet), "new password");
}

#[test]
fn a_size_with_which_frontends_fail_is_undone() {
    let mut fleet = running();
    let memory = |fleet: &Fleet| {
        let settings = &fleet.checked.state.environments[&prod()].settings;
        settings.scale[&service("web")].memory_bytes
    };
    let resize = |fleet: &mut Fleet, bytes| {
        fleet.commit(Command::Scale(Scale {
            environment: prod(),
            service: "web".to_owned(),
            count: None,
            min: None,
            max: None,
            cpu_millicores: None,
            memory_bytes: Some(bytes),
        }));
    };
    resize(&mut fleet, 64 << 20);
    fleet.advance(200);
    resize(&mut fleet, 4 << 20);
    fail_starts(&mut fleet, 3);
    assert_eq!(memory(&fleet), Some(64 << 20));
    assert_eq!(fleet.events_with("its earlier CPU and memory"), 1);
    fleet.advance(200);
    assert_eq!(fleet.healthy("web").len(), 2);
}
