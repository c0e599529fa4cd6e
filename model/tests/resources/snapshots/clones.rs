//! Clones: what they copy, the SQL scripts that run on the copied databases, and their failures.
//!
//! The data is copied through a snapshot. A transfer saves or restores a snapshot, with one task
//! for each database or volume.

use fleet_model::{
    Command, Detail,
    app::environment::Environment,
    command::{
        Code, EnvironmentOptions, Rename, Setting, SnapshotCommand, SqlScriptChange, TransferStep,
        VariableChange,
    },
    data::snapshot::{SourceKind, SourceName},
    data::sql_script::{MAX_SCRIPT_BYTES, MAX_SCRIPTS, SqlScript},
    ids::{EnvironmentKey, ResourceName},
    plan::transfers::Direction,
    process::frontend::Phase,
    rules::cloning::{Inheritance, NewClone, Origin},
    rules::restores::Selection,
    status::goal::{Goal, Progress},
    time::Millis,
};
use fleet_wire::Wire as _;

use super::{Shop, failed, shop};
use crate::common::{app, count, environment, prod};

fn qa() -> EnvironmentKey {
    environment("shop/qa")
}

fn from_prod() -> Origin {
    Origin {
        environment: Some(prod().name),
        ..Origin::default()
    }
}

fn from_snapshot(name: &str) -> Origin {
    Origin {
        snapshot: Some(name.to_owned()),
        ..Origin::default()
    }
}

impl Shop {
    fn try_command(&mut self, command: Command) -> Result<Detail, Code> {
        let result = self.commit(command).map_err(|rejection| rejection.code);
        self.fleet.plan();
        result
    }

    fn clone_with(&mut self, origin: Origin, scripts: Option<&[&str]>) -> Result<Detail, Code> {
        let clone = Box::new(NewClone {
            app: app("shop"),
            name: "qa".to_owned(),
            origin,
            scripts: scripts.map(|names| names.iter().map(ToString::to_string).collect()),
            base_url: "http://web.qa.test".to_owned(),
        });
        let options = EnvironmentOptions::default();
        let command = Command::CloneEnvironment { clone, options };
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        self.try_command(command)
    }

    fn save_script(&mut self, name: &str, resource: Option<&str>, text: &str) -> Result<(), Code> {
        let script = SqlScript {
            name: name.to_owned(),
            resource: resource.map(|name| ResourceName::parse(name).unwrap()),
            text: text.into(),
        };
        let change = SqlScriptChange::Save(script);
        self.try_command(Command::SqlScript(app("shop"), change))
            .map(drop)
    }

    fn promote_qa(&mut self) -> Result<Detail, Code> {
        self.try_command(Command::Promote {
            environment: qa(),
            reference: None,
            force: false,
        })
    }

    fn qa(&self) -> &Environment {
        let qa = &self.state().environments[&qa()];
        assert_eq!(Environment::decode(&qa.encode()).as_ref(), Ok(qa));
        qa
    }

    fn data_of_qa(&self) -> Vec<String> {
        let sources = self.state().snapshot_sources(&qa());
        sources.into_iter().map(|source| source.name.name).collect()
    }

    fn creation_progress(&self) -> Progress {
        Goal::Created(qa()).progress(self.state(), &[])
    }
}

#[test]
fn a_clone_gets_no_release_until_its_scripts_have_run_in_order() {
    let mut shop = shop();
    shop.save_script("20-url", Some("main"), "'{{base_url}}'")
        .unwrap();
    shop.save_script("10-name", None, "'{{environment}}'")
        .unwrap();
    shop.clone_with(from_prod(), None).unwrap();
    shop.save_script("30-too-late", None, "x").unwrap();
    assert_eq!(shop.promote_qa(), Err(Code::NotReady));
    assert!(shop.qa().cloning.is_some());
    shop.store_snapshots();

    let (work, task) = shop.begin_next_task().unwrap();
    let Direction::Load { scripts, .. } = task.direction else {
        panic!("{task:?}");
    };
    let sql: Vec<_> = scripts.iter().map(|script| &*script.sql).collect();
    assert_eq!(sql, ["'qa'", "'http://web.qa.test'"]);
    assert_eq!(
        shop.state().restores.len(),
        1,
        "expected only the restore into the clone, and no verification"
    );
    assert_eq!(
        (shop.promote_qa(), shop.data_of_qa()),
        (Err(Code::NotReady), vec![])
    );

    shop.step(work, TransferStep::Loaded).unwrap();
    shop.run_all_transfers();
    assert_eq!(
        shop.creation_progress(),
        Progress::Reached("environment qa is RUNNING".into())
    );
    assert_eq!(shop.data_of_qa(), ["main", "uploads"]);
    let main = shop
        .state()
        .resources
        .values()
        .find(|r| r.key.environment == qa());
    assert_ne!(main.unwrap().password, shop.main().password);
    assert!(shop.snapshot_names().is_empty());
    shop.promote_qa().unwrap();
}

