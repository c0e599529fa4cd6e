//! Power failures and failing disks. Acknowledged writes survive, others may be lost, and nothing
//! is acknowledged after a failed fsync. The mark is a separate record of an index and a term that
//! are known to be durable.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use openraft::RaftLogReader;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::vote::{RaftLeaderId, RaftVote};

use super::harness::{Journal, TIMEOUT, panic_on_fatal};
use crate::log_store::{LogIo, LogStore, MemoryDisk, MetaKey, Op};
use crate::options::FatalHook;
use crate::types::{Entry, LeaderId, LogId, Payload, Proposal, TypeConfig, Vote};
use crate::{Consensus, OpenError, Options, ProposeError, identity};

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId::new(term, 1), index)
}

fn entry(term: u64, index: u64) -> Entry {
    let payload = format!("{term}.{index}").into_bytes().into();
    Entry {
        log_id: log_id(term, index),
        payload: Payload::Normal(Proposal {
            time_ms: index,
            payload,
        }),
    }
}

fn vote(term: u64) -> Vote {
    Vote::from_leader_id(LeaderId::new(term, 1), false)
}

fn open(disk: &MemoryDisk) -> LogStore {
    let (store, summary) = LogStore::open(Arc::new(disk.clone()), panic_on_fatal()).unwrap();
    assert!(!summary.lost_data(), "{summary:?}");
    store
}

type Flushed = tokio::sync::oneshot::Receiver<std::io::Result<()>>;

/// Appends entries and returns the receiver of the flush result.
async fn append(store: &mut LogStore, entries: Vec<Entry>) -> std::io::Result<Flushed> {
    let (tx, rx) = TypeConfig::oneshot();
    store.append(entries, IOFlushed::signal(tx)).await?;
    Ok(rx)
}

