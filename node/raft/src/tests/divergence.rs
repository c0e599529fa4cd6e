//! Replicas whose states differ. `journal` is the state machine of the tests, a list of texts.

use fleet_proto::internal::RaftStateHashRequest;
use futures::future::join_all;

use super::harness::{Cluster, TIMEOUT, wait_until};
use crate::Fault;
use crate::divergence::answer_hash;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_leader_steps_down_and_takes_the_state_of_the_majority() {
    let mut cluster = Cluster::start().await;
    let id = cluster.leader().await;
    let leader = cluster.node(id);
    leader.propose("one").await;
    leader.journal.corrupt();
    let index = leader.propose("two").await;
    let fault = leader.handle.fault();
    wait_until(|| async {
        matches!(*fault.borrow(), Some(Fault::SnapshotAwaitsRestart { .. })).then_some(())
    })
    .await;
    assert!(!leader.handle.leadership().borrow().is_self);
    for node in cluster.running() {
        assert_eq!(node.handle.has_diverged(), node.id == id);
    }
    let snapshots = cluster.fixtures[id as usize - 1].snapshot_dir();
    assert!(snapshots.join("diverged").exists());
    cluster.kill(id).await;
    cluster.restart(id).await;
    cluster.wait_for_equal_states(index).await;
    assert_eq!(cluster.node(id).journal.texts(), ["one", "two"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_a_difference_is_only_reported() {
    let mut cluster = Cluster::start().await;
    let index = cluster.node(1).propose("one").await;
    cluster.wait_for_equal_states(index).await;
    cluster.kill(3).await;
    cluster.node(2).journal.corrupt();
    cluster.node(1).propose_until_applied("two").await;
    for node in cluster.running() {
        let fault = node.handle.fault();
        wait_until(|| async {
            matches!(*fault.borrow(), Some(Fault::DivergedWithoutMajority { .. })).then_some(())
        })
        .await;
        assert!(node.handle.may_lead() && !node.handle.has_diverged());
    }
    cluster.stop().await;
}

/// A checkpoint is a state that every replica keeps for comparison, once per 512 entries. Replicas
/// compare hashes only if their `state_format`, the version of the encoding, is equal. Here it is
/// 0.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_replicas_of_one_format_have_a_common_checkpoint() {
    let cluster = Cluster::start().await;
    join_all((0..600).map(|_| cluster.node(1).propose_until_applied("line"))).await;
    let request = |state_format| RaftStateHashRequest {
        index: 512,
        state_format,
    };
    let mut hashes = Vec::new();
    for node in cluster.running() {
        node.handle.wait_applied(600, TIMEOUT).await.unwrap();
        hashes.push(answer_hash(&node.handle, request(0)).await.unwrap());
        assert_eq!(answer_hash(&node.handle, request(1)).await, None);
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]));
    cluster.stop().await;
}
