//! Repair of RocksDB stores with damaged files. The mark is a separate file that records the
//! highest durable index and term. It can lag behind the log. A repair rebuilds the store from what
//! is readable, and lasts until the node has the lost entries again.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fleet_proto::internal::{RaftVote, RaftVoteRequest};
use openraft::async_runtime::watch::WatchReceiver as _;

use super::harness::{Cluster, Journal, Node, NodeFixture, wait_until};
use crate::log_store::{LogIo as _, Mark, Op, Rocks};
use crate::transport::Purpose;
use crate::{OpenError, codec, read_stored_state};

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

/// Flips a bit in the write-ahead log record of the proposal "victim", and sets the mark to
/// `mark_index`.
fn damage_victim(fixture: &NodeFixture, mark_index: u64) {
    let dir = fixture.log_dir();
    let scratch = tempfile::tempdir().unwrap();
    let mark = Mark {
        index: mark_index,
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

fn write(fixture: &NodeFixture, op: Op) {
    Rocks::open(&fixture.log_dir(), false)
        .unwrap()
        .write(vec![op])
        .unwrap();
}

async fn wait_until_repaired(node: &Node) {
    wait_until(|| async { node.handle.may_lead().then_some(()) }).await;
    node.read_barrier().await;
}

/// Returns a stopped node with three proposals, and the index of the second one, "victim", which
/// the tests damage.
async fn stopped_node_with_three_entries() -> (NodeFixture, u64) {
    let fixture = NodeFixture::new(1);
    let node = fixture.create().await;
    node.handle.bootstrap().await.unwrap();
    node.propose("first").await;
    let victim = node.propose("victim").await;
    node.propose("last").await;
    node.shutdown().await;
    (fixture, victim)
}

/// Whether `voter` grants a pre-vote or a vote to `candidate` in a much later term.
async fn grants_vote(voter: &Node, candidate: &Node) -> bool {
    let core = candidate.handle.core();
    let last = wait_until(|| async { core.raft.data_metrics().borrow_watched().last_log }).await;
    let message = RaftVoteRequest {
        vote: Some(RaftVote {
            term: 100,
            node_id: candidate.id,
            committed: false,
        }),
        last_log_id: Some(codec::log_id_to_proto(&last)),
        transfer_from: Some(codec::vote_to_proto(
            &core.raft.metrics().borrow_watched().vote,
        )),
        voters: candidate.handle.members().voters.into_iter().collect(),
    };
    let request = || core.call_metadata.request(voter.id, message.clone());
    let client = || {
        core.pool
            .client(voter.id, &voter.address, Purpose::Control)
            .unwrap()
    };
    let pre_vote = wait_until(|| async { client().pre_vote(request()).await.ok() }).await;
    let vote = client().vote(request()).await;
    pre_vote.get_ref().granted || vote.is_ok_and(|answer| answer.get_ref().granted)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_voter_does_not_elect_a_node_that_lacks_an_acknowledged_entry() {
    let mut cluster = Cluster::start().await;
    let first = cluster.node(1).propose("first").await;
    cluster.wait_for_equal_states(first).await;
    cluster.kill(3).await;
    let victim = cluster.node(1).propose("victim").await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    // The mark lags, so node 2 cannot tell that it has acknowledged the entry.
    damage_victim(&cluster.fixtures[1], first);
    cluster.restart(3).await;
    // Restart node 2 twice: its refusal to vote after the repair must survive a restart.
    cluster.restart(2).await;
    cluster.kill(2).await;
    cluster.restart(2).await;
    assert!(!grants_vote(cluster.node(2), cluster.node(3)).await);
    assert!(!cluster.node(2).handle.may_lead());

    cluster.restart(1).await;
    wait_until_repaired(cluster.node(2)).await;
    cluster.wait_for_equal_states(victim).await;
    assert_eq!(cluster.node(2).journal.texts(), ["first", "victim"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_intact_copy_repairs_a_damaged_majority() {
    let mut cluster = Cluster::start().await;
    let victim = cluster.node(1).propose("victim").await;
    cluster.wait_for_equal_states(victim).await;
    // The leader stops last, so that no election starts in between.
    for id in [3, 2, 1] {
        cluster.kill(id).await;
    }
    damage_victim(&cluster.fixtures[0], victim - 1);
    // Node 2 loses everything, including its vote and the membership.
    edit(&cluster.fixtures[1].log_dir(), "MANIFEST", |bytes| {
        bytes[10] ^= 1
    });
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    for node in cluster.running() {
        wait_until_repaired(node).await;
        assert_eq!(node.journal.texts(), ["victim"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_snapshot_is_replaced_from_the_running_cluster() {
    let mut cluster = Cluster::start().await;
    let index = cluster.node(1).propose("first").await;
    cluster.wait_for_equal_states(index).await;
    for node in cluster.running() {
        let raft = &node.handle.core().raft;
        node.handle.trigger_snapshot().await;
        wait_until(|| async {
            raft.trigger().purge_log(index).await.unwrap();
            raft.metrics().borrow_watched().purged
        })
        .await;
    }
    cluster.kill(3).await;
    let snapshots = cluster.fixtures[2].snapshot_dir();
    edit(&snapshots, ".snap", |bytes| bytes[20] ^= 1);
    cluster.restart(3).await;
    assert!(cluster.node(3).handle.core().repair.is_some());
    wait_until_repaired(cluster.node(3)).await;
    assert_eq!(cluster.node(3).journal.texts(), ["first"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_continues_after_damage_beyond_the_mark() {
    let (fixture, victim) = stopped_node_with_three_entries().await;
    damage_victim(&fixture, victim - 1);
    let node = fixture.open().await;
    wait_until_repaired(&node).await;
    assert_eq!(node.journal.texts(), ["first"]);
    node.shutdown().await;
    let stored_state = read_stored_state(&fixture.options(), &mut Journal::default());
    assert_eq!(stored_state.unwrap().damage, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_stored_state_reports_the_loss_before_during_and_after_a_rebuild() {
    let (fixture, victim) = stopped_node_with_three_entries().await;
    damage_victim(&fixture, victim + 1);
    let check = || {
        let mut journal = Journal::default();
        let stored_state = read_stored_state(&fixture.options(), &mut journal).unwrap();
        assert_eq!(journal.texts(), ["first"]);
        assert_eq!(stored_state.last.index, victim - 1);
        let damage = stored_state.damage.unwrap();
        assert_eq!(damage.lost_entries, 2);
        assert!(damage.reason.contains("checksum"), "{damage:?}");
    };
    check();
    fixture.open().await.shutdown().await;
    check();
    // A crash in the middle of the rebuild.
    let dir = fixture.log_dir();
    fs::rename(dir.join("damaged"), dir.join("rebuilding")).unwrap();
    fs::remove_file(dir.join("CURRENT")).unwrap();
    check();
    let node = fixture.open().await;
    assert!(!grants_vote(&node, &node).await);
    node.shutdown().await;
    check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_damage_starts_a_repair_in_a_new_term() {
    for kind in ["hole", "table", "truncated", "zeroed"] {
        let (fixture, victim) = stopped_node_with_three_entries().await;
        let dir = fixture.log_dir();
        let term = Rocks::mark_in(&dir).unwrap().term;
        match kind {
            "hole" => write(&fixture, Op::TruncateEntries(victim..victim + 1)),
            "table" => {
                // Opening moves the write-ahead log into tables.
                drop(Rocks::open(&dir, false).unwrap());
                edit(&dir, ".sst", |bytes| bytes[5] ^= 1);
            }
            "truncated" => edit(&dir, ".log", Vec::clear),
            _ => edit(&dir, ".log", |bytes| bytes.fill(0)),
        }
        let node = fixture.open().await;
        assert!(node.handle.core().repair.is_some(), "{kind}");
        assert!(!node.journal.texts().contains(&"last".to_owned()), "{kind}");
        node.shutdown().await;
        assert!(Rocks::mark_in(&dir).unwrap().term > term, "{kind}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_mark_is_replaced_only_if_the_log_is_intact() {
    let (fixture, victim) = stopped_node_with_three_entries().await;
    let dir = fixture.log_dir();
    edit(&dir, MARK, |bytes| bytes.fill(7));
    fixture.open().await.shutdown().await;
    assert!(Rocks::mark_in(&dir).unwrap().index > victim);

    write(&fixture, Op::TruncateEntries(victim..victim + 1));
    edit(&dir, MARK, |bytes| bytes.fill(7));
    let error = fixture.try_open().await.err().unwrap();
    assert!(matches!(error, OpenError::Unrepairable(_)), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_of_a_newer_version_is_not_discarded_as_damage() {
    let (fixture, victim) = stopped_node_with_three_entries().await;
    write(&fixture, Op::PutEntry(victim, Bytes::from_static(b"\x07")));
    let error = fixture.try_open().await.err().unwrap();
    assert!(error.to_string().contains("version 7"), "{error}");
    assert!(!fixture.log_dir().join("damaged").exists());
}
