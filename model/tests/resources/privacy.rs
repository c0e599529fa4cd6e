//! Who can use a resource: the private network, other environments, and removed users.

use fleet_model::{
    State,
    command::TeamChange,
    rules::network,
    status::remaining_access,
    team::{Grant, Role, UserKind},
};

use super::*;

fn state(shop: &Shop) -> &State {
    &shop.fleet.checked.state
}

#[test]
fn the_migration_restarts_only_the_services_that_have_the_address_of_a_resource() {
    let mut shop = Shop::new(2);
    shop.other_services = vec![("blog", count(1, |_| {}))];
    shop.deploy("first", Some(postgres()));
    let blog = shop.fleet.healthy("blog");
    let web = shop.fleet.healthy("web");
    shop.fleet.checked.state.cluster.private_from = None;
    shop.fleet.commit(Command::MakePrivate);
    shop.finish();
    assert_eq!(shop.fleet.healthy("blog"), blog);
    assert_ne!(shop.fleet.healthy("web")[0].id, web[0].id);

    let web = shop.fleet.healthy("web");
    shop.fleet.commit(Command::MakePrivate);
    shop.finish();
    assert_eq!(shop.fleet.healthy("web"), web);
    let variables = shop.variables(false);
    assert_eq!(variables["MAIN_HOST"], "127.0.0.1");
    assert_eq!(variables["MAIN_PORT"], "__fleet_port_resource-main__");
}

#[test]
fn a_plain_process_has_links_except_in_the_replay_of_the_open_network() {
    let mut shop = Shop::new(1);
    shop.other_services = vec![("proxy", count(1, |it| it.links = [service("web")].into()))];
    shop.fleet.checked.state.cluster.private_from = None;
    assert_eq!(
        shop.promote("first", None).unwrap_err().code,
        Code::Unsupported
    );
    shop.fleet.commit(Command::MakePrivate);
    shop.deploy("second", None);
}

#[test]
fn a_copied_address_of_a_resource_causes_a_warning() {
    let mut shop = Shop::with(1, postgres());
    let address = shop.main().primary.address.clone().unwrap();
    shop.set("COPIED", &format!("postgres://app:secret@{address}/app"));
    shop.set("SIMILAR", &format!("postgres://1{address}/app"));
    shop.deploy("second", Some(postgres()));
    let state = state(&shop);
    let loaded = state.loaded.values().next_back().unwrap();
    let warnings = network::warnings(
        state,
        &prod(),
        &state.builds[&loaded.build],
        &loaded.variables,
    );
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains("main:COPIED") && !warnings[0].contains("secret"));
}

#[test]
fn a_removal_names_the_passwords_that_the_user_could_read() {
    let mut shop = Shop::with(1, postgres());
    for (name, role) in [("ada", Role::Viewer), ("bob", Role::Developer)] {
        let scope = (&prod()).into();
        let user = TeamChange::AddUser {
            name: name.into(),
            kind: UserKind::Robot,
            grant: Some(Grant { role, scope }),
            token: None,
        };
        shop.fleet.commit(user.into());
        let state = &shop.fleet.checked.state;
        let lines = remaining_access::of_user(state, name, state.now).concat();
        assert_eq!(
            lines.contains("fleet resources rotate main -e prod -a shop"),
            role == Role::Developer,
            "{lines}"
        );
    }
}