async fn indexes(store: &mut LogStore) -> Vec<u64> {
    let entries = store
        .get_log_reader()
        .await
        .try_get_log_entries(..)
        .await
        .unwrap();
    entries.iter().map(RaftEntry::index).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_failure_loses_only_unacknowledged_entries() {
    for surviving_writes in 0..=3 {
        let disk = MemoryDisk::new();
        let mut store = open(&disk);
        store.save_vote(&vote(1)).await.unwrap();
        let flushed = append(&mut store, (1..=3).map(|index| entry(1, index)).collect())
            .await
            .unwrap();
        flushed.await.unwrap().unwrap();

        disk.set_syncs_blocked(true);
        let mut waiting = Vec::new();
        for index in 4..=6 {
            waiting.push(append(&mut store, vec![entry(1, index)]).await.unwrap());
        }
        assert_eq!(
            indexes(&mut store).await,
            [1, 2, 3, 4, 5, 6],
            "entries must be readable before they are durable"
        );
        for flushed in &mut waiting {
            assert!(flushed.try_recv().is_err(), "acknowledged before the sync");
        }

        let crashed_disk = disk.crash(surviving_writes);
        disk.set_syncs_blocked(false);
        let mut store = open(&crashed_disk);
        let expected: Vec<u64> = (1..=3 + surviving_writes as u64).collect();
        assert_eq!(indexes(&mut store).await, expected);
        assert_eq!(
            store.get_log_reader().await.read_vote().await.unwrap(),
            Some(vote(1))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saving_a_vote_waits_for_the_sync() {
    let disk = MemoryDisk::new();
    let mut store = open(&disk);
    store.save_vote(&vote(1)).await.unwrap();
    disk.set_syncs_blocked(true);
    let newer = vote(2);
    let saving = store.save_vote(&newer);
    let waited = tokio::time::timeout(Duration::from_millis(50), saving).await;
    assert!(waited.is_err(), "saved without a sync");
    let crashed_disk = disk.crash(0);
    disk.set_syncs_blocked(false);
    let mut store = open(&crashed_disk);
    assert_eq!(
        store.get_log_reader().await.read_vote().await.unwrap(),
        Some(vote(1))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_durable_vote_means_everything_before_it_is_durable() {
    let disk = MemoryDisk::new();
    let mut store = open(&disk);
    let _flushed = append(&mut store, vec![entry(1, 1), entry(1, 2)])
        .await
        .unwrap();
    store.save_vote(&vote(2)).await.unwrap();
    let mut store = open(&disk.crash(0));
    assert_eq!(indexes(&mut store).await, [1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_sync_completes_all_waiting_appends() {
    let disk = MemoryDisk::new();
    let mut store = open(&disk);
    let disk_status = store.disk_status();
    disk.set_syncs_blocked(true);
    let first = append(&mut store, vec![entry(1, 1)]).await.unwrap();
    let mut last = None;
    for index in 2..=200 {
        last = Some(append(&mut store, vec![entry(1, index)]).await.unwrap());
    }
    disk.set_syncs_blocked(false);
    first.await.unwrap().unwrap();
    last.unwrap().await.unwrap().unwrap();
    let counters = disk_status.counters();
    assert_eq!((counters.appended_entries, counters.batches), (200, 200));
    // Typically one sync for the appends before the first sync blocked, and one for all the rest.
    assert!(counters.fsyncs <= 3, "{counters:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_sync_poisons_the_store_permanently() {
    let disk = MemoryDisk::new();
    let reasons: Arc<Mutex<Vec<String>>> = Arc::default();
    let hook_reasons = reasons.clone();
    let fatal: FatalHook =
        Arc::new(move |reason| hook_reasons.lock().unwrap().push(reason.to_owned()));
    let (mut store, _) = LogStore::open(Arc::new(disk.clone()), fatal).unwrap();
    append(&mut store, vec![entry(1, 1)])
        .await
        .unwrap()
        .await
        .unwrap()
        .unwrap();

    disk.fail_sync_after(0);
    let flushed = append(&mut store, vec![entry(1, 2)])
        .await
        .unwrap()
        .await
        .unwrap();
    assert!(flushed.is_err(), "acknowledged a failed sync");
    // The disk reports success again, but the store must not trust it.
    let refused = store.save_vote(&vote(2)).await;
    assert!(refused.is_err(), "voted on a failed disk");
    assert!(
        append(&mut store, vec![entry(1, 3)]).await.is_err(),
        "appended to a failed disk"
    );
    assert_eq!(disk.syncs(), 1, "synced again after a failure");
    assert_eq!(
        reasons.lock().unwrap().len(),
        1,
        "the hook is called exactly once"
    );
    let mut store = open(&disk.crash(9));
    assert_eq!(indexes(&mut store).await, [1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gaps_are_refused_and_truncations_and_purges_survive_a_crash() {
    let disk = MemoryDisk::new();
    let mut store = open(&disk);
    append(&mut store, (1..=5).map(|index| entry(1, index)).collect())
        .await
        .unwrap();
    assert!(
        append(&mut store, vec![entry(1, 7)]).await.is_err(),
        "appended an entry after a gap"
    );
    store.truncate_after(Some(log_id(1, 2))).await.unwrap();
    append(&mut store, vec![entry(2, 3)])
        .await
        .unwrap()
        .await
        .unwrap()
        .unwrap();
    let disk = disk.crash(0);
    let mut store = open(&disk);
    assert_eq!(indexes(&mut store).await, [1, 2, 3]);
    let state = store.get_log_state().await.unwrap();
    assert_eq!(state.last_log_id, Some(log_id(2, 3)));
    store.purge(log_id(1, 2)).await.unwrap();
    append(&mut store, vec![entry(2, 4)])
        .await
        .unwrap()
        .await
        .unwrap()
        .unwrap();
    let mut store = open(&disk.crash(0));
    assert_eq!(indexes(&mut store).await, [3, 4]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_mark_is_lowered_before_the_log_is_truncated() {
    let disk = MemoryDisk::new();
    let mut store = open(&disk);
    append(&mut store, (1..=9).map(|index| entry(1, index)).collect())
        .await
        .unwrap()
        .await
        .unwrap()
        .unwrap();
    // The mark catches up with the log within two seconds, even without further writes.
    super::harness::wait_until(|| async { (disk.read_mark().unwrap().index == 9).then_some(()) })
        .await;
    store.truncate_after(Some(log_id(1, 4))).await.unwrap();
    assert_eq!(disk.read_mark().unwrap().index, 4);
    for surviving_writes in 0..=1 {
        let summary = LogStore::open(Arc::new(disk.crash(surviving_writes)), panic_on_fatal())
            .unwrap()
            .1;
        assert!(
            !summary.lost_data(),
            "{summary:?} after an intended truncation"
        );
    }
}

fn options(dir: &tempfile::TempDir) -> Options {
    let path = dir.path();
    let mut options = Options::new(
        path.join("raft"),
        path.join("snapshots"),
        "c",
        1,
        "127.0.0.1:1",
    );
    options.on_fatal = panic_on_fatal();
    options.timers.unavailable_after = TIMEOUT;
    options
}

/// Starts a bootstrapped node on an in-memory disk.
async fn bootstrapped(options: Options) -> (MemoryDisk, Consensus) {
    let disk = MemoryDisk::new();
    identity::write(&disk, &options.cluster_id, options.node_id).unwrap();
    let node = Consensus::start(options, Arc::new(disk.clone()), Journal::default())
        .await
        .unwrap();
    node.handle().bootstrap().await.unwrap();
    let mut leadership = node.handle().leadership();
    tokio::time::timeout(TIMEOUT, leadership.wait_for(|state| state.is_self))
        .await
        .unwrap()
        .unwrap();
    (disk, node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_and_reports_a_failed_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (sender, mut reasons) = tokio::sync::mpsc::unbounded_channel();
    let mut options = options(&dir);
    options.on_fatal = Arc::new(move |reason| drop(sender.send(reason.to_owned())));
    let (disk, node) = bootstrapped(options).await;
    let handle = node.handle();
    handle
        .propose(Bytes::from_static(b"before"), TIMEOUT)
        .await
        .unwrap();
    disk.fail_sync_after(0);
    let result = handle.propose(Bytes::from_static(b"after"), TIMEOUT).await;
    assert!(
        matches!(result, Err(ProposeError::Unknown { .. })),
        "{result:?}"
    );
    let reason = tokio::time::timeout(TIMEOUT, reasons.recv())
        .await
        .unwrap()
        .unwrap();
    assert!(reason.contains("injected"), "{reason}");
    tokio::time::timeout(TIMEOUT, handle.failed())
        .await
        .expect("the failure was not reported");
    assert!(!handle.leadership().borrow().is_self);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_machine_that_panics_stops_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let (_disk, node) = bootstrapped(options(&dir)).await;
    let handle = node.handle();
    let result = handle.propose(Bytes::from_static(b"panic"), TIMEOUT).await;
    assert!(
        matches!(result, Err(ProposeError::Unknown { .. })),
        "{result:?}"
    );
    let reason = tokio::time::timeout(TIMEOUT, handle.failed())
        .await
        .expect("the failure was not reported");
    assert!(reason.to_string().contains("asked to panic"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_lost_durable_entries_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, node) = bootstrapped(options(&dir)).await;
    let index = node
        .handle()
        .propose(Bytes::from_static(b"kept"), TIMEOUT)
        .await
        .unwrap()
        .index;
    super::harness::wait_until(|| async {
        (disk.read_mark().unwrap().index >= index).then_some(())
    })
    .await;
    node.shutdown().await;
    let damaged = disk.crash(0);
    damaged
        .write(vec![Op::TruncateEntries(index..index + 9)])
        .unwrap();
    let result = Consensus::start(options(&dir), Arc::new(damaged), Journal::default()).await;
    let error = result
        .err()
        .expect("started with a shorter log than it had");
    assert!(matches!(error, OpenError::LostTail { .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_that_cannot_be_read_is_fatal() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, node) = bootstrapped(options(&dir)).await;
    node.shutdown().await;
    for value in [&b""[..], b"\x01\xff\xff\xff", b"\x07\x08\x01"] {
        let damaged = disk.crash(0);
        damaged.corrupt_meta(MetaKey::Vote, Bytes::from_static(value));
        let result = Consensus::start(options(&dir), Arc::new(damaged), Journal::default()).await;
        let error = result.err().expect("started without its vote");
        assert!(matches!(error, OpenError::Corrupt { .. }), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_mark_covers_terms_and_memberships_before_they_are_acknowledged() {
    use crate::types::{Membership, Payload, Vote};
    let disk = MemoryDisk::new();
    let mut store = open(&disk);
    store.save_vote(&Vote::new(7, 1)).await.unwrap();
    assert_eq!(disk.read_mark().unwrap().term, 7);
    let mut change = entry(7, 1);
    change.payload = Payload::Membership(Membership::default());
    let flushed = append(&mut store, vec![change]).await.unwrap();
    flushed.await.unwrap().unwrap();
    assert_eq!(disk.read_mark().unwrap().index, 1);
}
