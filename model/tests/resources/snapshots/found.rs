//! Volumes that are found on a node after a restore, a recovery or a new join.
//!
//! The model is deterministic, so a second `cluster()` is the backup of a first one, which can then
//! go on without it. A disk is the list of directories that a worker would report.

mod histories;

use fleet_model::{
    Command,
    command::{
        ClusterRecovery, ClusterRestore, KeptCommand, NodeChange, ResourceCommand, SnapshotCommand,
    },
    data::found::Finding,
    data::kept::{Doubt, KeptVolume, Reason},
    data::volume::{Directory, Kind},
    ids::{NodeId, VolumeId},
    manifest::{ServiceMount, Storage},
    rules::{found, restores::Selection},
    state::resource_status::Status,
};
use fleet_wire::Wire as _;

use super::{DAY, Shop, shop};
use crate::{
    common::{agent, change, prod, registration},
    resources::{main_key, spec},
};

type Disk = Vec<Finding>;

fn init(mut shop: Shop) -> Shop {
    shop.fleet.commit(Command::InitCluster {
        id: "a".to_owned(),
        name: "demo".to_owned(),
        domain: "localhost".to_owned(),
    });
    shop
}

/// The cluster `a` with the resource `main`, the volume `uploads` and a snapshot of both.
fn cluster() -> Shop {
    let mut shop = init(shop());
    shop.take_snapshot("daily", None);
    shop
}

/// Returns the disk as fleet 0.2.0 would have left it.
fn unlabelled(mut disk: Disk) -> Disk {
    disk.iter_mut().for_each(|finding| finding.label = None);
    disk
}

impl Shop {
    fn disk(&self, node: NodeId) -> Disk {
        let labels = found::labels(self.state(), node);
        let findings = labels.map(|label| Finding {
            directory: Directory {
                cluster: self.state().cluster.id.clone(),
                id: label.volume.id,
            },
            label: Some(label),
            is_label_damaged: false,
        });
        findings.collect()
    }

    /// Returns the directory that has the data of `main` now.
    fn database(&self) -> Disk {
        let volume = self.main().data(self.state()).unwrap();
        let mut disk = self.disk(volume.node.unwrap());
        disk.retain(|finding| finding.directory.id == volume.id);
        disk
    }

    fn all_disks(&self) -> Disk {
        let nodes = self.fleet.nodes().into_iter();
        nodes.flat_map(|node| self.disk(node)).collect()
    }

    /// Becomes the cluster `id`, with one node that has not reported its disk yet.
    fn restored_as(mut self, id: &str) -> Self {
        let state = self.state();
        let snapshots = state.snapshots.values().flat_map(|it| it.blobs());
        let snapshots = snapshots.map(|blob| blob.digest.clone());
        let builds = state.builds.values().map(|build| build.digest.clone());
        let restore = ClusterRestore {
            id: id.to_owned(),
            log_epoch: state.cluster.log_epoch + 1,
            taken: state.now,
            first_node: registration(9, None),
            artefacts: builds.chain(snapshots).collect(),
            from_bucket: false,
            with_archives: false,
        };
        self.fleet.commit(Command::RestoreCluster(restore));
        self.fleet.advance(5);
        self
    }

    /// Connects the worker of a node, as the leader does.
    fn connect(&mut self, node: NodeId, disk: &Disk) {
        let findings = disk.clone();
        let command = Command::Found { node, findings };
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        self.fleet.commit(command);
        self.set_capabilities(node, &[]);
        self.run_workers();
        self.fleet.settle();
    }

    fn connect_first(&mut self, disk: &Disk) {
        self.connect(self.fleet.node(1), disk);
    }

    fn join_with(&mut self, disk: &Disk) -> NodeId {
        let number = 10 + self.state().index % 200;
        let registration = registration(number, None);
        self.fleet.commit(Command::RegisterNode(registration));
        let node = *self.fleet.nodes().last().unwrap();
        self.connect(node, disk);
        node
    }

    fn remove_by_force(&mut self, node: NodeId) {
        self.lose_node_by_id(node);
        let remove = NodeChange::Remove { force: true };
        self.fleet.commit(change(node, remove));
    }

    fn load_snapshot(&mut self, lost: bool) {
        self.begin_to_load(lost);
        self.run_all_transfers();
        self.run_workers();
    }

