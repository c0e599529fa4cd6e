//! Without a quorum, requests fail quickly and with an accurate outcome. They succeed again when
//! the quorum returns.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::harness::{Cluster, Node, TIMEOUT, wait_until};
use crate::{ProposeError, ReadError};

/// The longest acceptable time for a refusal on a loaded machine. Without
/// `Timers::unavailable_after`, a request would only fail at the caller's own timeout.
const MAX_REFUSAL_TIME: Duration = TIMEOUT.checked_div(2).unwrap();

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_refuses_requests_until_the_quorum_returns() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let index = cluster.node(leader).propose("before").await;
    cluster.wait_for_equal_states(index).await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for id in &others {
        cluster.kill(*id).await;
    }

    // At first the leader does not know that it has lost the quorum. It must not report the
    // proposal as applied, and it must respond in time.
    let isolated = cluster.node(leader);
    let started = Instant::now();
    let result = isolated
        .handle
        .propose(Bytes::from_static(b"alone"), TIMEOUT)
        .await;
    assert!(result.is_err(), "committed without a quorum");
    assert!(
        started.elapsed() < MAX_REFUSAL_TIME,
        "answered after {:?}",
        started.elapsed()
    );

    // After its lease has expired (no quorum has responded for `Timers::election_max`), the leader
    // refuses proposals without appending them.
    let mut attempts = 0;
    let refused = wait_until(|| {
        attempts += 1;
        propose_promptly(isolated, format!("attempt {attempts}"))
    })
    .await;
    let started = Instant::now();
    let read = isolated.handle.read_barrier().await;
    assert!(
        matches!(read, Err(ReadError::Unavailable { .. })),
        "{read:?}"
    );
    assert!(
        started.elapsed() < MAX_REFUSAL_TIME,
        "answered after {:?}",
        started.elapsed()
    );

    cluster.restart(others[0]).await;
    let index = cluster.node(others[0]).propose_until_applied("after").await;
    let texts: Vec<String> = cluster
        .wait_for_equal_states(index)
        .await
        .into_iter()
        .map(|line| line.text)
        .collect();
    assert_eq!(texts.first().map(String::as_str), Some("before"));
    assert!(!texts.contains(&refused), "applied a refused proposal");
    cluster.stop().await;
}

/// Proposes without a quorum. Returns the text if the proposal was definitely refused.
async fn propose_promptly(node: &Node, text: String) -> Option<String> {
    let started = Instant::now();
    let result = node.handle.propose(text.clone().into(), TIMEOUT).await;
    assert!(
        started.elapsed() < MAX_REFUSAL_TIME,
        "answered after {:?}",
        started.elapsed()
    );
    match result {
        Err(ProposeError::Unavailable { .. }) => Some(text),
        Err(ProposeError::Unknown { .. }) => None,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_without_a_leader_refuses_requests() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    // The ids 1, 2 and 3 add up to 6.
    let third = 6 - leader - follower;
    cluster.kill(third).await;
    cluster.kill(leader).await;
    let node = cluster.node(follower);
    // While a connection can still be opened or breaks during a call, the outcome is unknown. When
    // connecting fails, the proposal was certainly not appended.
    wait_until(|| propose_promptly(node, "lost".to_owned())).await;
    let read = node.handle.read_barrier().await;
    assert!(
        matches!(read, Err(ReadError::Unavailable { .. })),
        "{read:?}"
    );
    cluster.stop().await;
}
