//! Destroyed and replaced data is kept for 7 days, and can be brought back.
//!
//! `shop()` has the resource `main`, and the volume `uploads` on another node.

use fleet_model::{
    Command, Rejection,
    command::{
        Code, KeptCommand, NodeChange, ScheduleChange, Setting, SnapshotCommand, VolumeCommand,
    },
    data::kept::{KEPT_FOR, KeptVolume, Reason, Released},
    data::snapshot::Trigger,
    ids::{EnvironmentName, NodeId, VolumeId},
    manifest::{ServiceMount, Storage},
    rules::restores::{self, Selection},
    status::Disk,
    time::Millis,
};

use super::{DAY, Shop, shop};
use crate::{
    common::{app, change, count, environment, prod},
    resources::{postgres, spec},
};

impl Shop {
    fn volume_ids(&self) -> Vec<VolumeId> {
        let sources = self.state().snapshot_sources(&prod());
        sources.iter().map(|source| source.volume).collect()
    }

    fn kept(&self, id: VolumeId) -> &KeptVolume {
        &self.state().kept_volumes[&id]
    }

    fn kept_ids(&self) -> Vec<u64> {
        self.state().kept().map(|kept| kept.id()).collect()
    }

    fn bring_back(&mut self, ids: &[u64], to: Option<&str>) -> Result<(), Rejection> {
        let ids = ids.iter().copied().collect();
        let to = to.map(|name| EnvironmentName::parse(name).unwrap());
        self.commit(Command::Kept(KeptCommand::Restore { ids, to }))?;
        self.run_workers();
        self.fleet.settle();
        Ok(())
    }

    fn purge(&mut self, id: u64) -> Result<(), Code> {
        let result = self.commit(Command::Kept(KeptCommand::Purge { ids: [id].into() }));
        result.map(drop).map_err(|rejection| rejection.code)
    }

    /// Reports that the last user of a kept volume has stopped now.
    fn release(&mut self, volume: VolumeId, used_bytes: u64) {
        self.fleet.commit(Command::Kept(KeptCommand::Release {
            volume,
            expected_revision: self.kept(volume).revision,
            released: Released {
                last_write: self.fleet.now,
                used_bytes,
            },
        }));
    }

    fn restore_snapshots(&mut self, lost: bool) {
        let selection = Selection {
            lost,
            ..Selection::default()
        };
        self.request(SnapshotCommand::Restore(prod(), selection))
            .unwrap();
        self.run_all_transfers();
        self.fleet.settle();
    }

    /// Replaces `main` with an empty instance, and returns its old volume.
    fn empty_main(&mut self) -> VolumeId {
        let old = self.main().primary.volume.unwrap();
        self.destroy(true).unwrap();
        self.run_workers();
        old
    }

    fn stop_daily_snapshots(&mut self) {
        let off = ScheduleChange {
            enabled: Some(false),
            ..ScheduleChange::default()
        };
        self.schedule(off).unwrap();
    }

    fn environment_problems(&self) -> String {
        crate::common::problems_of_prod(self.state(), &[]).concat()
    }

    fn set_shortage(&mut self, node: NodeId, for_volumes: u64, for_snapshots: u64) {
        let disk = Disk {
            total_bytes: 10_000,
            free_bytes: 1_000 - for_snapshots,
        };
        let observations = &mut self.fleet.observations;
        observations.disks.insert(node, disk);
        observations.volume_shortages.insert(node, for_volumes);
        self.fleet.plan();
    }

    fn confirm_deletions(&mut self) {
        for (id, node) in self.state().discarded_volumes.clone() {
            let volumes = vec![id];
            let deleted = VolumeCommand::Deleted { node, volumes };
            self.fleet.commit(Command::Volume(deleted));
        }
    }
}

