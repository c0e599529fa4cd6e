//! Lost data comes back from its newest source.

use fleet_model::{
    Time,
    command::{ArchiveStep, SnapshotCommand, TransferStep},
    data::snapshot::{SourceKind, SourceName},
    plan::transfers::Direction,
    rules::{
        offsite,
        restores::{self, Selection},
    },
    status::{
        goal::{Goal, Progress},
        restored::DataStatus,
    },
    time::Millis,
};

use super::{Shop, archives::NEXT, failed, name};
use crate::common::prod;

fn lost() -> Selection {
    Selection {
        lost: true,
        ..Selection::default()
    }
}

impl Shop {
    /// The state records an archive that ends before the snapshot `daily`. Returns the time of that.
    fn with_snapshot_after_archive() -> (Self, Time) {
        let mut shop = Self::archived();
        shop.archive_day(1);
        shop.run_all_transfers();
        shop.fleet.advance(10);
        shop.take_snapshot("daily", None);
        let taken = shop.snapshot("daily").created;
        (shop, taken)
    }

    fn lose_main(&mut self) {
        self.lose_node_by_id(self.process().1);
    }

    /// Returns the snapshot and the time of the last restore of `main`.
    fn restored_to(&self) -> (Option<String>, Time) {
        let record = &self.state().snapshot_histories[&prod()].restored
            [&SourceName::new(SourceKind::Resource, "main")];
        (
            record.snapshot.as_ref().map(ToString::to_string),
            record.taken,
        )
    }
}

#[test]
fn the_replay_decides_between_an_open_archive_and_a_later_snapshot() {
    for has_later_commits in [true, false] {
        let (mut shop, taken) = Shop::with_snapshot_after_archive();
        shop.lose_main();
        shop.request(SnapshotCommand::Restore(prod(), lost()))
            .unwrap();
        let reached = if has_later_commits {
            taken.plus(Millis(5))
        } else {
            taken.minus(Millis(5))
        };
        shop.end_next_task(TransferStep::Replayed(reached));
        shop.run_all_transfers();
        let expected = if has_later_commits {
            (None, reached)
        } else {
            (Some("daily".to_owned()), taken)
        };
        assert_eq!(shop.restored_to(), expected);
    }
}

#[test]
fn an_archive_that_was_failing_before_the_snapshot_is_not_replayed() {
    let (mut shop, _) = Shop::with_snapshot_after_archive();
    shop.archive(ArchiveStep::WalFailed("no bucket".to_owned()));
    shop.lose_main();
    shop.request(SnapshotCommand::Restore(prod(), lost()))
        .unwrap();
    let (_, task) = shop.begin_next_task().unwrap();
    assert!(matches!(task.direction, Direction::Load { .. }));
}

#[test]
fn older_data_needs_the_word_of_the_user() {
    let (mut shop, _) = Shop::with_snapshot_after_archive();
    shop.lose_main();
    shop.request(SnapshotCommand::Restore(prod(), lost()))
        .unwrap();
    shop.end_next_task(failed("the object is damaged"));
    let goal = Goal::Restored(prod(), shop.state().last_restore(&prod()).unwrap().id);
    let progress = goal.progress(shop.state(), &[]);
    assert!(
        matches!(&progress, Progress::Failed(it) if it.contains("restore daily --lost --only main")),
        "{progress:?}"
    );

    let named = Selection {
        snapshot: Some(name("daily")),
        ..lost()
    };
    let warnings = restores::lost_node_warnings(shop.state(), &prod(), &named, shop.fleet.now);
    assert!(
        warnings.iter().any(|it| it.contains("use its archive")),
        "{warnings:?}"
    );
    shop.request(SnapshotCommand::Restore(prod(), named))
        .unwrap();
    shop.run_all_transfers();
    assert_eq!(shop.restored_to().0.as_deref(), Some("daily"));
}

#[test]
fn a_restored_cluster_replays_the_archive_or_reports_why_it_could_not() {
    for works in [true, false] {
        let (mut shop, taken) = Shop::with_snapshot_after_archive();
        shop.restore_cluster(shop.blobs(), true);
        shop.connect_worker();
        let reached = taken.plus(Millis::seconds(1));
        shop.end_next_task(if works {
            TransferStep::Replayed(reached)
        } else {
            failed("damaged")
        });
        shop.run_all_transfers();
        match (works, &shop.restored_data()[..]) {
            (true, [(_, DataStatus::Loaded)]) => assert_eq!(shop.restored_to(), (None, reached)),
            (false, [(snapshot, DataStatus::Older(why))]) => {
                assert!(snapshot == "daily" && why.contains("damaged"))
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_new_archive_is_in_a_backup_at_once_and_its_progress_causes_none() {
    let mut shop = Shop::archived();
    shop.run_all_transfers();
    shop.upload(shop.attempt()).unwrap();
    shop.archive_day(1);
    assert_eq!(offsite::next_backup_at(shop.state()), Some(Time::default()));
    shop.upload(shop.attempt()).unwrap();
    shop.archive(ArchiveStep::Advance {
        next: NEXT,
        until: shop.fleet.now,
    });
    assert!(offsite::next_backup_at(shop.state()) > Some(shop.fleet.now));
}
