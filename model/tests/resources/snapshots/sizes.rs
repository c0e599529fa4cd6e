//! The sizes of volumes: a limit counts only when the worker has reported it, and never shrinks.

use fleet_model::{
    Command,
    command::{Code, ResourceCommand, SnapshotCommand, VolumeCommand},
    data::volume::{
        Kind, Volume,
        size::{Growth, Obstacle, Report, SIZES_CAPABILITY, Usage},
    },
    manifest::{ResourceSpec, ServiceMount, Storage},
    process::frontend::{Desired, Phase},
    rules::{mounts, restores::Selection},
    status::{Disk, sizes},
};

use super::Shop;
use crate::{
    common::{count, prod, service},
    resources::{main_key, postgres},
};

const GIB: u64 = 1 << 30;

fn storage(gib: u64) -> Option<ResourceSpec> {
    let storage = gib.to_string();
    Some(ResourceSpec {
        storage,
        ..postgres()
    })
}

fn capable(nodes: u64) -> Shop {
    let mut shop = Shop::new(nodes);
    for node in shop.fleet.nodes() {
        shop.set_capabilities(node, &[(SIZES_CAPABILITY, "")]);
    }
    shop
}

/// The resource `main` on a volume of 2 GiB.
fn sized() -> Shop {
    let mut shop = capable(1);
    shop.deploy("first", storage(2));
    shop.observe("main", Some(2), None, 0);
    shop
}

fn no_space() -> Option<Obstacle> {
    let why = "no space".to_owned();
    Some(Obstacle::Failed { why })
}

impl Shop {
    fn volume(&self, name: &str) -> &Volume {
        let mut all = self.state().volumes.values();
        all.find(|it| it.name == name && it.kind != Kind::Temporary)
            .unwrap()
    }

    /// Reports a volume as its worker does. Sizes are in GiB; the node's disk has 1,000.
    fn observe(&mut self, name: &str, limit: Option<u64>, obstacle: Option<Obstacle>, used: u64) {
        let (volume, total) = (self.volume(name), limit.unwrap_or(1000));
        let request = volume.size.as_ref().map_or(0, |size| size.request);
        let report = Report {
            volume: volume.id,
            limit_bytes: limit.map(|gib| gib * GIB),
            why_no_limit: String::new(),
            obstacle: obstacle.map(|obstacle| (request, obstacle)),
            usage: Some(Usage {
                used_bytes: used * GIB,
                free_bytes: (total - used) * GIB,
                percent: used * 100 / total,
            }),
        };
        let node = volume.node.unwrap();
        let reports = &mut self.fleet.observations.volume_sizes;
        reports.insert(node, [report].into());
        self.fleet.plan();
    }

    fn resize(&mut self, name: &str, gib: u64) -> Result<(), Code> {
        let result = self.commit(Command::Volume(VolumeCommand::Resize {
            environment: prod(),
            name: name.to_owned(),
            bytes: gib * GIB,
        }));
        self.fleet.plan();
        result.map(drop).map_err(|rejection| rejection.code)
    }

    fn size_warnings(&self) -> String {
        let mut loaded = self.state().loaded.values();
        let active = loaded.find(|it| it.name == self.fleet.active()).unwrap();
        sizes::warnings(self.state(), &prod(), active).concat()
    }

    fn size_problems(&self) -> String {
        self.problem_of(fleet_model::status::ProblemKind::VolumeFull)
            .unwrap_or_default()
            .replace("shop/prod: ", "")
    }

    fn is_stopping(&self) -> bool {
        self.main()
            .primary
            .process
            .as_ref()
            .unwrap()
            .stop_reason
            .is_some()
    }

    fn restore_everything(&mut self) {
        self.take_snapshot("daily", None);
        let restore = SnapshotCommand::Restore(prod(), Selection::default());
        self.request(restore).unwrap();
        self.run_all_transfers();
    }
}