#[test]
fn a_restore_is_undone_and_redone_without_losing_either_side() {
    let mut shop = shop();
    shop.take_snapshot("first", None);
    let old = shop.volume_ids();
    shop.restore_snapshots(false);
    let (new, web) = (shop.volume_ids(), shop.fleet.healthy("web")[0].id);
    assert_eq!(
        shop.kept_ids(),
        [old[0].0, old[1].0],
        "no temporary volume is kept"
    );

    shop.bring_back(&shop.kept_ids(), None).unwrap();
    assert_eq!(
        (shop.volume_ids(), shop.kept_ids()),
        (old, vec![new[0].0, new[1].0])
    );
    assert!(shop.main().healthy_process().is_some());
    assert_ne!(shop.fleet.healthy("web")[0].id, web);
    shop.bring_back(&shop.kept_ids(), None).unwrap();
    assert_eq!(shop.volume_ids(), new);
}

#[test]
fn a_kept_volume_is_deleted_after_seven_days_on_which_its_node_was_there() {
    let mut shop = Shop::with(3, postgres());
    shop.stop_daily_snapshots();
    let (node, old) = (shop.process().1, shop.empty_main());
    shop.jump_ahead(2 * DAY);
    let number = shop.lose_node_by_id(node);
    shop.jump_ahead(30 * DAY);
    assert_eq!(shop.kept(old).expires(shop.state()), None);
    shop.fleet.reconnect(number);
    shop.fleet.advance(1);

    // A clock that is set forward does not shorten the period either.
    let to = shop.fleet.now.plus(Millis::seconds(100 * DAY));
    shop.fleet.commit(Command::SetClock { to });
    shop.fleet.now = to;
    shop.jump_ahead(5 * DAY - 60);
    assert_eq!(shop.kept_ids(), [old.0]);
    shop.jump_ahead(60);
    assert!(shop.kept_ids().is_empty() && shop.state().volumes_to_delete(node).eq([old]));
}

#[test]
fn the_data_of_a_deleted_app_returns_with_its_image_and_password() {
    let mut shop = Shop::with(3, postgres());
    let old = shop.main().clone();
    shop.request(SnapshotCommand::DeleteApp(app("shop")))
        .unwrap();
    shop.fleet.settle();
    shop.fleet.advance(60);
    let id = old.primary.volume.unwrap();
    assert!(shop.state().apps.is_empty());
    assert_eq!(shop.kept(id).reason, Reason::EnvironmentDestroyed);

    shop.bring_back(&[id.0], None).unwrap();
    let main = shop.main();
    assert_eq!(
        (main.primary.volume, &main.password),
        (old.primary.volume, &old.password)
    );
    assert!(main.healthy_process().is_some() && main.definition.image(shop.state()).is_some());

    shop.request(SnapshotCommand::DeleteApp(app("shop")))
        .unwrap();
    shop.purge(id.0).unwrap();
    assert!(shop.state().builds.is_empty() && shop.state().discarded_volumes.contains_key(&id));
    assert_eq!(shop.purge(id.0), Err(Code::UnknownVolume));
}

#[test]
fn frontends_get_the_password_of_the_data_that_is_brought_back() {
    let mut shop = Shop::with(3, postgres());
    let (old, variables) = (shop.main().clone(), shop.variables(true));
    shop.deploy("without", None);
    shop.destroy(false).unwrap();
    shop.deploy("again", Some(postgres()));
    let (new, web) = (shop.main().clone(), shop.fleet.healthy("web"));
    assert_ne!(shop.variables(true), variables);

    shop.bring_back(&[old.primary.volume.unwrap().0], None)
        .unwrap();
    shop.fleet.advance(60);
    assert_eq!(shop.variables(true), variables);
    let replaced = shop.fleet.healthy("web");
    assert!(replaced.len() == 2 && replaced.iter().all(|it| it.id > web[1].id));
    let (_, password) = shop
        .kept(new.primary.volume.unwrap())
        .resource
        .clone()
        .unwrap();
    assert_eq!(password, new.password);
}

