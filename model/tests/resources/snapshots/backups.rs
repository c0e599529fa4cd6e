//! What a backup lacks, and how a cluster that is restored from a bucket loads its data.

use std::collections::BTreeSet;

use fleet_model::{
    Command,
    command::{ClusterRestore, Code, Rename, SnapshotCommand},
    data::{
        pending::ATTEMPTS,
        snapshot::{SourceKind, SourceName},
    },
    ids::Digest,
    rules::{copies, coverage},
    status::ProblemKind,
    status::restored::{self, DataStatus},
    time::Millis,
};

use super::{DAY, Shop, failed, shop};
use crate::common::{prod, registration};

impl Shop {
    pub(super) fn blobs(&self) -> BTreeSet<Digest> {
        copies::referenced(self.state())
    }

    fn blobs_without(&self, snapshot: &str) -> BTreeSet<Digest> {
        let mut blobs = self.blobs();
        blobs.remove(&self.snapshot(snapshot).blobs().next().unwrap().digest);
        blobs
    }

    /// Replaces all nodes with one whose worker has not reported its capabilities.
    pub(super) fn restore_cluster(&mut self, artefacts: BTreeSet<Digest>, from_bucket: bool) {
        self.fleet.commit(Command::InitCluster {
            id: "c1".to_owned(),
            name: "demo".to_owned(),
            domain: "localhost".to_owned(),
        });
        let taken = self.fleet.now;
        self.fleet.now = taken.plus(Millis::seconds(1));
        self.fleet.commit(Command::RestoreCluster(ClusterRestore {
            id: "c2".to_owned(),
            log_epoch: 1,
            taken,
            first_node: registration(9, None),
            artefacts,
            from_bucket,
            with_archives: from_bucket,
        }));
        self.fleet.settle();
    }

    pub(super) fn connect_worker(&mut self) {
        self.set_capabilities(self.fleet.node(1), &[]);
        self.fleet.settle();
    }

    /// Returns the snapshot and the status of `main` and `uploads`.
    pub(super) fn restored_data(&self) -> Vec<(String, DataStatus)> {
        let all = restored::data(self.state(), self.fleet.now).into_iter();
        let name = |saved: coverage::Saved| saved.snapshot.to_string();
        all.map(|(data, status)| (data.saved.map(name).unwrap_or_default(), status))
            .collect()
    }

    pub(super) fn problem_of(&self, kind: ProblemKind) -> Option<String> {
        crate::common::problem_of(self.state(), &self.fleet.observations, kind)
    }
}

fn loaded(snapshot: &str) -> (String, DataStatus) {
    (snapshot.to_owned(), DataStatus::Loaded)
}

#[test]
fn coverage_names_what_a_backup_lacks_and_the_age_of_the_rest() {
    let mut shop = shop();
    let data = ["resource main of shop/prod", "volume uploads of shop/prod"];
    assert_eq!(coverage::of(shop.state(), |_| true).gaps(), data);

    shop.take_snapshot("old", None);
    let old = shop.snapshot("old").created;
    shop.jump_ahead(60);
    shop.take_snapshot("new", Some(SourceKind::Resource));
    let of = |blobs: BTreeSet<Digest>| coverage::of(shop.state(), |digest| blobs.contains(digest));
    let chosen = |coverage: coverage::Coverage| {
        let saved = coverage.data.into_iter().filter_map(|data| data.saved);
        Vec::from_iter(saved.map(|saved| saved.snapshot.to_string()))
    };
    assert!(of(shop.blobs()).is_complete());
    assert_eq!(of(shop.blobs()).oldest_data(), Some(old));
    assert_eq!(chosen(of(shop.blobs())), ["new", "old"]);
    assert_eq!(chosen(of(shop.blobs_without("new"))), ["old", "old"]);
    assert_eq!(of(shop.blobs_without("old")).gaps(), data[1..]);

    let only_state = of(BTreeSet::new());
    assert_eq!(only_state.gaps()[..2], data);
    assert!(only_state.gaps().contains(&"build shop/second".to_owned()));
}

#[test]
fn the_data_is_loaded_during_the_pause_and_the_apps_start_after_it() {
    let mut shop = shop();
    shop.take_snapshot("daily", None);
    shop.restore_cluster(shop.blobs(), true);
    assert!(shop.state().last_restore(&prod()).is_none());
    shop.connect_worker();
    shop.run_all_transfers();
    assert_eq!(shop.restored_data(), [loaded("daily"), loaded("daily")]);
    assert!(shop.state().cluster.pending_data.is_empty());

    shop.jump_ahead(2 * DAY);
    assert!(shop.state().frontends.is_empty());
    assert_eq!(shop.snapshot_names(), ["daily"]);
    let refused = shop.fleet.activate("first").unwrap_err();
    assert_eq!(refused.code, Code::NotReady);
    let problem = shop.problem_of(ProblemKind::ClusterPaused).unwrap();
    assert!(problem.ends_with("fleet cluster resume"));

    shop.fleet.commit(Command::ResumeCluster);
    shop.fleet.settle();
    assert_eq!(shop.fleet.healthy("web").len(), 1);
    assert_eq!(shop.problem_of(ProblemKind::ClusterPaused), None);
}

