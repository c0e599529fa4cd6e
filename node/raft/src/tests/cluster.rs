//! Nodes over loopback: commits, failover, catching up and membership changes.

use std::sync::Arc;

use futures::future::join_all;

use super::harness::{Cluster, Node, NodeFixture, TIMEOUT, join, set_voters, wait_until};
use crate::{Consensus, MembershipError};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_can_propose_and_reads_all_acknowledged_entries() {
    let cluster = Cluster::start().await;
    let mut last = 0;
    for round in 0..5 {
        for id in 1..=3 {
            let text = format!("round {round} by {id}");
            last = cluster.node(id).propose(&text).await;
            for reader in cluster.running() {
                let applied = reader.read_barrier().await;
                assert!(applied >= last, "node {} read before {last}", reader.id);
                assert_eq!(
                    reader.journal.texts().last(),
                    Some(&text),
                    "node {}",
                    reader.id
                );
            }
        }
    }
    assert_eq!(cluster.wait_for_equal_states(last).await.len(), 15);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_proposals_share_their_fsyncs() {
    let cluster = Cluster::start().await;
    let leader = cluster.node(cluster.leader().await);
    let before = leader.handle.counters();
    let proposals = (0..300).map(|n| leader.propose_string(format!("entry {n}")));
    let last = join_all(proposals).await.into_iter().max().unwrap();
    assert_eq!(cluster.wait_for_equal_states(last).await.len(), 300);
    // The followers may commit all entries before the leader's own disk has synced them.
    let (entries, fsyncs) = wait_until(|| async {
        let after = leader.handle.counters();
        let entries = after.appended_entries - before.appended_entries;
        (entries >= 300).then_some((entries, after.fsyncs - before.fsyncs))
    })
    .await;
    assert!(
        fsyncs < entries / 2,
        "{fsyncs} fsyncs for {entries} entries"
    );
    cluster.stop().await;
}

impl Node {
    async fn propose_string(&self, text: String) -> u64 {
        self.propose(&text).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_dies_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::start().await;
    let mut acknowledged = Vec::new();
    for round in 0..3 {
        let leader = cluster.leader().await;
        for n in 0..10 {
            let text = format!("round {round} entry {n}");
            cluster.node(leader).propose(&text).await;
            acknowledged.push(text);
        }
        cluster.kill(leader).await;
        let survivor = cluster.running().next().unwrap();
        let text = format!("round {round} after the kill");
        let index = survivor.propose_until_applied(&text).await;
        acknowledged.push(text);
        let texts: Vec<String> = cluster
            .wait_for_equal_states(index)
            .await
            .into_iter()
            .map(|line| line.text)
            .collect();
        // A proposal with an unknown outcome may be applied twice, but none may be missing.
        let mut missing = acknowledged.clone();
        missing.retain(|text| !texts.contains(text));
        assert!(missing.is_empty(), "lost {missing:?}");
        cluster.restart(leader).await;
        let index = cluster
            .node(leader)
            .propose_until_applied(&format!("round {round} by the restarted"))
            .await;
        cluster.wait_for_equal_states(index).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_crash_and_restart_without_loss() {
    let mut cluster = Cluster::start().await;
    let mut last = 0;
    for n in 0..30 {
        last = cluster.node(1 + n % 3).propose(&format!("entry {n}")).await;
    }
    let before = cluster.wait_for_equal_states(last).await;
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    let leader = cluster.leader().await;
    cluster.node(leader).read_barrier().await;
    assert_eq!(cluster.wait_for_equal_states(last).await, before);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_far_behind_gets_a_snapshot() {
    let mut fixtures: Vec<NodeFixture> = (1..=2).map(NodeFixture::new).collect();
    for fixture in &mut fixtures {
        fixture.snapshot_every = 50;
    }
    let leader = fixtures[0].create().await;
    leader.handle.bootstrap().await.unwrap();
    leader.wait_until_leader().await;
    // The snapshot must need several messages, even after compression.
    for n in 0..200u64 {
        let noise: String = (0..400)
            .map(|k| {
                format!(
                    "{:x}",
                    n.wrapping_mul(2654435761).wrapping_add(k * 40503) % 9973
                )
            })
            .collect();
        leader.propose(&format!("{n}-{noise}")).await;
    }
    wait_until(|| async { (leader.handle.snapshot_index()? >= 150).then_some(()) }).await;

    let learner = fixtures[1].create().await;
    join(&leader, &learner).await;
    let last = leader.propose("after").await;
    learner.handle.wait_applied(last, TIMEOUT).await.unwrap();
    assert_eq!(learner.journal.lines(), leader.journal.lines());
    assert!(
        learner.handle.snapshot_index().unwrap() >= 150,
        "caught up without a snapshot"
    );

    // The installed snapshot survives a restart.
    let lines = learner.journal.lines();
    learner.kill().await;
    let learner = fixtures[1].open().await;
    learner.read_barrier().await;
    assert_eq!(learner.journal.lines(), lines);
    set_voters(&leader, &[1, 2]).await;
    let members = learner.handle.members();
    assert_eq!(members.voters.keys().copied().collect::<Vec<_>>(), [1, 2]);
    learner.kill().await;
    leader.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_transferred_a_member_is_removed_and_invalid_changes_fail() {
    let mut cluster = Cluster::start().await;
    let first = cluster.leader().await;
    let next = if first == 3 { 2 } else { 3 };
    cluster
        .node(first)
        .handle
        .transfer_leader(next)
        .await
        .unwrap();
    cluster.node(next).wait_until_leader().await;
    let refused = cluster
        .node(first)
        .handle
        .add_learner(9, "127.0.0.1:1")
        .await;
    match refused {
        Err(MembershipError::NotLeader { leader }) => assert_eq!(leader.unwrap().id, next),
        other => panic!("{other:?}"),
    }
    cluster.node(next).handle.remove(first).await.unwrap();
    let members = cluster.node(next).handle.members();
    assert!(!members.voters.contains_key(&first) && !members.learners.contains_key(&first));
    cluster.kill(first).await;
    let index = cluster.node(next).propose("by two").await;
    cluster.wait_for_equal_states(index).await;
    let unknown = cluster.node(next).handle.remove(77).await;
    assert_eq!(unknown, Err(MembershipError::UnknownNode { id: 77 }));
    let voters = cluster
        .node(next)
        .handle
        .set_voters([next, 88].into())
        .await;
    assert_eq!(voters, Err(MembershipError::UnknownNode { id: 88 }));
    let moved = cluster
        .node(next)
        .handle
        .add_learner(next, "127.0.0.1:1")
        .await;
    assert!(
        matches!(moved, Err(MembershipError::IdInUse { .. })),
        "{moved:?}"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_removes_itself_transfers_the_leadership() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    cluster.node(leader).handle.remove(leader).await.unwrap();
    let other = cluster.running().find(|node| node.id != leader).unwrap();
    wait_until(|| async {
        let current_leader = other.handle.leadership().borrow().leader.clone()?;
        (current_leader.id != leader).then_some(())
    })
    .await;
    other.propose_until_applied("by two").await;
    assert_eq!(other.handle.members().voters.len(), 2);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_proposals_get_the_leaders_time() {
    let fixtures: Vec<NodeFixture> = (1..=2).map(NodeFixture::new).collect();
    let mut nodes = Vec::new();
    for fixture in &fixtures {
        let mut options = fixture.options();
        let time_ms = 1_000 * fixture.id;
        options.clock = Arc::new(move || time_ms);
        let journal = super::harness::Journal::default();
        let consensus = Consensus::create(options, journal.clone()).await.unwrap();
        nodes.push(Node::run(fixture, consensus, journal).await);
    }
    nodes[0].handle.bootstrap().await.unwrap();
    nodes[0].wait_until_leader().await;
    join(&nodes[0], &nodes[1]).await;
    assert_eq!(nodes[1].wait_for_known_leader().await, 1);
    let index = nodes[1].propose("from the learner").await;
    nodes[1].handle.wait_applied(index, TIMEOUT).await.unwrap();
    let line = nodes[1].journal.lines().pop().unwrap();
    assert_eq!((line.index, line.time_ms), (index, 1_000));
    for node in nodes {
        node.kill().await;
    }
}