#[test]
fn the_default_of_storage_is_no_limit() {
    let mut shop = capable(1);
    shop.deploy("first", Some(postgres()));
    shop.observe("main", None, None, 50);
    assert_eq!(shop.volume("main").size, None);
    assert_eq!(shop.size_warnings() + &shop.size_problems(), "");
    shop.observe("main", None, None, 850);
    let expected = "uses 850Gi without a limit, and the disk of node n1 is 85 % full";
    assert!(shop.size_problems().ends_with(expected));
}

#[test]
fn a_node_that_cannot_enforce_a_size_runs_the_resource_with_a_warning() {
    let mut shop = Shop::new(1);
    shop.deploy("first", storage(100));
    assert_eq!(shop.volume("main").size_to_enforce(), None);
    let expected = "resource main is not limited to 100Gi: node n1 has not reported that it can";
    assert!(shop.size_warnings().contains(expected));
}

#[test]
fn a_new_volume_prefers_a_node_that_can_reserve_its_size() {
    let mut shop = capable(3);
    let nodes = shop.fleet.nodes();
    shop.set_capabilities(nodes[0], &[]);
    for (node, free) in [(nodes[0], 900), (nodes[1], 110), (nodes[2], 130)] {
        let disk = Disk {
            free_bytes: free * GIB,
            total_bytes: 1000 * GIB,
        };
        shop.fleet.observations.disks.insert(node, disk);
    }
    // Without the size, the node with a frontend would be the last choice.
    shop.fleet.commit(crate::common::drain(nodes[0], true));
    shop.fleet.settle();
    shop.fleet.commit(crate::common::drain(nodes[0], false));
    shop.deploy("first", storage(100));
    assert_eq!(shop.process().1, nodes[2]);
}

#[test]
fn a_volume_grows_online_without_a_restart_and_never_shrinks() {
    let mut shop = sized();
    let process = shop.process();
    shop.promote("second", storage(4)).unwrap();
    shop.fleet.settle();
    assert_eq!(shop.fleet.active(), "first", "the release must wait");
    shop.observe("main", Some(4), None, 0);
    shop.finish();
    assert_eq!((shop.fleet.active(), shop.process()), ("second", process));

    assert_eq!(shop.resize("main", 3), Err(Code::InvalidValue));
    shop.deploy("third", storage(1));
    let expected = "keeps 4Gi, not 1Gi, because volumes never shrink";
    assert!(shop.size_warnings().ends_with(expected));
    shop.deploy("fourth", Some(postgres()));
    assert_eq!(shop.volume("main").size_to_enforce(), Some(4 * GIB));
    let destroy = ResourceCommand::Destroy { force: true };
    shop.commit(Command::Resource(main_key(), destroy)).unwrap();
    assert_eq!(shop.volume("main").size_to_enforce(), Some(4 * GIB));
}

#[test]
fn a_resource_stays_stopped_until_its_volume_has_grown_or_that_has_failed() {
    for (limit, obstacle) in [(4, None), (2, no_space())] {
        let mut shop = sized();
        shop.resize("main", 4).unwrap();
        assert!(!shop.is_stopping());
        shop.observe("main", Some(2), Some(Obstacle::Mounted), 0);
        assert!(shop.is_stopping());
        shop.report(Phase::Stopped);
        shop.fleet.advance(120);
        assert_eq!(shop.main().primary.process, None);
        shop.observe("main", Some(limit), obstacle, 0);
        assert!(!shop.is_stopping());
    }
}

#[test]
fn a_full_volume_is_a_problem_and_its_resource_starts_when_it_has_grown() {
    let mut shop = sized();
    shop.resize("main", 10).unwrap();
    let hint = "(10Gi); grow it: fleet volumes resize main 20Gi -a shop -e prod";
    for (used, level) in [(7, None), (8, Some("80 % full")), (10, Some("full"))] {
        shop.observe("main", Some(10), None, used);
        let expected = level.map(|it| format!("the volume of resource main is {it} {hint}"));
        assert_eq!(shop.size_problems(), expected.unwrap_or_default());
    }
    shop.report(Phase::Failed);
    shop.resize("main", 20).unwrap();
    assert_eq!(shop.main().primary.process, None);
    shop.observe("main", Some(20), None, 10);
    assert!(shop.main().primary.process.is_some());
}