#[test]
fn a_resumed_app_waits_for_its_database() {
    let mut shop = Shop::with(3, crate::resources::postgres());
    shop.take_snapshot("daily", None);
    shop.restore_cluster(shop.blobs(), true);
    shop.fleet.commit(Command::ResumeCluster);
    shop.connect_worker();
    assert!(shop.state().frontends.is_empty());
    shop.run_all_transfers();
    shop.fleet.settle();
    assert_eq!(shop.fleet.healthy("web").len(), 2);
}

#[test]
fn a_restore_from_a_file_neither_pauses_nor_loads() {
    let mut shop = shop();
    shop.take_snapshot("daily", None);
    shop.restore_cluster(shop.blobs(), false);
    shop.connect_worker();
    assert!(!shop.state().is_paused() && shop.state().restores.is_empty());
}

#[test]
fn a_snapshot_that_was_being_verified_is_still_the_newest() {
    let mut shop = shop();
    shop.take_snapshot("old", None);
    shop.create("new", None).unwrap();
    shop.store_snapshots();
    shop.restore_cluster(shop.blobs(), true);
    assert!(shop.snapshot("new").failure().is_some());
    shop.connect_worker();
    shop.run_all_transfers();
    assert_eq!(shop.restored_data(), [loaded("new"), loaded("new")]);
}

#[test]
fn data_without_its_newest_blob_comes_from_an_older_snapshot_or_stays_lost() {
    let mut shop = shop();
    shop.take_snapshot("old", Some(SourceKind::Resource));
    shop.take_snapshot("new", None);
    shop.restore_cluster(shop.blobs_without("new"), true);
    shop.connect_worker();
    shop.run_all_transfers();
    let lost = (String::new(), DataStatus::Lost);
    assert_eq!(shop.restored_data(), [loaded("old"), lost]);
}

#[test]
fn a_load_that_keeps_failing_is_a_problem_and_holds_back_no_other() {
    let mut shop = shop();
    shop.take_snapshot("daily", None);
    shop.restore_cluster(shop.blobs(), true);
    shop.connect_worker();
    for _ in 0..ATTEMPTS {
        assert_eq!(shop.problem_of(ProblemKind::DataNotLoaded), None);
        shop.end_next_task(failed("syntax error"));
    }
    shop.run_all_transfers();
    let failure = (
        "daily".to_owned(),
        DataStatus::Failed("syntax error".into()),
    );
    assert_eq!(shop.restored_data(), [failure, loaded("daily")]);
    let problem = shop.problem_of(ProblemKind::DataNotLoaded).unwrap();
    assert!(problem.contains("snapshot restore --lost -e prod -a shop"));

    let selection = fleet_model::rules::restores::Selection {
        lost: true,
        ..Default::default()
    };
    shop.request(SnapshotCommand::Restore(prod(), selection))
        .unwrap();
    shop.run_all_transfers();
    assert_eq!(shop.problem_of(ProblemKind::DataNotLoaded), None);
}

#[test]
fn data_waits_for_a_worker_that_can_take_it() {
    let mut shop = shop();
    shop.take_snapshot("daily", None);
    shop.restore_cluster(shop.blobs(), true);
    let (node, facts) = (shop.fleet.node(1), Default::default());
    shop.fleet.commit(Command::RecordFacts { node, facts });
    shop.jump_ahead(DAY);
    let problem = shop.problem_of(ProblemKind::DataNotLoaded).unwrap();
    assert!(problem.contains("no worker can store volumes"), "{problem}");
    shop.fleet.commit(Command::Rename(Rename {
        environment: prod(),
        from: SourceName::new(SourceKind::Resource, "main"),
        to: "db".into(),
        replace: false,
    }));
    shop.connect_worker();
    shop.run_all_transfers();
    assert_eq!(shop.restored_data(), [loaded("daily"), loaded("daily")]);
}

#[test]
fn a_cancelled_load_is_not_repeated() {
    let mut shop = shop();
    shop.take_snapshot("daily", None);
    shop.restore_cluster(shop.blobs(), true);
    shop.connect_worker();
    shop.request(SnapshotCommand::CancelRestore(prod()))
        .unwrap();
    shop.fleet.advance(5);
    assert!(!shop.state().last_restore(&prod()).unwrap().is_running());
}
