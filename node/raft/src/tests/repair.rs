//! Damaged files under real stores.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fleet_proto::internal::{RaftVote, RaftVoteRequest};
use openraft::async_runtime::watch::WatchReceiver as _;

use super::harness::{Home, Journal, Node, Trio, until};
use crate::transport::Lane;
use crate::{LogIo as _, Mark, Op, OpenError, Rocks, codec, read_remains};

const MARK: &str = "durable-mark";

/// Changes every file whose name contains `pattern`.
fn edit(dir: &Path, pattern: &str, change: impl Fn(&mut Vec<u8>)) {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let matches = |path: &PathBuf| {
        path.file_name()
            .unwrap()
            .to_string_lossy()
            .contains(pattern)
    };
    let paths: Vec<_> = paths.filter(matches).collect();
    assert!(!paths.is_empty(), "no {pattern} in {}", dir.display());
    for path in paths {
        let mut bytes = fs::read(&path).unwrap();
        change(&mut bytes);
        fs::write(path, bytes).unwrap();
    }
}

/// Flips a bit in the write-ahead log record of the proposal "victim", and sets the mark to `marked`.
fn damage_victim(home: &Home, marked: u64) {
    let dir = home.log_dir();
    let scratch = tempfile::tempdir().unwrap();
    let mark = Mark {
        index: marked,
        ..Rocks::mark_in(&dir).unwrap()
    };
    Rocks::open(scratch.path(), true)
        .unwrap()
        .write_mark(mark)
        .unwrap();
    fs::copy(scratch.path().join(MARK), dir.join(MARK)).unwrap();
    edit(&dir, ".log", |bytes| {
        let at = bytes.windows(6).position(|text| text == b"victim").unwrap();
        bytes[at] ^= 1;
    });
}

fn write(home: &Home, op: Op) {
    Rocks::open(&home.log_dir(), false)
        .unwrap()
        .write(vec![op])
        .unwrap();
}

async fn repaired(node: &Node) {
    until(|| async { node.handle.may_lead().then_some(()) }).await;
    node.barrier().await;
}

/// A stopped node with three proposals, and the index of the second.
async fn single() -> (Home, u64) {
    let home = Home::new(1);
    let node = home.create().await;
    node.handle.bootstrap().await.unwrap();
    node.propose("first").await;
    let victim = node.propose("victim").await;
    node.propose("last").await;
    node.shutdown().await;
    (home, victim)
}

