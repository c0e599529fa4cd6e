//! What the archive of a database keeps, and what a restore to a time reads.

use fleet_model::{
    Command, Time,
    build::BuildStatus,
    command::{ArchiveStep, Code, KeptCommand, ResourceCommand, SnapshotCommand},
    data::{
        resource::archive::{Base, Moment, Position},
        restore::Input,
        snapshot::Filter,
    },
    manifest::ResourceSpec,
    rules::major_upgrade,
    rules::{archives, restores::Selection},
    time::Millis,
};

use crate::{
    common::prod,
    resources::{Shop, main_key, postgres, spec},
};

pub(super) const NEXT: Position = Position {
    timeline: 1,
    offset: 0,
};

impl Shop {
    pub(super) fn archived() -> Self {
        let mut shop = Self::with(3, postgres());
        shop.set_bucket("s3://a", 1, None).unwrap();
        shop.archive(ArchiveStep::Begin(NEXT));
        shop
    }

    pub(super) fn archive(&mut self, step: ArchiveStep) {
        let (process, directory) = (
            self.process().0,
            self.main().archives.open().map(|it| it.directory.clone()),
        );
        self.fleet.commit(Command::Resource(
            main_key(),
            ResourceCommand::Archive {
                process,
                directory,
                step,
            },
        ));
    }

    /// Takes a base backup at `segment`, and archives one day. Returns the time of the backup.
    pub(super) fn archive_day(&mut self, segment: u64) -> Time {
        let ended = self.fleet.now;
        self.archive(ArchiveStep::AddBase(Base {
            name: format!("{segment:016X}-1"),
            ended,
        }));
        self.fleet.now = ended.plus(Millis::seconds(24 * 3_600));
        self.archive(ArchiveStep::Advance {
            next: NEXT,
            until: self.fleet.now,
        });
        ended
    }