#[test]
fn a_failed_growth_stops_nothing_and_can_be_taken_back() {
    let mut shop = sized();
    shop.resize("main", 9000).unwrap();
    shop.observe("main", Some(2), no_space(), 0);
    assert!(!shop.is_stopping());
    let problem = shop.size_problems();
    assert!(problem.ends_with("could not grow to 9000Gi: no space"));
    // The report is about the earlier request.
    shop.resize("main", 3).unwrap();
    assert_eq!(shop.volume("main").growth(), Some(&Growth::Online));
}

#[test]
fn all_frontends_of_a_volume_stop_for_its_growth_but_only_after_its_jobs() {
    let mut shop = capable(1);
    let web = count(2, |web| {
        web.runtime.volume_sizes.insert("uploads".into(), GIB);
        web.runtime.mounts = vec![ServiceMount {
            storage: Storage::Volume("uploads".into()),
            path: "/uploads".to_owned(),
            read_only: false,
        }];
    });
    shop.fleet.promote("first", &[("web", web)]);
    shop.finish();
    let frontends = shop.fleet.healthy("web");
    let manifest = &shop.state().loaded[&frontends[0].loaded].manifest;
    let (web, node) = (service("web"), frontends[0].node);
    let mounts = mounts::resolve(shop.state(), &frontends[0].loaded, manifest, &web, node);
    assert_eq!(mounts[0].size_bytes, Some(GIB));
    shop.observe("uploads", Some(1), None, 0);

    let job = shop.run_job("shop/prod");
    shop.resize("uploads", 2).unwrap();
    shop.observe("uploads", Some(1), Some(Obstacle::Mounted), 0);
    assert_eq!(shop.fleet.healthy("web"), frontends);
    assert!(shop.size_problems().contains("when the jobs"));
    let mut end = crate::common::report(&frontends[0], Phase::Stopped);
    if let Command::Observe { reports, .. } = &mut end {
        reports[0].frontend = job;
    }
    shop.fleet.commit(end);
    shop.fleet.settle();
    let mut all = shop.state().frontends.values();
    assert!(all.all(|frontend| frontend.desired >= Desired::Stop));
    shop.observe("uploads", Some(2), None, 0);
    shop.fleet.settle();
    assert_eq!(shop.fleet.healthy("web").len(), 2);
}

#[test]
fn a_verification_reserves_nothing_and_a_restore_keeps_the_size() {
    let mut shop = sized();
    shop.create("checked", None).unwrap();
    shop.copy_part();
    shop.replicate();
    shop.begin_next_task().unwrap();
    let all = shop.state().volumes.values();
    let sizes: Vec<_> = all.map(Volume::size_to_enforce).collect();
    assert_eq!(sizes, [Some(2 * GIB), None]);

    let mut shop = sized();
    let before = shop.volume("main").id;
    shop.restore_everything();
    let after = shop.volume("main");
    assert_ne!(after.id, before);
    assert_eq!(after.size_to_enforce(), Some(2 * GIB));
}

#[test]
fn a_restore_gives_a_directory_a_size_that_its_data_fits_in() {
    let mut shop = capable(1);
    shop.deploy("first", Some(postgres()));
    shop.observe("main", None, None, 5);
    shop.deploy("second", storage(2));
    assert!(shop.size_warnings().contains("is not limited to 2Gi"));
    assert!(shop.size_problems().contains("uses 5Gi of 2Gi"));
    shop.restore_everything();
    assert_eq!(shop.volume("main").size_to_enforce(), Some(16 * GIB));
}