/// Whether `voter` grants a pre-vote or a vote to `candidate` in a much later term.
async fn supports(voter: &Node, candidate: &Node) -> bool {
    let core = candidate.handle.core();
    let last = until(|| async { core.raft.data_metrics().borrow_watched().last_log }).await;
    let message = RaftVoteRequest {
        vote: Some(RaftVote {
            term: 100,
            node_id: candidate.id,
            committed: false,
        }),
        last_log_id: Some(codec::log_id_to_proto(&last)),
        leadership_transfer: true,
        voters: candidate.handle.members().voters.into_iter().collect(),
    };
    let request = || core.credentials.request(voter.id, message.clone());
    let client = || {
        core.pool
            .client(voter.id, &voter.address, Lane::Control)
            .unwrap()
    };
    let pre_vote = until(|| async { client().pre_vote(request()).await.ok() }).await;
    let vote = client().vote(request()).await;
    pre_vote.get_ref().granted || vote.is_ok_and(|answer| answer.get_ref().granted)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_voter_does_not_elect_a_node_that_lacks_an_acknowledged_entry() {
    let mut trio = Trio::start().await;
    let first = trio.node(1).propose("first").await;
    trio.agree(first).await;
    trio.kill(3).await;
    let victim = trio.node(1).propose("victim").await;
    trio.kill(1).await;
    trio.kill(2).await;
    // The mark lags, so node 2 cannot tell that it has acknowledged the entry.
    damage_victim(&trio.homes[1], first);
    trio.restart(3).await;
    // The restriction must survive a restart.
    trio.restart(2).await;
    trio.kill(2).await;
    trio.restart(2).await;
    assert!(!supports(trio.node(2), trio.node(3)).await);
    assert!(!trio.node(2).handle.may_lead());

    trio.restart(1).await;
    repaired(trio.node(2)).await;
    trio.agree(victim).await;
    assert_eq!(trio.node(2).journal.texts(), ["first", "victim"]);
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_intact_copy_repairs_a_damaged_majority() {
    let mut trio = Trio::start().await;
    let victim = trio.node(1).propose("victim").await;
    trio.agree(victim).await;
    // The leader stops last, so that no election starts in between.
    for id in [3, 2, 1] {
        trio.kill(id).await;
    }
    damage_victim(&trio.homes[0], victim - 1);
    // Node 2 loses everything, including its vote and the membership.
    edit(&trio.homes[1].log_dir(), "MANIFEST", |bytes| bytes[10] ^= 1);
    for id in 1..=3 {
        trio.restart(id).await;
    }
    for node in trio.living() {
        repaired(node).await;
        assert_eq!(node.journal.texts(), ["victim"]);
    }
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_snapshot_is_fetched_from_the_running_cluster() {
    let mut trio = Trio::start().await;
    let index = trio.node(1).propose("first").await;
    trio.agree(index).await;
    for node in trio.living() {
        let raft = &node.handle.core().raft;
        node.handle.trigger_snapshot().await;
        until(|| async {
            raft.trigger().purge_log(index).await.unwrap();
            raft.metrics().borrow_watched().purged
        })
        .await;
    }
    trio.kill(3).await;
    let snapshots = trio.homes[2].snapshot_dir();
    edit(&snapshots, ".snap", |bytes| bytes[20] ^= 1);
    trio.restart(3).await;
    assert!(trio.node(3).handle.core().repair.is_some());
    repaired(trio.node(3)).await;
    assert_eq!(trio.node(3).journal.texts(), ["first"]);
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_continues_after_damage_beyond_the_mark() {
    let (home, victim) = single().await;
    damage_victim(&home, victim - 1);
    let node = home.open().await;
    repaired(&node).await;
    assert_eq!(node.journal.texts(), ["first"]);
    node.shutdown().await;
    let remains = read_remains(&home.options(), &mut Journal::default());
    assert_eq!(remains.unwrap().damage, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_reports_the_loss_before_during_and_after_a_rebuild() {
    let (home, victim) = single().await;
    damage_victim(&home, victim + 1);
    let check = || {
        let mut journal = Journal::default();
        let remains = read_remains(&home.options(), &mut journal).unwrap();
        assert_eq!(journal.texts(), ["first"]);
        assert_eq!(remains.last.index, victim - 1);
        let damage = remains.damage.unwrap();
        assert_eq!(damage.lost_entries, 2);
        assert!(damage.reason.contains("checksum"), "{damage:?}");
    };
    check();
    home.open().await.shutdown().await;
    check();
    // A crash in the middle of the rebuild.
    let dir = home.log_dir();
    fs::rename(dir.join("damaged"), dir.join("rebuilding")).unwrap();
    fs::remove_file(dir.join("CURRENT")).unwrap();
    check();
    let node = home.open().await;
    assert!(!supports(&node, &node).await);
    node.shutdown().await;
    check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_damage_starts_a_repair_in_a_new_term() {
    for kind in ["hole", "table", "truncated", "zeroed"] {
        let (home, victim) = single().await;
        let dir = home.log_dir();
        let term = Rocks::mark_in(&dir).unwrap().term;
        match kind {
            "hole" => write(&home, Op::TruncateEntries(victim..victim + 1)),
            "table" => {
                // Opening moves the write-ahead log into tables.
                drop(Rocks::open(&dir, false).unwrap());
                edit(&dir, ".sst", |bytes| bytes[5] ^= 1);
            }
            "truncated" => edit(&dir, ".log", Vec::clear),
            _ => edit(&dir, ".log", |bytes| bytes.fill(0)),
        }
        let node = home.open().await;
        assert!(node.handle.core().repair.is_some(), "{kind}");
        assert!(!node.journal.texts().contains(&"last".to_owned()), "{kind}");
        node.shutdown().await;
        assert!(Rocks::mark_in(&dir).unwrap().term > term, "{kind}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_mark_is_replaced_only_if_the_log_is_intact() {
    let (home, victim) = single().await;
    let dir = home.log_dir();
    edit(&dir, MARK, |bytes| bytes.fill(7));
    home.open().await.shutdown().await;
    assert!(Rocks::mark_in(&dir).unwrap().index > victim);

    write(&home, Op::TruncateEntries(victim..victim + 1));
    edit(&dir, MARK, |bytes| bytes.fill(7));
    let error = home.try_open().await.err().unwrap();
    assert!(matches!(error, OpenError::Unrepairable(_)), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_of_a_newer_version_is_not_discarded_as_damage() {
    let (home, victim) = single().await;
    write(&home, Op::PutEntry(victim, Bytes::from_static(b"\x07")));
    let error = home.try_open().await.err().unwrap();
    assert!(error.to_string().contains("version 7"), "{error}");
    assert!(!home.log_dir().join("damaged").exists());
}
