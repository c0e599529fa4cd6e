//! The initial snapshot of a new database or volume.

use fleet_model::{
    Command,
    command::{ScheduleChange, SnapshotCommand},
    data::snapshot::{INITIAL_RETRY_AFTER, Snapshot, SourceKind, Status, Trigger, Verification},
    plan::plan,
    rules::restores::{self, Selection},
};

use super::{DAY, Shop, failed, shop};
use crate::{
    common::{app, prod},
    resources::postgres,
};

fn new_shop() -> Shop {
    let mut shop = shop();
    shop.fleet.checked.initial_snapshots = true;
    shop.fleet.plan();
    shop
}

impl Shop {
    fn initial(&self) -> Vec<&Snapshot> {
        let all = self.state().snapshots.values();
        all.filter(|s| s.trigger == Trigger::Initial).collect()
    }

    fn restore_warning(&self) -> Option<String> {
        let (selection, now) = (Selection::default(), self.fleet.now);
        restores::initial_snapshot_warning(self.state(), &prod(), &selection, now)
    }
}

#[test]
fn it_follows_the_deploy_and_starts_no_second_server() {
    let mut shop = Shop::new(3);
    shop.fleet.checked.initial_snapshots = true;
    shop.promote("first", Some(postgres())).unwrap();
    shop.run_workers();
    assert!(shop.main().has_served && shop.initial().is_empty());
    shop.finish();
    assert_eq!(shop.initial().len(), 1);
    let planned = plan(shop.state(), &shop.fleet.observations, shop.fleet.now);
    assert_eq!(planned.waiting, []);

    shop.store_snapshots();
    let skipped = Status::Available(Verification::Skipped);
    assert_eq!(shop.initial()[0].status, skipped);
    assert!(shop.state().restores.is_empty());

    // It is not taken again after the user has destroyed it.
    let name = shop.initial()[0].name.to_string();
    shop.destroy_snapshot(&name, None).unwrap();
    shop.fleet.advance(5);
    assert_eq!(shop.state().snapshots_of(&prod()).count(), 0);
}

#[test]
fn it_stays_until_all_its_data_has_a_verified_snapshot() {
    let mut shop = new_shop();
    shop.run_all_transfers();
    assert_eq!(shop.initial()[0].parts.len(), 2);
    shop.take_snapshot("database", Some(SourceKind::Resource));
    assert_eq!(shop.initial().len(), 1);
    shop.take_snapshot("files", Some(SourceKind::Volume));
    assert_eq!(shop.snapshot_names(), ["database", "files"]);
}

#[test]
fn a_restore_uses_it_last_and_warns_with_its_age() {
    let mut shop = new_shop();
    shop.run_all_transfers();
    shop.jump_ahead(DAY / 8);
    let warning = shop.restore_warning().unwrap();
    let names = "resource main (3 h ago), volume uploads (3 h ago)";
    assert!(
        warning.contains("EMPTY") && warning.ends_with(names),
        "{warning}"
    );

    shop.create("doubtful", None).unwrap();
    shop.store_snapshots();
    shop.end_next_task(failed("no space left"));
    assert_eq!(shop.initial().len(), 1);
    assert_eq!(shop.restore_warning(), None);
}

#[test]
fn it_does_not_delay_manual_snapshots() {
    let mut shop = new_shop();
    for name in ["a", "b", "c"] {
        shop.create(name, None).unwrap();
    }
    shop.run_all_transfers();
    assert_eq!(shop.snapshot_names(), ["a", "b", "c"]);
}

#[test]
fn a_failed_one_is_repeated_and_is_no_problem() {
    let mut shop = new_shop();
    shop.end_next_task(failed("the server was restarted"));
    assert!(shop.snapshot_names().is_empty());
    assert_eq!(shop.problem(), None);
    shop.jump_ahead(INITIAL_RETRY_AFTER.0 / 1_000 - 1);
    assert!(shop.initial().is_empty());
    shop.jump_ahead(1);
    assert_eq!(shop.initial().len(), 1);
}

#[test]
fn an_app_that_is_deleted_at_once_leaves_none() {
    let mut shop = new_shop();
    shop.request(SnapshotCommand::DeleteApp(app("shop")))
        .unwrap();
    shop.fleet.settle();
    assert!(shop.state().apps.is_empty() && shop.snapshot_names().is_empty());

    let mut shop = new_shop();
    shop.fleet.commit(Command::DeleteApp { app: app("shop") });
    shop.fleet.settle();
    shop.run_all_transfers();
    assert!(shop.state().apps.is_empty() && shop.initial().is_empty());
}

#[test]
fn there_is_none_without_daily_snapshots() {
    let mut off = shop();
    let change = ScheduleChange {
        enabled: Some(false),
        ..ScheduleChange::default()
    };
    off.schedule(change).unwrap();
    off.fleet.checked.initial_snapshots = true;
    off.fleet.plan();
    assert!(off.initial().is_empty());
}