#[test]
fn data_that_the_current_version_cannot_open_goes_to_another_environment() {
    let mut shop = Shop::with(3, postgres());
    let old = shop.main().clone();
    shop.deploy("without", None);
    shop.destroy(false).unwrap();
    shop.deploy("newer", Some(spec("postgres", "17")));
    let (id, current) = (old.primary.volume.unwrap().0, shop.main().clone());
    let (app, reference) = (prod().app, old.definition.build.to_string());
    let refused = shop.commit(Command::DestroyBuild { app, reference });
    assert!(
        refused
            .unwrap_err()
            .message
            .starts_with("kept resource main")
    );
    let refused = shop.bring_back(&[id], None).unwrap_err();
    assert!(refused.hint.unwrap().ends_with("--to rescue"));

    shop.bring_back(&[id], Some("rescue")).unwrap();
    let key = environment("shop/rescue");
    let rescued = shop.state().resources_of(&key).next().unwrap();
    assert_eq!(
        (rescued.primary.volume, &rescued.definition),
        (old.primary.volume, &old.definition)
    );
    assert!(rescued.healthy_process().is_some());
    assert_eq!(shop.main(), &current);
}

#[test]
fn a_returning_node_keeps_its_writes_and_the_environment_reports_their_period() {
    let mut shop = shop();
    shop.stop_daily_snapshots();
    shop.fleet
        .commit(Command::Set(Setting::Protected(prod(), true)));
    shop.take_snapshot("first", None);
    let (old, node) = (shop.volume_ids()[0], shop.process().1);
    let number = shop.lose_node_by_id(node);
    let lost = Selection {
        lost: true,
        ..Selection::default()
    };
    let warnings = restores::lost_node_warnings(shop.state(), &prod(), &lost, shop.fleet.now);
    assert!(warnings[0].contains("off first") && warnings[0].contains("may be rebooting"));
    shop.restore_snapshots(true);
    assert_eq!(
        shop.bring_back(&[old.0], None).unwrap_err().code,
        Code::NoData
    );
    shop.jump_ahead(20 * DAY);
    assert_eq!(shop.environment_problems(), "");

    shop.fleet.reconnect(number);
    shop.fleet.advance(1);
    let expires = shop.kept(old).expires(shop.state());
    assert_eq!(expires, Some(shop.fleet.now.plus(KEPT_FOR)));
    shop.fleet.advance(3);
    shop.release(old, 1);
    let restored = shop.state().snapshot_histories[&prod()].restored.get_min();
    assert_eq!(restored.unwrap().1.at, shop.fleet.now);
    let problem = shop.environment_problems();
    assert!(problem.contains("until 1970-01-21T"), "{problem}");
    assert!(problem.ends_with(&format!("fleet kept restore {old} --to rescue")));

    assert_eq!(
        shop.bring_back(&[old.0], None).unwrap_err().code,
        Code::Protected
    );
    shop.bring_back(&[old.0], Some("rescue")).unwrap();
    assert_eq!(shop.environment_problems(), "");
}

#[test]
fn the_volumes_of_one_service_come_back_together_or_not_at_all() {
    let mut shop = Shop::new(3);
    let mount = |name: &str| ServiceMount {
        storage: Storage::Volume(name.into()),
        path: format!("/{name}"),
        read_only: false,
    };
    let web = count(1, |web| web.runtime.mounts = vec![mount("a"), mount("b")]);
    shop.fleet.promote("second", &[("web", web)]);
    shop.finish();
    shop.take_snapshot("first", None);
    let (old, node) = (shop.volume_ids(), shop.fleet.healthy("web")[0].node);
    let number = shop.lose_node_by_id(node);
    shop.restore_snapshots(true);
    shop.fleet.reconnect(number);
    shop.fleet.advance(5);

    let refused = shop.bring_back(&[old[0].0], None).unwrap_err();
    assert!(refused.message.contains("cannot use both"), "{refused:?}");
    shop.bring_back(&[old[0].0, old[1].0], None).unwrap();
    assert_eq!(shop.fleet.healthy("web")[0].node, node);
}

