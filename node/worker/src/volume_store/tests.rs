use std::{
    io::Write as _,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    process::Command,
    time::{Duration, Instant},
};

use rustix::{
    mount::{MountPropagationFlags, mount_change},
    thread::UnshareFlags,
};

use super::*;

const ID: VolumeId = VolumeId(7);
const MIB: u64 = 1 << 20;

/// A data directory in a mount namespace of the test's thread, so that no mount outlives the test.
struct Node(tempfile::TempDir);

impl Node {
    fn new() -> Option<Self> {
        #[expect(deprecated, reason = "only unsharing the descriptor table is unsound")]
        let isolate = |_| rustix::thread::unshare(UnshareFlags::NEWNS).map_err(|e| e.to_string());
        if let Err(reason) = detect_sizes().and_then(isolate) {
            fleet_testing::skip(reason);
            return None;
        }
        let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
        mount_change("/", private).unwrap();
        Some(Self(tempfile::tempdir().unwrap()))
    }

    fn agent(&self) -> Store {
        let path = |name: &str| self.0.path().join(name);
        Store::new(path("volumes/cluster"), path("worker/volumes"))
    }

    fn reboot(&self) -> Store {
        unmount_volumes(&self.0.path().join("volumes"));
        self.agent()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.reboot();
    }
}

/// Writes to a new file until the volume is full, and returns the file's size in MiB.
fn fill(path: &Path) -> u64 {
    let mut file = fs::File::create(path).unwrap();
    let error = (0..1000).find_map(|_| file.write_all(&vec![7; MIB as usize]).err());
    assert_eq!(error.unwrap().kind(), io::ErrorKind::StorageFull);
    file.sync_all().unwrap();
    file.metadata().unwrap().len() / MIB
}

/// Grows a volume that nothing uses. Like the agent, it tries again while the loop device exists:
/// the kernel detaches that only when its last descriptor is closed, and the `losetup` of another
/// test opens every device.
fn grow(store: &Store, bytes: u64) {
    let file_system = store.file_system(ID).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while file_system.grow(bytes, true).unwrap() == Grown::StillMounted {
        assert!(Instant::now() < deadline, "the volume stays in use");
    }
}

#[test]
fn a_size_is_reserved_enforced_and_can_grow() {
    let Some(node) = Node::new() else { return };
    let store = node.agent();
    let data = store.open_or_create(ID, Some(32 * MIB)).unwrap();
    let image = store.parent(ID).join("disk.ext4");
    let reserved = || fs::metadata(&image).unwrap().blocks() * 512;
    assert!(reserved() >= 32 * MIB);
    assert!((24..32).contains(&fill(&data.join("first"))));

    let (open_file, file_system) = (fs::File::open(data.join("first")), store.file_system(ID));
    let grown = file_system.unwrap().grow(64 * MIB, true).unwrap();
    assert_eq!(grown, Grown::StillMounted);
    drop(open_file);
    grow(&store, 64 * MIB);
    grow(&store, 16 * MIB);
    let file_system = store.file_system(ID).unwrap();
    assert_eq!(file_system.size().unwrap(), 64 * MIB);
    assert!((24..40).contains(&fill(&store.open(ID).unwrap().join("second"))));

    fs::remove_file(data.join("second")).unwrap();
    rustix::fs::syncfs(fs::File::open(&data).unwrap()).unwrap();
    assert!(
        Command::new("/sbin/fstrim")
            .arg(&data)
            .status()
            .unwrap()
            .success()
    );
    assert!(reserved() < 64 * MIB);
    file_system.restore_reservation().unwrap();
    assert!(reserved() >= 64 * MIB);

    assert!(file_system.grow(1 << 50, false).is_err());
    assert_eq!(fs::metadata(&image).unwrap().len(), 64 * MIB);
    store.delete(ID).unwrap();
    assert_eq!(names(&store.root).count(), 0);
}

#[test]
fn an_unmounted_volume_is_missing_and_never_empty() {
    let Some(node) = Node::new() else { return };
    let data = node.agent().open_or_create(ID, Some(16 * MIB)).unwrap();
    fs::write(data.join("file"), vec![1; 2 * MIB as usize]).unwrap();
    let store = node.reboot();
    assert!(fs::read_dir(store.directory(ID)).is_err());
    assert!(used_bytes(&store.parent(ID)).unwrap() >= 2 * MIB);
    store.open_or_create(ID, None).unwrap();
    assert!(store.directory(ID).join("file").exists());

    let store = node.reboot();
    fs::remove_file(store.parent(ID).join("disk.ext4")).unwrap();
    let opened = store.open_or_create(ID, Some(16 * MIB));
    assert!(matches!(opened, Err(VolumeError::Missing { .. })));
}