#[test]
fn a_failed_clone_has_no_data_and_can_be_created_again() {
    let mut shop = shop();
    let volumes = shop.state().volumes.clone();
    shop.clone_with(from_prod(), None).unwrap();
    assert_eq!(shop.clone_with(from_prod(), None), Err(Code::AlreadyExists));
    shop.store_snapshots();
    shop.end_next_task(failed("script 10 failed"));
    let failure = "environment qa could not be created: script 10 failed";
    assert_eq!(
        shop.creation_progress(),
        Progress::Failed(failure.to_owned())
    );
    assert_eq!(
        (&shop.state().volumes, shop.state().resources.len()),
        (&volumes, 1)
    );
    assert!(shop.snapshot_names().is_empty());
    assert_eq!(shop.promote_qa(), Err(Code::NotReady));

    shop.clone_with(from_prod(), None).unwrap();
    shop.end_next_task(failed("disk is full"));
    assert!(shop.qa().clone_failure().unwrap().ends_with("disk is full"));

    shop.clone_with(from_prod(), None).unwrap();
    shop.run_all_transfers();
    assert_eq!(shop.qa().cloning, None);
}

#[test]
fn a_clone_can_be_destroyed_while_its_data_is_saved_or_restored() {
    for restoring in [false, true] {
        let mut shop = shop();
        let volumes = shop.state().volumes.clone();
        shop.clone_with(from_prod(), None).unwrap();
        if restoring {
            shop.store_snapshots();
            assert!(shop.copy_part());
        }
        shop.try_command(Command::DestroyEnvironment { environment: qa() })
            .unwrap();
        assert!(!shop.state().environments.contains_key(&qa()));
        assert!(shop.snapshot_names().is_empty() && shop.state().restores.is_empty());
        assert_eq!(shop.state().volumes, volumes);
    }
}

#[test]
fn a_clone_inherits_neither_the_protection_nor_the_domains_of_its_source() {
    let mut shop = Shop::new(1);
    let set = [
        ("CACHE", "rediss://cache.test"),
        ("DOMAIN", "shop.test"),
        ("HOME_URL", "https://shop.test"),
    ];
    let change = VariableChange {
        set: set.map(|(name, value)| (name.into(), value.into())).into(),
        ..VariableChange::default()
    };
    let environment = prod();
    shop.fleet.commit(Command::SetVariables {
        environment,
        change,
    });
    let web = count(1, |web| web.domains = vec!["www.${DOMAIN}".to_owned()]);
    shop.fleet.promote("second", &[("web", web)]);
    shop.finish();
    for setting in [
        Setting::Protected(prod(), true), // cannot be destroyed
        Setting::Maintenance(prod(), true),
        // How long a new release is checked for failures after a deploy.
        Setting::Guard(prod(), Millis::seconds(7)),
    ] {
        shop.fleet.commit(Command::Set(setting));
    }

    shop.clone_with(from_prod(), None).unwrap();
    let (settings, names) = (&shop.qa().settings, shop.qa().variables.keys());
    assert!(!settings.protected && !settings.maintenance);
    assert_eq!(settings.guard, Millis::seconds(7));
    assert_eq!(
        names.map(|name| &**name).collect::<Vec<_>>(),
        ["CACHE", "HOME_URL"]
    );
    let inheritance = Inheritance::of(shop.state(), &shop.state().environments[&prod()]);
    let shared: Vec<_> = inheritance
        .database_variables()
        .map(|name| &**name)
        .collect();
    assert_eq!(shared, ["CACHE"]);
}

#[test]
fn the_options_select_the_data() {
    let volumes_of = |name: &str, origin| Origin {
        volume_snapshot: Some(name.to_owned()),
        ..origin
    };
    let no_snapshot = || Origin {
        no_snapshot: true,
        ..from_prod()
    };
    let no_volumes = Origin {
        no_volumes: true,
        ..from_prod()
    };
    let mut shop = shop();
    shop.take_snapshot("db", Some(SourceKind::Resource));
    shop.take_snapshot("files", Some(SourceKind::Volume));
    for (origin, expected) in [
        (no_snapshot(), Ok("")),
        (no_volumes, Ok("main")),
        (from_snapshot("db"), Ok("main")),
        (volumes_of("files", no_snapshot()), Ok("uploads")),
        (volumes_of("files", from_prod()), Ok("main uploads")),
        (volumes_of("files", from_snapshot("db")), Ok("main uploads")),
        (volumes_of("db", from_prod()), Err(Code::NoData)),
        (from_snapshot("other"), Err(Code::UnknownSnapshot)),
    ] {
        let result = shop.clone_with(origin.clone(), None);
        shop.run_all_transfers();
        let data = result.map(|_| shop.data_of_qa().join(" "));
        assert_eq!(data, expected.map(str::to_owned), "{origin:?}");
        let destroyed = shop.request(SnapshotCommand::DestroyEnvironment(qa()));
        assert_eq!(destroyed.is_ok(), expected.is_ok());
        assert_eq!(shop.snapshot_names(), ["db", "files"]);
    }
}

