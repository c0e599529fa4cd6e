//! The variables of a resource in other values, and beside those of the user.

use fleet_model::{
    manifest::Variable,
    route::link,
    state::dependencies::Dependencies,
    status::{removals::Removals, variables},
};

use super::{Shop, postgres};
use crate::common::{count, prod, service};

fn shop() -> Shop {
    let mut shop = Shop::new(3);
    let api = count(1, |api| {
        api.resources = vec!["main".into()];
        api.environment.variables = vec![Variable {
            name: "ADDRESS".into(),
            default: Some("${MAIN_HOST}:${MAIN_PORT}/${TYPO}${PORT}".into()),
        }];
        api.runtime.container.variables = [("LOGIN".into(), "${MAIN_USER:-none}".into())].into();
    });
    shop.other_services = vec![("api", api)];
    shop.deploy("first", Some(postgres()));
    shop
}

#[test]
fn values_get_the_variables_of_a_resource_and_other_references_are_reported() {
    let shop = shop();
    let (state, api) = (&shop.fleet.checked.state, service("api"));
    let (key, loaded) = state.loaded.iter().next_back().unwrap();
    let (release, mut build) = (
        Dependencies::of_loaded(key, loaded),
        state.builds[&loaded.build].clone(),
    );
    let plain = link::variables(state, &build, release, &api);
    assert_eq!(plain.local["ADDRESS"].parts, ["127.0.0.1:", "/"]);
    assert_eq!(plain.text["LOGIN"], plain.text["MAIN_USER"]);

    build.images[0].services.insert(api.clone());
    let container = link::variables(state, &build, release, &api);
    assert_eq!(container.text["ADDRESS"], "resource-main:5432/");
    let warnings = variables::empty_references(&build, &loaded.variables);
    assert!(
        warnings[0].contains(": TYPO;") && warnings[1].contains(": PORT;"),
        "{warnings:?}"
    );
}

#[test]
fn a_resource_overrides_a_value_until_its_url_replaces_it() {
    let mut shop = shop();
    let mut set = |name, value| {
        shop.set(name, value);
        let state = &shop.fleet.checked.state;
        let release = &state.releases[state.environments[&prod()].newest_release.as_ref().unwrap()];
        let warnings = variables::of_change(state, release, &["MAIN_HOST", "MAIN_URL"]);
        (
            warnings.concat(),
            Removals::of_release(state, release).data.concat(),
        )
    };
    let (warning, removed) = set("MAIN_HOST", "db.example");
    assert!(
        warning.starts_with("resource main overrides MAIN_HOST;"),
        "{warning}"
    );
    assert_eq!(removed, "");
    assert_eq!(
        set("MAIN_URL", "postgres://db.example/a"),
        (String::new(), "resource main".into())
    );
}