    fn begin_to_load(&mut self, lost: bool) {
        let selection = Selection {
            lost,
            ..Selection::default()
        };
        self.request(SnapshotCommand::Restore(prod(), selection))
            .unwrap();
    }

    fn found_volumes(&self) -> Vec<&KeptVolume> {
        let all = self.state().kept_volumes.values();
        all.filter(|kept| kept.reason == Reason::Found).collect()
    }

    fn doubts(&self) -> Vec<Doubt> {
        let found = self.found_volumes().into_iter();
        found.map(|kept| kept.doubt.unwrap()).collect()
    }

    fn use_found(&mut self, id: VolumeId) {
        let (ids, to) = ([id.0].into(), None);
        self.fleet
            .commit(Command::Kept(KeptCommand::Restore { ids, to }));
        self.run_workers();
    }

    /// Returns the directory from which `main` has its data.
    fn source_of_main(&self) -> Option<&Directory> {
        let attachment = self.main().data(self.state())?.attachment.as_ref();
        Some(&attachment?.from)
    }
}

#[test]
fn intact_volumes_are_used_again_after_a_restore_with_or_without_labels() {
    let old = cluster();
    for disk in [old.all_disks(), unlabelled(old.all_disks())] {
        let mut new = cluster().restored_as("b");
        assert_eq!(new.status(), Status::Lost);
        new.connect_first(&disk);
        assert_eq!(new.status(), Status::Running);
        assert_eq!(new.source_of_main(), Some(&old.database()[0].directory));
        assert_eq!(new.main().password, old.main().password);
        assert_eq!(new.fleet.healthy("web").len(), 1);
        assert!(new.state().kept_volumes.is_empty());

        // The worker reports again before, and after, it has renamed the directories.
        let node = new.fleet.node(1);
        for disk in [disk, new.disk(node)] {
            assert_eq!(found::undecided(new.state(), node, disk), []);
        }
    }
}

#[test]
fn a_removed_node_brings_its_data_back_when_it_joins_again() {
    for recover in [false, true] {
        let mut shop = cluster();
        let (node, disk) = (shop.process().1, shop.database());
        if recover {
            let survivor = shop.fleet.nodes().into_iter().find(|it| *it != node);
            let (log_epoch, survivor) = (1, survivor.unwrap());
            let recovery = ClusterRecovery {
                log_epoch,
                survivor,
            };
            shop.fleet.commit(Command::RecoverCluster(recovery));
        } else {
            shop.remove_by_force(node);
        }
        assert_eq!(shop.status(), Status::Lost);
        let joined = shop.join_with(&disk);
        assert_eq!((shop.status(), shop.process().1), (Status::Running, joined));
        assert_eq!(shop.main().primary.volume, Some(disk[0].directory.id));
    }
}

#[test]
fn data_that_was_replaced_after_the_backup_is_not_used_and_the_newest_can_be_brought_back() {
    let destroy = |old: &mut Shop| {
        let destroy = ResourceCommand::Destroy { force: true };
        old.fleet.commit(Command::Resource(main_key(), destroy));
        old.deploy("again", Some(spec("postgres", "14.2")));
    };
    let replacements: [fn(&mut Shop); 2] = [destroy, |old| old.load_snapshot(false)];
    for replace in replacements {
        let mut old = cluster();
        let outdated = old.main().primary.volume.unwrap();
        replace(&mut old);
        let newest = old.database();
        let mut kept = old.all_disks();
        kept.retain(|finding| finding.directory.id == outdated);

        let mut new = cluster().restored_as("b");
        new.connect_first(&kept);
        assert_eq!(
            (new.status(), new.doubts()),
            (Status::Lost, vec![Doubt::Superseded])
        );
        new.join_with(&newest);
        assert_eq!(new.doubts(), [Doubt::Superseded, Doubt::Unlisted]);

        // They do not expire, and `status` has the command.
        new.jump_ahead(30 * DAY);
        let id = new.found_volumes()[1].volume.id;
        let problems = crate::common::problems_of_prod(new.state(), &[]).join("\n");
        assert!(
            problems.contains(&format!("fleet kept restore {id}")),
            "{problems}"
        );
        new.use_found(id);
        assert_eq!(new.status(), Status::Running);
        assert_eq!(new.source_of_main(), Some(&newest[0].directory));
    }
}

