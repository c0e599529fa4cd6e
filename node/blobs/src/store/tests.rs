#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeSet,
    mem::ManuallyDrop,
    process::Command,
    time::{Duration, SystemTime},
};

use super::*;
use crate::{archive, digest};

const HOUR: Duration = Duration::from_secs(3600);

fn store() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), 1 << 20).unwrap();
    (dir, store)
}

fn content(store: &Store, digest: &Digest) -> Option<Vec<u8>> {
    let mut file = store.open_verified(digest).unwrap()?;
    let mut content = Vec::new();
    file.read_to_end(&mut content).unwrap();
    Some(content)
}

#[test]
fn a_stored_object_is_found_by_its_digest_after_reopening() {
    let (dir, store) = store();
    let stored = store.put(&b"hello"[..]).unwrap();
    assert_eq!(stored.digest, digest::of(b"hello"));
    assert!(!stored.already_stored);
    assert!(store.put(&b"hello"[..]).unwrap().already_stored);
    assert_eq!(
        store.list().unwrap(),
        [Object {
            digest: stored.digest.clone(),
            size: 5
        }]
    );

    drop(store);
    let store = Store::open(dir.path(), 1 << 20).unwrap();
    assert_eq!(content(&store, &stored.digest).unwrap(), b"hello");
    assert_eq!(store.size(&stored.digest).unwrap(), Some(5));
    assert!(store.remove(&stored.digest).unwrap());
    assert!(!store.remove(&stored.digest).unwrap());
    assert_eq!(content(&store, &stored.digest), None);
}

#[test]
fn an_upload_leaves_nothing_when_dropped_and_nothing_after_a_crash() {
    let (dir, store) = store();
    let incoming = || {
        std::fs::read_dir(dir.path().join("incoming"))
            .unwrap()
            .count()
    };
    let mut upload = store.begin_upload().unwrap();
    upload.write(b"half").unwrap();
    assert_eq!(incoming(), 1);
    drop(upload);
    assert_eq!(incoming(), 0);

    // A killed process runs no destructor.
    let mut upload = store.begin_upload().unwrap();
    upload.write(b"half").unwrap();
    let _upload = ManuallyDrop::new(upload);
    assert_eq!(incoming(), 1);
    // Remove the lock: unlike a dead process, the leaked upload holds it.
    std::fs::remove_file(dir.path().join("lock")).unwrap();
    let reopened = Store::open(dir.path(), 1 << 20).unwrap();
    assert_eq!(incoming(), 0);
    assert_eq!(reopened.list().unwrap(), []);
}

#[test]
fn a_store_cannot_be_opened_twice() {
    let (dir, store) = store();
    assert!(matches!(
        Store::open(dir.path(), 1),
        Err(Error::InUse { .. })
    ));
    drop(store);
    assert!(Store::open(dir.path(), 1).is_ok());
}

#[test]
fn one_flipped_bit_makes_an_object_missing_and_a_new_copy_repairs_it() {
    let (dir, store) = store();
    let digest = store.put(&b"hello"[..]).unwrap().digest;
    let object = dir.path().join("objects").join(digest.as_str());
    std::fs::write(&object, b"hellp").unwrap();

    assert_eq!(content(&store, &digest), None);
    assert!(!store.has(&digest));
    let quarantined = dir.path().join("quarantine").join(digest.as_str());
    assert_eq!(std::fs::read(quarantined).unwrap(), b"hellp");

    store.put(&b"hello"[..]).unwrap();
    assert_eq!(content(&store, &digest).unwrap(), b"hello");

    // An upload of the same content also repairs undetected damage.
    std::fs::write(&object, b"hellp").unwrap();
    store.put(&b"hello"[..]).unwrap();
    assert_eq!(content(&store, &digest).unwrap(), b"hello");
}

#[test]
fn an_object_of_exactly_the_size_limit_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), 5).unwrap();
    assert!(store.put(&b"12345"[..]).is_ok());
    assert!(matches!(
        store.put(&b"123456"[..]),
        Err(Error::TooLarge { largest: 5 })
    ));
}

#[test]
fn collection_keeps_referenced_recent_and_touched_objects() {
    let (dir, store) = store();
    let digests = [&b"a"[..], b"b", b"c"].map(|bytes| store.put(bytes).unwrap().digest);
    let [referenced, touched, unreferenced] = &digests;
    let referenced = BTreeSet::from([referenced.clone()]);
    let now = SystemTime::now();
    let collect = |now| store.collect_garbage(&referenced, HOUR, now).unwrap();

    assert_eq!(collect(now), CollectionResult::default());
    assert_eq!(collect(now - 2 * HOUR), CollectionResult::default());

    for digest in &digests {
        let object = dir.path().join("objects").join(digest.as_str());
        File::options()
            .write(true)
            .open(object)
            .unwrap()
            .set_modified(now - 2 * HOUR)
            .unwrap();
    }
    assert!(store.touch_if_present(touched).unwrap());
    let removed = vec![Object {
        digest: unreferenced.clone(),
        size: 1,
    }];
    assert_eq!(collect(now), CollectionResult { removed, freed: 1 });
    assert_eq!(store.list().unwrap().len(), 2);
}