    fn base_for(&self, time: Time) -> Result<String, Code> {
        let items = archives::items(self.state(), &prod(), &Filter::default(), Moment::At(time));
        match items.map_err(|it| it.code)?.remove(0).input {
            Input::Archive(replay) => Ok(replay.base.trim_start_matches('0').to_owned()),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn only_what_the_last_week_needs_stays_in_the_bucket() {
    let mut shop = Shop::archived();
    let days = Vec::from_iter((1..=10).map(|day| shop.archive_day(day * 16)));
    assert_eq!(shop.base_for(days[2].minus(Millis(1))), Err(Code::NoData));
    assert_eq!(shop.base_for(days[3].minus(Millis(1))).unwrap(), "30-1");
    assert_eq!(shop.base_for(days[3]).unwrap(), "40-1");
    let directory = &shop.main().archives.all[0].directory;
    for (name, is_needed) in [
        ("base/0000000000000020-1", false),
        ("base/0000000000000030-1", true),
        ("00000002000000000000002F", false),
        ("000000010000000000000030", true),
        ("00000002.history", true),
    ] {
        assert_eq!(
            archives::is_needed(shop.state(), directory, name, days[0]),
            is_needed,
            "{name}"
        );
    }
    let is_unknown_kept = |written| archives::is_needed(shop.state(), "c/wal/0", "x", written);
    assert!(!is_unknown_kept(days[0]) && is_unknown_kept(days[9]));
}

#[test]
fn a_restore_waits_for_the_newest_commits_and_ends_the_archive() {
    let mut shop = Shop::archived();
    shop.archive_day(1);
    shop.run_all_transfers();
    shop.fleet.advance(5);
    let (time, old) = (shop.fleet.now, shop.main().primary.volume.unwrap());
    let selection = Selection {
        at: Some(Moment::At(time)),
        ..Selection::default()
    };
    shop.request(SnapshotCommand::Restore(prod(), selection))
        .unwrap();
    shop.run_all_transfers();
    assert_eq!(shop.main().primary.volume, Some(old));
    shop.archive(ArchiveStep::Advance {
        next: NEXT,
        until: time,
    });
    shop.run_all_transfers();
    assert!(shop.state().kept_volumes.contains_key(&old) && shop.main().archives.open().is_none());
    assert!(shop.base_for(time).is_ok() && shop.base_for(time.plus(Millis(1))).is_err());
}

#[test]
fn an_archive_is_replayed_only_on_the_architecture_that_wrote_it() {
    for matching in 0..=3 {
        let mut shop = Shop::archived();
        shop.archive_day(1);
        shop.run_all_transfers();
        let mut others = shop.fleet.nodes();
        let expected = (matching < 3).then(|| others.remove(matching));
        for id in others {
            // The image runs on a node with this value, so only the archive rules it out.
            let node = shop.fleet.checked.state.nodes.get_mut(&id).unwrap();
            node.architecture = "amd64".to_owned();
        }
        let selection = Selection {
            at: Some(Moment::Latest),
            ..Selection::default()
        };
        let result = shop.request(SnapshotCommand::Restore(prod(), selection));
        shop.run_all_transfers();
        let node = result.map(|_| shop.process().1);
        assert_eq!(node, expected.ok_or(Code::NoData));
    }
}

#[test]
fn a_cancelled_upgrade_admits_clients_again() {
    let mut shop = Shop::with(1, postgres());
    shop.build("second", Some(spec("postgres", "17")));
    shop.request(SnapshotCommand::Upgrade(main_key())).unwrap();
    assert!(
        shop.main().is_ready(shop.state()),
        "it serves until the new version runs"
    );
    shop.run_workers();
    assert!(shop.main().is_sealed);
    shop.request(SnapshotCommand::CancelRestore(prod()))
        .unwrap();
    shop.run_workers();
    assert!(shop.main().is_ready(shop.state()));
    assert_eq!(shop.main().definition.version.as_deref(), Some("14.2"));
}

#[test]
fn data_never_becomes_a_cache_and_a_custom_valkey_stays_custom() {
    let mut shop = Shop::with(1, spec("valkey", "8"));
    assert!(shop.main().definition.engine().is_some());
    let cache = ResourceSpec {
        cache: true,
        ..spec("valkey", "8")
    };
    assert!(
        shop.promote("second", Some(cache.clone()))
            .unwrap_err()
            .message
            .contains("has data")
    );
    assert_eq!(Shop::with(1, cache).main().primary.volume, None);
    let custom = ResourceSpec {
        image: Some("valkey/valkey:8".to_owned()),
        port: Some(6379),
        ..spec("valkey", "8")
    };
    assert_eq!(Shop::with(1, custom).main().definition.engine(), None);
}

#[test]
fn an_upgrade_needs_a_build_that_has_pulled_its_image() {
    let reason = "no such image".to_owned();
    for status in [
        BuildStatus::Running,
        BuildStatus::Failed {
            reason: reason.into(),
        },
    ] {
        let mut shop = Shop::with(1, postgres());
        shop.build("second", Some(spec("postgres", "17")));
        let mut state = shop.state().clone();
        let newest = state
            .builds
            .keys()
            .max_by_key(|id| id.index())
            .unwrap()
            .clone();
        state.builds.get_mut(&newest).unwrap().status = status;
        let refusal = major_upgrade::item(&state, &main_key()).unwrap_err();
        assert!(refusal.message.contains("is not complete"), "{refusal:?}");
    }
}

#[test]
fn kept_data_does_not_bring_a_replaced_password_back() {
    let mut shop = Shop::with(1, postgres());
    let (leaked, old) = (
        shop.main().password.clone(),
        shop.main().primary.volume.unwrap(),
    );
    shop.take_snapshot("daily", None);
    shop.request(SnapshotCommand::Restore(prod(), Selection::default()))
        .unwrap();
    shop.run_all_transfers();
    shop.fleet
        .commit(Command::Resource(main_key(), ResourceCommand::Rotate));
    for command in fleet_model::plan::resources::passwords(shop.state(), || [9; 16]) {
        shop.fleet.commit(command);
    }
    let (new, rotation) = (shop.main().password.clone(), shop.main().rotation);
    assert!(new != leaked && !shop.main().is_ready(shop.state()));
    shop.run_workers();
    shop.fleet.commit(Command::Kept(KeptCommand::Restore {
        ids: [old.0].into(),
        to: None,
    }));
    assert!(shop.main().password == new && shop.main().rotation > rotation);
}
