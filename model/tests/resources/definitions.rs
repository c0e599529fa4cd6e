//! Which releases change a resource, and which changes are refused. The resource in these tests is
//! named `main`.

use fleet_model::{data::resource::engine::Engine, rules::retention::Retention};

use super::*;

#[test]
fn a_new_version_restarts_a_resource_but_a_redeploy_or_rollback_does_not() {
    let mut shop = Shop::with(1, postgres());
    let first = shop.process();
    shop.deploy("same", Some(postgres()));
    // The resource's image tag now names another image.
    shop.pulled_image_id = 2;
    shop.deploy("moved", Some(postgres()));
    assert_eq!(shop.process(), first);
    let image = shop.main().definition.image(&shop.fleet.checked.state);
    assert_eq!(image.unwrap().id, digest(1));

    let (volume, password) = (shop.main().primary.volume, shop.main().password.clone());
    shop.deploy("patched", Some(spec("postgres", "14.10")));
    let second = shop.process();
    assert_ne!(second, first);
    assert_eq!(
        (shop.main().primary.volume, &shop.main().password),
        (volume, &password)
    );

    shop.fleet.commit(Command::Rollback {
        environment: prod(),
        reference: None,
    });
    shop.finish();
    assert_eq!(shop.fleet.active(), "moved");
    assert_eq!(shop.process(), second);
    assert_eq!(shop.main().definition.software(), "postgres:14.10");
}

#[test]
fn only_an_image_that_the_resource_does_not_run_yet_is_pulled() {
    let shop = Shop::with(1, postgres());
    let stored_id = |spec| Some(shop.select(Some(spec)).images.remove(0).image?.id);
    assert_eq!(stored_id(postgres()), Some(digest(1)));
    assert_eq!(stored_id(spec("postgres", "14.10")), None);
}

#[test]
fn changed_options_of_the_server_restart_it_with_its_data() {
    let mut redis = spec("redis", "7");
    let mut shop = Shop::with(1, redis.clone());
    let (first, volume) = (shop.process(), shop.main().primary.volume);
    redis.settings.insert("hz".to_owned(), "20".to_owned());
    shop.deploy("second", Some(redis.clone()));
    let second = shop.process();
    redis.no_password = true;
    shop.deploy("third", Some(redis));
    assert!(first != second && second != shop.process());
    assert_eq!(shop.main().primary.volume, volume);
    assert_eq!(
        shop.variables(true)["MAIN_URL"],
        "redis://resource-main:6379"
    );
}

#[test]
fn the_build_with_the_image_of_a_resource_is_kept() {
    let mut shop = Shop::with(1, postgres());
    let build = shop.main().definition.build.clone();
    shop.pulled_image_id = 2;
    let mut retention = Retention::default();
    for number in 0..45 {
        retention.expired(&shop.fleet.checked.state);
        shop.deploy(&format!("b{number}"), Some(postgres()));
    }
    let expired = retention.expired(&shop.fleet.checked.state);
    assert!(expired.iter().any(|build| build.name == "b0"));
    assert!(expired.iter().all(|expired| expired.id != build));
    let destroy = Command::DestroyBuild {
        app: app("shop"),
        reference: "first".to_owned(),
    };
    let refusal = shop.commit(destroy).unwrap_err();
    assert!(
        refusal
            .message
            .starts_with("resource main of shop/prod needs")
    );
}

#[test]
fn a_change_that_the_data_cannot_survive_is_refused() {
    // The old definition, the new one, and whether the change is allowed.
    let cases = [
        (postgres(), spec("postgres", "15"), false),
        (postgres(), spec("postgres", "13.9"), false),
        (postgres(), spec("mysql", "14.2"), false),
        (postgres(), spec("postgres", "14"), true),
        (postgres(), spec("postgres", "14-alpine"), false),
        (spec("postgres", "14-alpine"), postgres(), false),
        (spec("redis", "7"), spec("redis", "7-alpine"), true),
        (spec("mysql", "8.0.30"), spec("mysql", "8.4"), false),
        (spec("redis", "6.2"), spec("redis", "7"), true),
        (spec("redis", "7.2"), spec("redis", "7.0"), false),
        (spec("memcached", "1.6"), spec("redis", "7"), true),
    ];
    for (old, new, allowed) in cases {
        let mut shop = Shop::with(1, old);
        let before = shop.main().clone();
        let result = shop.promote("second", Some(new.clone()));
        assert_eq!(result.is_ok(), allowed, "{new:?}");
        if let Err(refusal) = result {
            let is_upgrade = new.kind == "postgres" && new.version.as_deref() != Some("13.9");
            let verb = if is_upgrade { "upgrade" } else { "export" };
            assert!(
                refusal
                    .hint
                    .unwrap()
                    .contains(&format!("fleet resources {verb} main")),
                "{new:?}"
            );
            assert_eq!(*shop.main(), before);
        }
    }
}