#[test]
fn a_copy_whose_node_never_learned_of_its_replacement_yields_to_newer_data() {
    let mut old = cluster();
    let stale = old.database();
    old.lose_node_by_id(old.process().1);
    old.load_snapshot(true);
    let newest = old.database();

    let mut together = cluster().restored_as("b");
    together.connect_first(&[stale.clone(), newest.clone()].concat());
    assert_eq!(together.status(), Status::Lost);
    assert_eq!(together.doubts(), [Doubt::Unlisted, Doubt::Outdated]);

    // Nothing speaks against the older copy until the newer appears, which is then reported.
    let mut apart = cluster().restored_as("b");
    apart.connect_first(&stale);
    apart.join_with(&newest);
    assert_eq!(
        (apart.status(), apart.doubts()),
        (Status::Running, vec![Doubt::Unlisted])
    );
}

#[test]
fn an_id_that_the_restored_cluster_has_reused_is_not_taken_for_its_volume() {
    let mut new = cluster().restored_as("b");
    new.connect_first(&Disk::new());
    new.join_with(&Disk::new());
    new.load_snapshot(true);
    let own = new.database();
    new.remove_by_force(new.process().1);

    let mut foreign = cluster().database();
    foreign[0].directory.id = own[0].directory.id;
    foreign[0].label.as_mut().unwrap().volume.id = own[0].directory.id;
    new.join_with(&foreign);
    new.join_with(&unlabelled(foreign));
    assert_eq!(new.status(), Status::Lost);
    assert_eq!(new.doubts(), [Doubt::Unlisted, Doubt::Unlabelled]);
    new.join_with(&own);
    assert_eq!(new.status(), Status::Running);
    assert_eq!(new.source_of_main(), Some(&own[0].directory));
}

#[test]
fn of_two_copies_of_a_disk_only_the_first_is_used_also_after_its_node_is_gone() {
    let disk = cluster().database();
    let mut new = cluster().restored_as("b");
    new.connect_first(&Disk::new());
    let first = new.join_with(&disk);
    new.join_with(&disk);
    assert_eq!(
        (new.process().1, new.doubts()),
        (first, vec![Doubt::Duplicate])
    );

    let continued = new.database();
    new.remove_by_force(first);
    new.join_with(&disk);
    assert_eq!(
        (new.status(), new.doubts()[1]),
        (Status::Lost, Doubt::Outdated)
    );
    new.join_with(&continued);
    assert_eq!(new.status(), Status::Running);
}

#[test]
fn an_intact_volume_wins_against_a_snapshot_that_is_still_loading_and_is_kept_afterwards() {
    let disk = cluster().database();
    let mut early = cluster().restored_as("b");
    early.connect_first(&Disk::new());
    early.begin_to_load(true);
    early.join_with(&disk);
    early.run_all_transfers();
    assert_eq!(early.source_of_main(), Some(&disk[0].directory));

    let mut late = cluster().restored_as("b");
    late.connect_first(&Disk::new());
    late.load_snapshot(true);
    late.join_with(&disk);
    assert_eq!(
        (late.source_of_main(), late.doubts()),
        (None, vec![Doubt::Unlisted])
    );
    late.use_found(disk[0].directory.id);
    assert_eq!(late.status(), Status::Running);
    assert_eq!(late.source_of_main(), Some(&disk[0].directory));
}

#[test]
fn the_volumes_of_an_unrelated_cluster_are_left_alone() {
    let mut disk = cluster().database();
    disk[0].directory.cluster = "other".to_owned();
    disk[0].label.as_mut().unwrap().cluster_created.0 += 1;
    let mut new = cluster().restored_as("b");
    new.connect_first(&disk);
    new.connect_first(&unlabelled(disk));
    assert_eq!(new.status(), Status::Lost);
    assert!(new.state().kept_volumes.is_empty() && new.state().discarded_volumes.is_empty());
}

