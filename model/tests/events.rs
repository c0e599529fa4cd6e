//! What an event records at each format level.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    Command, Time,
    cluster::event::{Event, TYPES},
    ids::AppName,
};

use crate::common::{CheckedState, Fleet, prod, web};

#[test]
fn events_record_their_app() {
    let shop = AppName::parse("shop").unwrap();

    let mut cluster = CheckedState::new();

    let app = || shop.clone();
    for command in [
        Command::CreateApp {
            name: "shop".into(),
        },
        Command::SetLocked {
            app: app(),
            on: true,
        },
        Command::SetLocked {
            app: app(),
            on: false,
        },
        Command::DeleteApp { app: app() },
    ] {
        cluster.commit(Time(1), command).unwrap();
        let (_, event) = cluster.state.events.get_max().unwrap();
        assert_eq!(event.app_name(), Some(&shop), "{event:?}");
    }
}

/// Returns the event of a deploy whose frontends do not start, and the ids of the two releases.
fn failed_deploy() -> (Event, [String; 2]) {
    let services = [("web", web())];
    let mut fleet = Fleet::new(2, &services);

    fleet.promote("bbbb222", &services);
    fleet.fail_to_start();
    let state = &fleet.checked.state;
    let mut events = state.events.values();
    let event = events.find(|event| event.message.starts_with("Rolled back"));
    let rollout = &state.rollouts[&prod()];
    let releases =
        [&rollout.incoming, &rollout.outgoing].map(|id| id.as_ref().unwrap().to_string());
    (Event::clone(event.unwrap()), releases)
}

#[test]
fn events_have_a_type_and_fields() {
    let (event, [new, old]) = failed_deploy();
    assert_eq!(event.type_name, "deploy.rolled_back");
    assert_eq!(
        (&event.fields["release"], &event.fields["to"]),
        (&new, &old)
    );
    assert!(
        event
            .message
            .ends_with(&format!(": {}", event.fields["reason"]))
    );
}

#[test]
fn the_manual_lists_every_type_with_its_kind_and_fields() {
    let mut listed = BTreeMap::new();
    for row in include_str!("../../docs/reference/events.md").lines() {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        if let ["", name, kind, fields, _, ""] = cells[..]
            && name.starts_with('`')
        {
            let fields = BTreeSet::from_iter(fields.split('`').skip(1).step_by(2));
            listed.insert(name.trim_matches('`'), (kind, fields));
        }
    }
    for (name, kind, fields) in TYPES {
        let expected = (kind.as_str(), fields.iter().copied().collect());
        assert_eq!(listed.remove(name), Some(expected), "{name}");
    }
    assert_eq!(listed, BTreeMap::new(), "types that no longer exist");
}
