//! Replicas whose states differ.

use fleet_proto::internal::RaftStateHashRequest;
use futures::future::join_all;

use super::harness::{PATIENCE, Trio, until};
use crate::Fault;
use crate::divergence::answer_hash;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_leader_steps_down_and_takes_the_state_of_the_majority() {
    let mut trio = Trio::start().await;
    let id = trio.leader().await;
    let leader = trio.node(id);
    leader.propose("one").await;
    leader.journal.corrupt();
    let index = leader.propose("two").await;
    let fault = leader.handle.fault();
    until(|| async { matches!(*fault.borrow(), Some(Fault::Replaced { .. })).then_some(()) }).await;
    assert!(!leader.handle.leadership().borrow().is_self);
    for node in trio.living() {
        assert_eq!(node.handle.has_diverged(), node.id == id);
    }
    let snapshots = trio.homes[id as usize - 1].snapshot_dir();
    assert!(snapshots.join("diverged").exists());
    trio.kill(id).await;
    trio.restart(id).await;
    trio.agree(index).await;
    assert_eq!(trio.node(id).journal.texts(), ["one", "two"]);
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_a_difference_is_only_reported() {
    let mut trio = Trio::start().await;
    let index = trio.node(1).propose("one").await;
    trio.agree(index).await;
    trio.kill(3).await;
    trio.node(2).journal.corrupt();
    trio.node(1).insist("two").await;
    for node in trio.living() {
        let fault = node.handle.fault();
        until(|| async { matches!(*fault.borrow(), Some(Fault::Disputed { .. })).then_some(()) })
            .await;
        assert!(node.handle.may_lead() && !node.handle.has_diverged());
    }
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_replicas_of_one_format_have_a_common_checkpoint() {
    let trio = Trio::start().await;
    join_all((0..600).map(|_| trio.node(1).insist("line"))).await;
    let request = |state_format| RaftStateHashRequest {
        index: 512,
        state_format,
    };
    let mut hashes = Vec::new();
    for node in trio.living() {
        node.handle.wait_applied(600, PATIENCE).await.unwrap();
        hashes.push(answer_hash(&node.handle, request(0)).await.unwrap());
        assert_eq!(answer_hash(&node.handle, request(1)).await, None);
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]));
    trio.stop().await;
}