#[test]
fn a_growth_that_has_torn_the_superblock_is_undone() {
    let Some(node) = Node::new() else { return };
    let data = node.agent().open_or_create(ID, Some(16 * MIB)).unwrap();
    fs::write(data.join("file"), "kept").unwrap();
    let store = node.reboot();
    let path = |name: &str| store.parent(ID).join(name);
    let old_superblock = fs::read(path("disk.ext4")).unwrap()[1024..2048].to_vec();
    grow(&store, 300 * MIB);
    // As if resize2fs had been killed after it wrote the first bytes of the new superblock.
    let image = fs::File::options().write(true).open(path("disk.ext4"));
    image
        .unwrap()
        .write_all_at(&old_superblock[8..], 1032)
        .unwrap();
    fs::write(path("size"), (16 * MIB).to_string()).unwrap();
    fs::write(path("superblock"), old_superblock).unwrap();

    let read = || fs::read_to_string(store.open(ID).unwrap().join("file")).unwrap();
    assert_eq!(read(), "kept");
    assert!(fill(&data.join("old")) < 16);
    grow(&store, 300 * MIB);
    assert_eq!(read(), "kept");
    fs::write(data.join("new"), vec![1; 20 * MIB as usize]).unwrap();
}

#[test]
fn a_size_that_the_disk_lacks_gives_a_directory_and_the_reason() {
    let Some(node) = Node::new() else { return };
    let store = node.agent();
    let data = store.open_or_create(ID, Some(1 << 50)).unwrap();
    assert_eq!(data, store.directory(ID));
    assert!(store.file_system(ID).is_none());
    assert!(store.why_no_limit(ID).contains("free"));
}

#[test]
fn an_unfinished_volume_survives_a_reboot_and_is_no_volume_until_it_is_published() {
    let Some(node) = Node::new() else { return };
    let data = node.agent().open_unfinished(ID, Some(16 * MIB)).unwrap();
    fs::write(data.join("file"), "copied").unwrap();
    let store = node.reboot();
    store.remove_leftovers().unwrap();
    let opened = store.open_or_create(ID, None);
    assert!(matches!(opened, Err(VolumeError::Unfinished(_))));
    assert_eq!(store.open_unfinished(ID, None).unwrap(), data);
    store.publish_unfinished(ID).unwrap();
    store.publish_unfinished(ID).unwrap();
    assert!(store.directory(ID).join("file").exists());

    store.open_unfinished(VolumeId(8), Some(16 * MIB)).unwrap();
    store.delete(VolumeId(8)).unwrap();
    assert_eq!(Vec::from_iter(names(&store.root)), ["7"]);
}

#[test]
fn an_import_can_fill_its_size_and_leaves_nothing_if_it_exceeds_it() {
    let Some(node) = Node::new() else { return };
    let store = node.agent();
    let data = store.open_or_create(ID, Some(32 * MIB)).unwrap();
    let length = (fill(&data.join("file")) - 1) * MIB;
    fs::write(data.join("file"), vec![7; length as usize]).unwrap();
    let archive = || store.packer(ID).unwrap().finish().unwrap();
    let result = store.import(VolumeId(8), Some(16 * MIB), archive());
    assert!(matches!(result, Err(VolumeError::Archive(error)) if error.is_disk_full()));
    assert_eq!(Vec::from_iter(names(&store.root)), ["7"]);
    store
        .import(VolumeId(8), Some(32 * MIB), archive())
        .unwrap();
}

#[test]
fn a_deleted_volume_is_not_created_again_by_the_next_agent() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let agent = || Store::new(path("volumes/cluster"), path("worker/volumes"));
    let (first, id) = (agent(), VolumeId(7));
    first.open_or_create(id, None).unwrap();
    first.delete(id).unwrap();

    let next = agent();
    next.remove_leftovers().unwrap();
    let (created, imported) = (
        next.open_or_create(id, None),
        next.import(id, None, io::empty()),
    );
    assert!(matches!(created, Err(VolumeError::Deleted(_))));
    assert!(matches!(imported, Err(VolumeError::Deleted(_))));
    next.open_or_create(VolumeId(8), None).unwrap();
    assert_eq!(next.list(), BTreeSet::from([VolumeId(8)]));
}
