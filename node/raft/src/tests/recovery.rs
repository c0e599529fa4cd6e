//! Recovery after a restore or the permanent loss of the quorum: reading the state from an old
//! store, and continuing with it in a new one.

use std::collections::BTreeMap;
use std::path::Path;

use super::harness::{Journal, Node, NodeFixture, wait_until};
use crate::{
    Consensus, OpenError, Options, Position, StateMachine as _, create_from_state,
    read_stored_state,
};

fn read_files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut read_files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            read_files.insert(name, std::fs::read(&path).unwrap());
        }
    }
    read_files
}

/// Returns the options for the store that a recovery creates, with new directories and a new
/// cluster id.
fn recovery_options(fixture: &NodeFixture) -> Options {
    let mut options = fixture.options();
    options.dir = fixture.dir.path().join("raft-1");
    options.snapshot_dir = fixture.dir.path().join("snapshots-1");
    options.cluster_id.push_str("~1");
    options
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_surviving_node_recovers_its_whole_log() {
    // The store gets a snapshot and entries after it.
    let mut fixture = NodeFixture::new(1);
    fixture.snapshot_every = 10;
    let node = fixture.bootstrap().await;
    for n in 0..25 {
        node.propose(&format!("line {n}")).await;
    }
    let lines = node.journal.lines();
    let term = node.handle.leadership().borrow().term;
    node.kill().await;
    // Wait for a snapshot in progress, which completes even after `kill`.
    let one_snapshot = || async {
        let names: Vec<String> = read_files(&fixture.snapshot_dir()).into_keys().collect();
        (names.len() == 1 && names[0].ends_with(".snap")).then_some(())
    };
    wait_until(one_snapshot).await;
    let before = (
        read_files(&fixture.log_dir()),
        read_files(&fixture.snapshot_dir()),
    );

    let mut recovered = Journal::default();
    let stored = read_stored_state(&fixture.options(), &mut recovered).unwrap();
    assert_eq!(recovered.lines(), lines);
    assert_eq!(stored.voters, BTreeMap::from([(1, fixture.address())]));
    assert!(stored.last.index >= lines.last().unwrap().index);
    let options = recovery_options(&fixture);
    create_from_state(
        &options,
        stored.last,
        stored.term,
        recovered.view().as_ref(),
    )
    .unwrap();
    let after = (
        read_files(&fixture.log_dir()),
        read_files(&fixture.snapshot_dir()),
    );
    assert!(after == before, "the old store was touched");

    let journal = Journal::default();
    let consensus = Consensus::open(options.clone(), journal.clone()).await;
    let node = Node::run(&fixture, consensus.unwrap(), journal).await;
    node.wait_until_leader().await;
    node.read_barrier().await;
    assert_eq!(node.journal.lines(), lines);
    // A new log skips 1,000 terms, to stay ahead of old nodes that still hold elections.
    assert!(node.handle.leadership().borrow().term > term + 1_000);
    let index = node.propose("and on").await;
    assert!(
        index > stored.last.index + 1,
        "the leader writes a blank entry first"
    );
    let lines = node.journal.lines();
    node.kill().await;
    // The new store survives a restart and can be recovered again.
    let mut again = Journal::default();
    read_stored_state(&options, &mut again).unwrap();
    assert_eq!(again.lines(), lines);
    let journal = Journal::default();
    let consensus = Consensus::open(options, journal.clone()).await;
    let node = Node::run(&fixture, consensus.unwrap(), journal).await;
    node.wait_until_leader().await;
    node.read_barrier().await;
    assert_eq!(node.journal.lines(), lines);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_store_refuses_a_second_creation_and_the_old_cluster_id() {
    let fixture = NodeFixture::new(1);
    let node = fixture.bootstrap().await;
    node.propose("one").await;
    node.shutdown().await;
    let mut recovered = Journal::default();
    let stored = read_stored_state(&fixture.options(), &mut recovered).unwrap();
    let options = recovery_options(&fixture);
    create_from_state(
        &options,
        stored.last,
        stored.term,
        recovered.view().as_ref(),
    )
    .unwrap();
    let second_creation = create_from_state(
        &options,
        stored.last,
        stored.term,
        recovered.view().as_ref(),
    );
    assert!(
        matches!(second_creation, Err(OpenError::NotEmpty { .. })),
        "{second_creation:?}"
    );
    let mut mismatched = options;
    mismatched.cluster_id = fixture.options().cluster_id;
    let opened = Consensus::open(mismatched, Journal::default()).await;
    assert!(matches!(opened.err(), Some(OpenError::Foreign { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_can_be_created_from_the_state_of_another_node() {
    let source = NodeFixture::new(7);
    let node = source.bootstrap().await;
    node.propose("from elsewhere").await;
    let view = node.journal.view();
    let index = node.journal.lines()[0].index;
    node.shutdown().await;
    let fixture = NodeFixture::new(index + 1);
    let at = Position {
        index,
        term: 4,
        leader: 7,
    };
    create_from_state(&fixture.options(), at, 4, view.as_ref()).unwrap();
    let node = fixture.open().await;
    node.wait_until_leader().await;
    let next = node.propose("here").await;
    assert!(next > index + 1);
    assert_eq!(node.journal.texts(), ["from elsewhere", "here"]);
    node.shutdown().await;
}

#[test]
fn a_missing_store_is_an_error() {
    let fixture = NodeFixture::new(1);
    let none = read_stored_state(&fixture.options(), &mut Journal::default());
    assert!(matches!(none, Err(OpenError::Wiped { .. })), "{none:?}");
}
