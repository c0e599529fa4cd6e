//! When off-site backups are due, and what `status` reports about them.

use std::sync::Arc;

use fleet_model::{
    Command, Time,
    cluster::offsite::{Attempt, Bucket, Location, Offsite, Upload},
    command::{ClusterRestore, Code, OffsiteCommand, ScheduleChange},
    rules::{coverage, offsite},
    status::{self, ProblemKind},
};

use super::{DAY, HOUR, Shop, shop};
use crate::common::registration;

fn key(byte: u8) -> Arc<[u8]> {
    [byte].into()
}

impl Shop {
    pub(super) fn offsite_command(&mut self, command: OffsiteCommand) -> Result<(), Code> {
        let result = self.commit(command.into());
        self.fleet.plan();
        result.map(drop).map_err(|rejection| rejection.code)
    }

    pub(super) fn set_bucket(
        &mut self,
        url: &str,
        recovery_key: u8,
        previous: Option<u8>,
    ) -> Result<(), Code> {
        let url = url.to_owned();
        self.offsite_command(OffsiteCommand::SetBucket {
            bucket: Bucket {
                location: Location {
                    url,
                    ..Location::default()
                },
                access_key_id: "id".to_owned(),
                sealed_secret_key: key(0),
                keep_days: 7,
            },
            recovery_key: key(recovery_key),
            previous_recovery_key: previous.map(key),
            with_snapshots: false,
        })
    }

    fn request_backup(&mut self) -> Result<(), Code> {
        self.offsite_command(OffsiteCommand::Request {
            with_snapshots: true,
        })
    }

    pub(super) fn offsite(&self) -> &Offsite {
        self.state().backups.offsite.as_ref().unwrap()
    }

    pub(super) fn attempt(&self) -> Attempt {
        offsite::attempt(self.state(), self.fleet.now)
    }

    pub(super) fn upload(&mut self, attempt: Attempt) -> Result<(), Code> {
        self.offsite_command(OffsiteCommand::Uploaded(Upload {
            attempt,
            ..Upload::default()
        }))
    }

    fn fail_upload(&mut self) {
        let (attempt, reason, hint) = (self.attempt(), "refused".to_owned(), String::new());
        self.offsite_command(OffsiteCommand::Failed {
            attempt,
            reason,
            hint,
        })
        .unwrap();
    }

    fn seconds_until_backup(&self) -> u64 {
        let next = offsite::next_backup_at(self.state()).unwrap();
        next.since(self.fleet.now).0.div_ceil(1_000)
    }

    fn backup_problem(&self) -> Option<ProblemKind> {
        status::offsite::problem(self.state(), self.fleet.now).map(|problem| problem.kind)
    }
}

fn backed_up_shop() -> Shop {
    let mut shop = shop();
    shop.run_all_transfers();
    shop.set_bucket("s3://a", 1, None).unwrap();
    assert_eq!(shop.seconds_until_backup(), 0);
    shop.upload(shop.attempt()).unwrap();
    shop
}

#[test]
fn data_without_a_bucket_is_a_note_and_no_problem() {
    let mut shop = shop();
    assert_eq!(shop.request_backup(), Err(Code::NoData));
    assert_eq!(status::offsite::advice(shop.state()).len(), 1);
    assert_eq!(shop.backup_problem(), None);
    assert!(status::offsite::advice(backed_up_shop().state()).is_empty());
}

#[test]
fn backups_are_hourly_and_follow_a_snapshot_that_ended_during_the_last() {
    let mut shop = backed_up_shop();
    assert_eq!(shop.seconds_until_backup(), HOUR);
    shop.create("new", None).unwrap();
    assert_eq!(shop.seconds_until_backup(), HOUR);
    let attempt = shop.attempt();
    shop.run_all_transfers();
    shop.upload(attempt).unwrap();
    assert!(shop.seconds_until_backup() <= 60);
    shop.upload(shop.attempt()).unwrap();
    assert_eq!(shop.seconds_until_backup(), HOUR);
    let blobs = offsite::blobs(shop.state());
    assert!(coverage::of(shop.state(), |digest| blobs.contains_key(digest)).is_complete());
}

#[test]
fn a_request_is_answered_only_by_a_backup_with_its_snapshots() {
    let mut shop = backed_up_shop();
    shop.create("earlier", None).unwrap();
    shop.jump_ahead(1);
    shop.request_backup().unwrap();
    let (request, requested) = (shop.offsite().request, shop.fleet.now);
    assert!(shop.seconds_until_backup() > 60);
    shop.upload(shop.attempt()).unwrap();
    assert!(shop.offsite().answered() < request);
    shop.run_all_transfers();
    assert!(
        shop.seconds_until_backup() > 0,
        "only the earlier one has ended"
    );
    shop.run_all_transfers();
    assert_eq!(shop.seconds_until_backup(), 0);
    shop.upload(shop.attempt()).unwrap();
    assert_eq!(shop.offsite().answered(), request);
    let newest = shop.state().snapshots.values().next_back().unwrap();
    assert!(newest.name.as_str() != "earlier" && newest.created >= requested);
}