#[test]
fn quarantined_objects_expire() {
    let (dir, store) = store();
    let digest = store.put(&b"a"[..]).unwrap().digest;
    store.quarantine(&digest).unwrap();
    let quarantined = || {
        std::fs::read_dir(dir.path().join("quarantine"))
            .unwrap()
            .count()
    };
    let now = SystemTime::now();
    store
        .collect_garbage(&BTreeSet::new(), HOUR, now + QUARANTINE_RETENTION / 2)
        .unwrap();
    assert_eq!(quarantined(), 1);
    store
        .collect_garbage(&BTreeSet::new(), HOUR, now + QUARANTINE_RETENTION + HOUR)
        .unwrap();
    assert_eq!(quarantined(), 0);
}

/// Passes the mount point of the small file system to the child process of
/// [`a_full_disk_refuses_and_stays_readable`].
const SMALL_DISK: &str = "FLEET_TEST_SMALL_DISK";

/// Uses a real full disk: the test runs itself again in a mount namespace with a tmpfs of 1 MiB. It
/// needs root, as in CI, and is skipped otherwise.
#[test]
fn a_full_disk_refuses_and_stays_readable() {
    if let Some(dir) = std::env::var_os(SMALL_DISK) {
        return check_full_disk(Path::new(&dir));
    }
    let dir = tempfile::tempdir().unwrap();
    let script = r#"mount -t tmpfs -o size=1m none "$FLEET_TEST_SMALL_DISK" || exit 77
        exec "$0" --exact store::tests::a_full_disk_refuses_and_stays_readable"#;
    let outcome = Command::new("unshare")
        .args(["--mount", "sh", "-c", script])
        .arg(std::env::current_exe().unwrap())
        .env(SMALL_DISK, dir.path())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&outcome.stdout).into_owned();
    if matches!(outcome.status.code(), Some(77)) || !rustix::process::geteuid().is_root() {
        return fleet_testing::skip("mounting a tmpfs needs root");
    }
    assert!(
        outcome.status.success() && stdout.contains("1 passed"),
        "{stdout}"
    );
}

fn check_full_disk(dir: &Path) {
    let store = Store::open(dir, 16 << 20).unwrap();
    let small = store.put(&b"small"[..]).unwrap().digest;
    let error = store.put(io::repeat(7).take(4 << 20)).unwrap_err();
    assert!(matches!(error, Error::ReservedSpace(_)), "{error:?}");
    // This file would fit on the disk, but would leave less than the 10 % that must stay free.
    let source = tempfile::tempdir().unwrap();
    fs::write(source.path().join("file"), vec![7; 980 << 10]).unwrap();
    let mut tar = Vec::new();
    archive::pack(source.path(), 0, &mut tar).unwrap();
    let error =
        archive::unpack(&tar[..], &dir.join("tree"), &archive::Limits::default()).unwrap_err();
    assert!(
        matches!(error, archive::Error::ReservedSpace(_)),
        "{error:?}"
    );
    assert_eq!(content(&store, &small).unwrap(), b"small");
    // The space of the refused upload is free again.
    store.put(io::repeat(7).take(512 << 10)).unwrap();
}

#[test]
fn nothing_is_collected_during_a_pause() {
    let (_dir, store) = store();
    let digest = store.put(&b"unused"[..]).unwrap().digest;
    let later = SystemTime::now() + 2 * HOUR;
    let pause = store.pause_collection();
    assert!(!store.remove_if_older_than(&digest, HOUR, later).unwrap());
    drop(pause);
    assert!(store.remove_if_older_than(&digest, HOUR, later).unwrap());
}

#[test]
fn an_object_with_a_future_time_is_kept_for_one_grace_period_from_now() {
    let (_dir, store) = store();
    let digest = store.put(&b"unused"[..]).unwrap().digest;
    let now = SystemTime::now();
    let file = File::open(store.path(&digest)).unwrap();
    file.set_modified(now + 720 * HOUR).unwrap();
    assert!(!store.remove_if_older_than(&digest, HOUR, now).unwrap());
    assert!(
        store
            .remove_if_older_than(&digest, HOUR, now + 2 * HOUR)
            .unwrap()
    );
}
