//! Exports and imports. One cluster does both, so the blobs of an export are known to it.

use fleet_model::{
    Command,
    command::{AccessChange, Code, Import, Setting, TransferStep, VariableChange},
    ids::{AppName, EnvironmentKey},
    status::export::{self, Data, Export},
};
use fleet_wire::Wire as _;

use super::{Shop, failed, shop};
use crate::common::{app, environment, prod};

fn copy() -> EnvironmentKey {
    environment("copy/prod")
}

/// It has the snapshot `saved`.
fn saved_shop() -> Shop {
    let mut shop = shop();
    shop.take_snapshot("saved", None);
    shop
}

impl Shop {
    fn export(&self, with_write_only: bool) -> Export {
        let data = Data::Snapshot("saved");
        export::of_environment(self.state(), &prod(), data, with_write_only).unwrap()
    }

    fn import(&mut self, mut import: Import, app: AppName) -> Result<(), Code> {
        (import.build.app, import.build.stored_on) = (app, self.fleet.node(1));
        let command = Command::Import(Box::new(import));
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        self.commit(command).map_err(|it| it.code)?;
        self.replicate();
        Ok(())
    }

    fn data_of(&self, key: &EnvironmentKey) -> Vec<String> {
        let sources = self.state().snapshot_sources(key);
        sources.into_iter().map(|source| source.name.name).collect()
    }
}

#[test]
fn an_imported_app_has_its_data_and_protection_but_does_not_run() {
    let mut shop = saved_shop();
    shop.fleet
        .commit(Command::Set(Setting::Protected(prod(), true)));
    shop.import(shop.export(true).import, app("copy")).unwrap();
    assert!(shop.state().environments[&copy()].cloning.is_some());
    shop.run_all_transfers();

    let state = shop.state();
    let imported = &state.environments[&copy()];
    assert_eq!((&imported.cloning, &imported.active), (&None, &None));
    assert_eq!(imported.settings, state.environments[&prod()].settings);
    assert_eq!(shop.data_of(&copy()), ["main", "uploads"]);
    assert_eq!(shop.snapshot_names(), ["saved"]);
    let main = state.resources_of(&copy()).next().unwrap().clone();
    assert_eq!(state.builds[&main.definition.build].app, app("copy"));
    assert_ne!(main.password, shop.main().password);
}

#[test]
fn an_import_replaces_only_a_failed_one() {
    let mut shop = saved_shop();
    let import = shop.export(true).import;
    let taken = Err(Code::AlreadyExists);
    assert_eq!(shop.import(import.clone(), app("shop")), taken);
    shop.import(import.clone(), app("copy")).unwrap();
    assert_eq!(shop.import(import.clone(), app("copy")), taken);

    shop.end_next_task(TransferStep::Loaded);
    shop.end_next_task(failed("the disk is full"));
    assert!(shop.state().environments[&copy()].clone_failure().is_some());
    assert!(shop.data_of(&copy()).is_empty());
    shop.import(import, app("copy")).unwrap();
    shop.run_all_transfers();
    assert_eq!(shop.data_of(&copy()), ["main", "uploads"]);
}

#[test]
fn an_app_is_not_created_without_its_whitelist() {
    let mut shop = saved_shop();
    let mut import = shop.export(true).import;
    import.environment.as_mut().unwrap().settings.whitelist = "office".to_owned();
    let refused = shop.import(import.clone(), app("copy"));
    assert_eq!(refused, Err(Code::UnknownWhitelist));
    assert!(!shop.state().apps.contains_key(&app("copy")));
    let name = "office".into();
    let create = AccessChange::Create { name };
    shop.fleet.commit(Command::Access(Box::new(create)));
    shop.import(import, app("copy")).unwrap();
}

#[test]
fn an_export_needs_all_data() {
    let mut shop = saved_shop();
    shop.take_snapshot("part", Some(super::SourceKind::Volume));
    let code = |data| export::of_environment(shop.state(), &prod(), data, true).err();
    let codes = [Data::Planned, Data::None, Data::Snapshot("part")].map(|it| Some(code(it)?.code));
    assert_eq!(codes, [None, Some(Code::NoData), Some(Code::NoData)]);
}

#[test]
fn write_only_variables_are_withheld_and_then_prevent_the_start() {
    let mut shop = saved_shop();
    let change = VariableChange {
        set: [("KEY".into(), "hunter2".into())].into(),
        write_only: true,
        ..VariableChange::default()
    };
    shop.fleet.commit(Command::SetVariables {
        environment: prod(),
        change,
    });
    let warnings = shop.export(true).warnings.join("\n");
    assert!(warnings.contains("not promoted: KEY"), "{warnings}");
    shop.fleet.commit(Command::Promote {
        environment: prod(),
        reference: None,
        force: false,
    });
    shop.finish();
    for with_write_only in [true, false] {
        let export = shop.export(with_write_only);
        let text = String::from_utf8_lossy(&export.import.encode()).into_owned();
        assert_eq!(text.contains("hunter2"), with_write_only);
        let is_held = export.hold.is_some_and(|it| it.contains("KEY"));
        assert_eq!(is_held, !with_write_only);
    }
}