#[test]
fn a_lost_node_does_not_block_a_request() {
    let mut shop = backed_up_shop();
    shop.lose_node_by_id(shop.process().1);
    shop.request_backup().unwrap();
    shop.run_all_transfers();
    assert_eq!(shop.seconds_until_backup(), 0);
}

#[test]
fn requested_snapshots_do_not_displace_the_daily_ones() {
    let mut shop = backed_up_shop();
    let keep = Some(2);
    shop.schedule(ScheduleChange {
        keep,
        ..ScheduleChange::default()
    })
    .unwrap();
    for _ in 0..2 {
        shop.jump_ahead(DAY);
        shop.run_all_transfers();
    }
    let daily: Vec<_> = shop.state().snapshots.keys().copied().collect();
    for _ in 0..4 {
        shop.request_backup().unwrap();
        shop.run_all_transfers();
    }
    let all: Vec<_> = shop.state().snapshots.keys().copied().collect();
    assert_eq!((daily.len(), all.len()), (2, 3));
    assert_eq!(all[..2], daily);
}

#[test]
fn failing_and_old_backups_are_problems_and_are_retried() {
    let mut shop = backed_up_shop();
    for expected in [10, 20, 40, 80, 160, 320, 600, 600] {
        shop.fail_upload();
        assert_eq!(shop.seconds_until_backup(), expected);
    }
    assert_eq!(shop.backup_problem(), Some(ProblemKind::BackupFailed));
    assert_eq!(shop.fleet.events_with("failed: refused"), 1);
    shop.upload(shop.attempt()).unwrap();
    assert_eq!(shop.backup_problem(), None);
    shop.jump_ahead(4 * HOUR);
    assert_eq!(shop.backup_problem(), Some(ProblemKind::BackupOld));
    shop.offsite_command(OffsiteCommand::Uploaded(Upload {
        attempt: shop.attempt(),
        missing_blobs: 1,
        gaps: Some("build shop/a".to_owned()),
        oldest_data: Some(Time::default()),
        ..Upload::default()
    }))
    .unwrap();
    assert_eq!(shop.backup_problem(), Some(ProblemKind::BackupFailed));
    assert!(shop.seconds_until_backup() <= 600);
    assert!(
        status::offsite::advice(shop.state())[0]
            .detail
            .ends_with("lacks build shop/a")
    );
}

#[test]
fn a_result_counts_only_for_its_bucket_and_recovery_key() {
    let mut shop = backed_up_shop();
    assert_eq!(shop.set_bucket("s3://a", 2, None), Err(Code::Stale));
    let (old, before) = (shop.attempt(), shop.offsite().last.clone());
    shop.set_bucket("s3://a", 1, Some(1)).unwrap();
    assert_eq!(
        shop.offsite().last,
        before,
        "new access keys keep the history"
    );
    for (url, recovery_key) in [("s3://b", 1), ("s3://b", 2)] {
        shop.set_bucket(url, recovery_key, Some(1)).unwrap();
        assert_eq!(shop.upload(old.clone()), Err(Code::Stale));
        assert_eq!(shop.offsite().last, None);
        shop.upload(shop.attempt()).unwrap();
    }
    shop.offsite_command(OffsiteCommand::TurnOff).unwrap();
    assert_eq!(offsite::next_backup_at(shop.state()), None);
    assert_eq!(shop.state().backups.sealed_recovery_key, Some(key(2)));
}

#[test]
fn a_restored_cluster_uploads_nothing_unasked() {
    for from_bucket in [false, true] {
        let mut shop = backed_up_shop();
        shop.fleet.commit(Command::InitCluster {
            id: "c1".to_owned(),
            name: "test".to_owned(),
            domain: "localhost".to_owned(),
        });
        shop.fleet.commit(Command::RestoreCluster(ClusterRestore {
            id: "c2".to_owned(),
            log_epoch: 1,
            taken: shop.fleet.now,
            first_node: registration(9, None),
            artefacts: [].into(),
            from_bucket,
            with_archives: false,
        }));
        assert_eq!(offsite::next_backup_at(shop.state()), None);
        assert!(shop.request_backup().is_err());
        let settings = shop.state().backups.offsite.as_ref();
        assert_eq!(
            settings.map(|it| it.last.is_none()),
            from_bucket.then_some(true)
        );
    }
}