#[test]
fn a_resource_that_never_started_can_change_freely() {
    let mut shop = Shop::new(1);
    shop.promote("first", Some(postgres())).unwrap();
    shop.fail_to_start();
    let volume = shop.main().primary.volume;
    shop.deploy("second", Some(spec("mysql", "8.4")));
    assert_ne!(shop.main().primary.volume, volume);
}

#[test]
fn a_change_that_fails_to_start_is_undone() {
    let mut shop = Shop::with(1, postgres());
    // Earlier failures do not count against the change.
    shop.fail_to_start();
    shop.finish();
    let before = shop.main().clone();
    let memory = "16".to_owned();
    let tiny = ResourceSpec {
        memory,
        ..postgres()
    };
    shop.promote("second", Some(tiny)).unwrap();
    assert_eq!(*shop.fleet.phase(), rollout::Phase::Rolling);
    shop.report(Phase::Stopped);
    shop.fail_to_start();
    shop.finish();
    assert!(shop.failure().contains("resource main failed 3 times"));
    assert_eq!(shop.fleet.active(), "first");
    assert_eq!(shop.main().definition, before.definition);
    assert_eq!(
        (shop.main().primary.volume, shop.status()),
        (before.primary.volume, Status::Running)
    );
}

#[test]
fn variables_select_the_version_and_the_sizes() {
    let mut shop = Shop::new(1);
    let variable = ResourceSpec {
        storage: "${SIZE}".to_owned(),
        ..spec("postgres", "${VERSION}")
    };
    let unset = shop.select(Some(variable.clone())).images.remove(0);
    assert_eq!(unset.source.to_string(), Engine::Postgres.image(None));
    shop.set("VERSION", "15");
    shop.set("SIZE", "secret");
    let refusal = shop.promote("first", Some(variable.clone())).unwrap_err();
    assert!(
        refusal
            .message
            .contains("options.storage must be a whole number")
    );
    assert!(!refusal.message.contains("secret"));
    shop.set("SIZE", "20");
    shop.deploy("second", Some(variable));
    let definition = &shop.main().definition;
    assert_eq!(definition.software(), "postgres:15");
    assert_eq!(definition.storage_bytes, 20 << 30);
}

/// A node can run a resource as a plain process from its Debian packages instead of an image.
#[test]
fn packages_replace_the_image_where_an_operator_has_enabled_them() {
    let mut shop = Shop::new(3);
    let node = shop.fleet.node(2);
    shop.set_capabilities(node, &[(Engine::Postgres.packages_capability(), "14.9")]);
    assert_eq!(shop.select(Some(spec("postgres", "15"))).images.len(), 1);
    shop.deploy("first", Some(postgres()));
    assert_eq!(shop.main().definition.image, None);
    let process = shop.process();
    assert_eq!(process.1, node);
    shop.set_capabilities(node, &[]);
    shop.deploy("second", Some(postgres()));
    assert_eq!(shop.process(), process);
}

#[test]
fn a_custom_type_needs_a_port() {
    let mut shop = Shop::new(1);
    let solr = ResourceSpec {
        kind: "solr".to_owned(),
        image: Some("solr:9".to_owned()),
        ..ResourceSpec::default()
    };
    let refusal = shop.promote("first", Some(solr.clone())).unwrap_err();
    assert_eq!(refusal.message, "resource main: its image exposes no port");
    let port = Some(8983);
    shop.deploy("second", Some(ResourceSpec { port, ..solr }));
    assert_eq!(
        shop.variables(true)["MAIN_URL"],
        "solr://resource-main:8983"
    );
}

#[test]
fn the_image_and_not_its_tag_decides_whether_it_opens_the_data() {
    const DEBIAN: &str = "PATH=/usr/bin:/usr/lib/postgresql/17/bin";
    let cases: [(&str, &[&str], bool); 4] = [
        (
            "pgvector/pgvector:0.8.0-pg17",
            &["PG_MAJOR=17", DEBIAN],
            true,
        ),
        ("postgres:latest", &["PG_MAJOR=18", DEBIAN], false),
        ("example/extension:17.2", &["PG_MAJOR=16", DEBIAN], false),
        (
            "example/extension:2.17-pg17",
            &["PG_MAJOR=17", "PG_SHA256=0"],
            false,
        ),
    ];
    for (image, variables, opens) in cases {
        let mut shop = Shop::new(1);
        shop.image_variables = &["PG_MAJOR=17", DEBIAN];
        shop.deploy("first", Some(spec("postgres", "17")));
        shop.image_variables = variables;
        let new = ResourceSpec {
            image: Some(image.to_owned()),
            ..spec("postgres", "17")
        };
        assert_eq!(shop.promote("second", Some(new)).is_ok(), opens, "{image}");
        assert_eq!(
            shop.main().is_ready(&shop.fleet.checked.state),
            !opens,
            "{image}"
        );
    }
}