#[test]
fn a_full_disk_loses_only_as_much_as_it_must_and_the_writes_of_a_lost_node_last() {
    let mut shop = Shop::with(1, postgres());
    let node = shop.process().1;
    let number = shop.lose_node_by_id(node);
    let unseen = shop.empty_main();
    shop.fleet.reconnect(number);
    shop.fleet.advance(1);
    shop.run_workers();
    let [older, newer] = [(); 2].map(|()| {
        shop.fleet.advance(1);
        shop.empty_main()
    });
    shop.set_shortage(node, 100, 0);
    assert_eq!(shop.kept_ids().len(), 3, "their sizes are not known yet");

    for id in [unseen, older, newer] {
        shop.release(id, 100);
    }
    shop.fleet.advance(60);
    assert_eq!(
        shop.kept_ids(),
        [unseen.0, newer.0],
        "the deletion is pending"
    );
    assert_eq!(
        shop.fleet
            .events_with("because the disk of node n1 is full"),
        1
    );
    shop.confirm_deletions();
    shop.fleet.plan();
    assert_eq!(shop.kept_ids(), [unseen.0]);
    shop.confirm_deletions();
    shop.fleet.advance(5);
    assert_eq!(shop.kept_ids(), [unseen.0], "the node needs time to report");
}

#[test]
fn a_destroyed_snapshot_frees_its_name_and_is_not_restored_until_it_is_brought_back() {
    let mut shop = shop();
    shop.stop_daily_snapshots();
    shop.create("first", None).unwrap();
    shop.store_snapshots();
    let id = shop.snapshot("first").id.0;
    shop.destroy_snapshot("first", None).unwrap();
    let restore = SnapshotCommand::Restore(prod(), Selection::default());
    assert_eq!(shop.request(restore), Err(Code::NoData));
    shop.take_snapshot("first", None);

    assert!(shop.bring_back(&[id], Some("rescue")).is_err());
    shop.bring_back(&[id], None).unwrap();
    let renamed = format!("first-{id}");
    assert!(shop.snapshot(&renamed).is_usable());
    shop.destroy_snapshot(&renamed, None).unwrap();
    shop.jump_ahead(DAY);
    shop.destroy_snapshot("first", None).unwrap();
    shop.jump_ahead(6 * DAY);
    assert_eq!(shop.snapshot_names(), ["first"]);

    let node = shop.fleet.node(1);
    shop.confirm_deletions();
    shop.set_shortage(node, 1, 0);
    assert_eq!(shop.snapshot_names(), ["first"], "it is not on that disk");
    shop.set_shortage(node, 0, 1);
    assert!(shop.snapshot_names().is_empty());
}

#[test]
fn snapshots_beyond_a_lowered_limit_are_kept() {
    let mut shop = shop();
    for _ in 0..3 {
        shop.jump_ahead(DAY);
        shop.run_all_transfers();
    }
    let before = shop.snapshot_names().len();
    let keep = ScheduleChange {
        keep: Some(1),
        ..ScheduleChange::default()
    };
    shop.schedule(keep).unwrap();
    let ids = shop.kept_ids();
    assert!(ids.len() >= 2 && shop.snapshot_names().len() == before);
    shop.bring_back(&ids[..1], None).unwrap();
    let oldest = shop.state().snapshots.values().next().unwrap();
    assert_eq!(oldest.trigger, Trigger::Manual);
}

#[test]
fn the_removal_of_a_node_warns_of_its_kept_data() {
    let mut shop = Shop::with(3, postgres());
    shop.stop_daily_snapshots();
    let node = shop.process().1;
    shop.lose_node_by_id(node);
    let old = shop.empty_main();
    shop.fleet
        .commit(change(node, NodeChange::Remove { force: false }));
    let warnings: String = shop.state().kept_data_warnings(node).collect();
    assert!(warnings.contains("the only copy of kept resource main"));
    assert_eq!(
        shop.bring_back(&[old.0], None).unwrap_err().code,
        Code::NoData
    );
    shop.jump_ahead(7 * DAY);
    assert!(shop.kept_ids().is_empty() && shop.state().discarded_volumes.is_empty());
}