#[test]
fn a_second_restore_finds_the_data_of_the_first_cluster_and_of_the_first_restore() {
    let original = cluster().database();
    let mut twice = cluster().restored_as("b").restored_as("c");
    twice.connect_first(&unlabelled(original.clone()));
    assert_eq!(twice.source_of_main(), Some(&original[0].directory));

    // The same backup is restored again, after the first attempt has used the data.
    let mut first = cluster().restored_as("b");
    first.connect_first(&original);
    let mut second = cluster().restored_as("c");
    second.connect_first(&[original, first.database()].concat());
    assert_eq!(
        second.source_of_main(),
        Some(&first.database()[0].directory)
    );

    // A cluster that has gone on does not take what a rehearsal has made of its data.
    let mut running = cluster();
    running.remove_by_force(running.process().1);
    running.join_with(&first.database());
    assert_eq!(
        (running.status(), running.doubts()),
        (Status::Lost, vec![Doubt::Outdated])
    );
}

#[test]
fn data_with_a_damaged_label_or_of_a_newer_server_is_only_kept() {
    let mut damaged = unlabelled(cluster().database());
    damaged[0].is_label_damaged = true;
    let mut new = cluster().restored_as("b");
    new.connect_first(&damaged);
    assert_eq!(
        (new.status(), new.doubts()),
        (Status::Lost, vec![Doubt::Unlabelled])
    );
    new.use_found(new.found_volumes()[0].volume.id);
    assert_eq!(new.status(), Status::Running);

    let redis = || init(Shop::with(1, spec("redis", "7.2")));
    let mut old = redis();
    old.deploy("upgrade", Some(spec("redis", "8.0")));
    let mut new = redis().restored_as("b");
    new.connect_first(&old.database());
    assert_eq!(
        (new.status(), new.doubts()),
        (Status::Lost, vec![Doubt::Incompatible])
    );
}

#[test]
fn a_database_that_is_newer_than_the_backup_can_be_brought_back_after_a_deploy() {
    let mut old = init(Shop::new(1));
    old.deploy("first", Some(spec("postgres", "14.2")));
    let mut new = init(Shop::new(1)).restored_as("b");
    new.connect_first(&old.database());
    let id = new.found_volumes()[0].volume.id;
    let (ids, to) = ([id.0].into(), None);
    let refused = new.commit(Command::Kept(KeptCommand::Restore { ids, to }));
    assert!(refused.unwrap_err().hint.unwrap().contains("deploy"));

    new.deploy("first", Some(spec("postgres", "14.2")));
    new.use_found(id);
    assert_eq!(new.status(), Status::Running);
    assert_eq!(new.main().password, old.main().password);
}

#[test]
fn data_that_was_given_up_before_the_backup_expires_as_usual() {
    let history = || {
        let mut shop = cluster();
        shop.load_snapshot(false);
        shop
    };
    let mut new = history().restored_as("b");
    new.connect_first(&history().all_disks());
    let kept = new.state().kept_volumes_on(new.fleet.node(1));
    assert_eq!((kept.count(), new.doubts()), (2, vec![]));
    new.jump_ahead(8 * DAY);
    assert!(new.state().kept_volumes.is_empty());
}

#[test]
fn an_agent_service_gets_the_volume_of_its_machine_again() {
    let mut shop = init(Shop::new(2));
    let mut service = agent();
    service.runtime.mounts = vec![ServiceMount {
        storage: Storage::Volume("buffer".into()),
        path: "/buffer".to_owned(),
        read_only: false,
    }];
    shop.fleet.promote("agents", &[("web", service)]);
    shop.finish();
    let (node, disk) = (shop.fleet.node(2), shop.disk(shop.fleet.node(2)));
    shop.remove_by_force(node);
    let joined = shop.join_with(&disk);
    let volumes = shop.state().volumes_on(joined).map(|it| (it.id, it.kind));
    assert_eq!(
        Vec::from_iter(volumes),
        [(disk[0].directory.id, Kind::PerNode)]
    );
    assert_eq!(shop.fleet.frontends_per_node("web"), [1, 1]);
}

#[test]
fn data_that_is_newer_than_the_loaded_snapshot_does_not_expire() {
    let mut disk = cluster().database();
    disk[0].label.as_mut().unwrap().kept = Some(Reason::Moved);
    let mut new = cluster().restored_as("b");
    new.connect_first(&Disk::new());
    new.load_snapshot(true);
    new.join_with(&disk);
    assert_eq!(new.doubts(), [Doubt::Superseded]);
}