#[test]
fn a_source_with_lost_data_is_cloned_only_from_a_named_snapshot() {
    let mut shop = shop();
    shop.take_snapshot("earlier", Some(SourceKind::Resource));
    shop.lose_node_by_id(shop.process().1);
    assert_eq!(shop.clone_with(from_prod(), None), Err(Code::NoData));
    shop.clone_with(from_snapshot("earlier"), None).unwrap();
}

#[test]
fn a_clone_is_rejected_if_a_script_or_its_resource_is_unknown() {
    let mut shop = shop();
    shop.save_script("good", None, "x").unwrap();
    shop.save_script("typo", Some("mian"), "x").unwrap();
    assert_eq!(
        shop.clone_with(from_prod(), None),
        Err(Code::UnknownResource)
    );
    assert_eq!(
        shop.clone_with(from_prod(), Some(&["god"])),
        Err(Code::UnknownScript)
    );
    assert!(shop.snapshot_names().is_empty());
    shop.clone_with(from_prod(), Some(&["good"])).unwrap();
}

#[test]
fn scripts_have_limits() {
    let mut shop = Shop::new(1);
    let largest = "x".repeat(MAX_SCRIPT_BYTES);
    for (name, text, code) in [
        ("../a", "x", Code::InvalidName),
        ("a", " \n", Code::InvalidValue),
        ("a", "x\0", Code::InvalidValue),
        ("a", "{{typo}}", Code::InvalidValue),
        ("a", &format!("{largest}x"), Code::LimitReached),
    ] {
        assert_eq!(
            shop.save_script(name, None, text),
            Err(code),
            "{name} {text:.20}"
        );
    }
    for number in 0..MAX_SCRIPTS {
        shop.save_script(&number.to_string(), None, "x").unwrap();
    }
    shop.save_script("0", None, &largest).unwrap();
    assert_eq!(shop.save_script("more", None, "x"), Err(Code::LimitReached));
}

/// Only four transfers run at once, so a fifth is queued. The start deadline is the 10 minutes for
/// which a transfer waits for its database to accept connections.
#[test]
fn time_in_the_queue_does_not_count_towards_the_start_deadline() {
    let mut shop = shop();
    shop.take_snapshot("base", None);
    shop.clone_with(from_snapshot("base"), None).unwrap();
    shop.request(SnapshotCommand::Restore(prod(), Selection::default()))
        .unwrap();
    shop.create("first", None).unwrap();
    shop.create("second", None).unwrap();
    shop.run_workers();
    let all: Vec<_> = shop.state().transfers().map(|(work, ..)| work).collect();
    assert_eq!(all.len(), 4);
    for work in all {
        shop.step(work, TransferStep::Begin).unwrap();
    }

    shop.create("queued", Some(SourceKind::Resource)).unwrap();
    shop.jump_ahead(700);
    // The database process fails, so the wait for it begins now.
    shop.report(Phase::Failed);
    shop.fleet.plan();
    shop.jump_ahead(599);
    assert!(shop.snapshot("queued").is_in_progress());
    shop.jump_ahead(1);
    let failure = shop.snapshot("queued").failure().unwrap();
    assert!(failure.contains("waited 10 min"), "{failure}");
}

#[test]
fn a_clone_gets_no_initial_snapshot() {
    let mut shop = shop();
    shop.take_snapshot("seed", None);
    shop.fleet.checked.initial_snapshots = true;
    shop.clone_with(from_snapshot("seed"), None).unwrap();
    shop.run_all_transfers();
    assert_eq!(shop.state().snapshot_sources(&qa()).len(), 2);
    assert_eq!(shop.snapshot_names(), ["seed"]);
}

#[test]
fn a_clone_finds_its_data_by_a_former_name() {
    let mut shop = shop();
    shop.fleet.commit(Command::Rename(Rename {
        environment: prod(),
        from: SourceName::new(SourceKind::Resource, "main"),
        to: "db".into(),
        replace: false,
    }));
    shop.clone_with(from_prod(), None).unwrap();
    shop.run_all_transfers();
    shop.fleet.settle();
    shop.promote_qa().unwrap();
    let cloned = shop
        .state()
        .resources
        .keys()
        .filter(|it| it.environment == qa());
    assert_eq!(Vec::from_iter(cloned.map(|it| it.name.as_str())), ["db"]);
}

#[test]
fn data_is_not_renamed_while_a_clone_waits_for_its_snapshot() {
    let mut shop = shop();
    let rename = Command::Rename(Rename {
        environment: prod(),
        from: SourceName::new(SourceKind::Resource, "main"),
        to: "db".into(),
        replace: false,
    });
    shop.clone_with(from_prod(), None).unwrap();
    assert_eq!(shop.try_command(rename.clone()), Err(Code::InUse));
    shop.run_all_transfers();
    shop.fleet.settle();
    assert_eq!(shop.state().snapshot_sources(&qa()).len(), 2);
    shop.try_command(rename).unwrap();
}
