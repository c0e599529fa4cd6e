//! The network between five nodes is partitioned: in two with the leader on either side, in one
//! direction only, and into a ring. Acknowledged writes survive, a minority refuses writes quickly,
//! and all nodes agree on a leader after the network heals.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use fleet_cluster_tests::app::{self, APP, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::netns::{Fault, Lan};
use fleet_cluster_tests::wait;

const NODES: usize = 5;

/// The time after healing within which all nodes must agree on a leader. It is enforced only in
/// long test runs (`FLEET_LONG=1`).
const AGREED_WITHIN: Duration = Duration::from_secs(15);

/// Without a quorum, a node refuses a command within 10 s. This adds 5 s for a busy machine.
const REFUSED_WITHIN: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
enum Shape {
    /// The leader and one follower are separated from the other three.
    LeaderInMinority,
    /// Two followers are separated from the leader and the other two.
    LeaderInMajority,
    /// The packets from the leader are dropped.
    LeaderCannotSend,
    /// The packets to the leader are dropped.
    LeaderCannotReceive,
    /// Each node reaches only its two neighbours.
    Ring,
}

const SHAPES: [Shape; 5] = [
    Shape::LeaderInMinority,
    Shape::LeaderInMajority,
    Shape::LeaderCannotSend,
    Shape::LeaderCannotReceive,
    Shape::Ring,
];

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_every_partition() -> Result<()> {
    if !Lan::available() {
        return Ok(());
    }
    let cluster = Cluster::start_in_namespaces(NODES).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    let rounds = if long_run() { 6 } else { 1 };
    let mut writer = Writer::default();
    for round in 0..rounds {
        for shape in SHAPES {
            let what = format!("{shape:?} of round {round}");
            writer.run_partition(&cluster, shape).await.context(what)?;
        }
    }
    writer.check_acknowledged(&cluster).await?;
    cluster.wait_for_equal_states(NODES).await?;
    // The cluster still works.
    app::go_live(&cluster.cli, &mut sources, "two").await?;
    cluster.end()
}

#[derive(Debug, Default)]
struct Writer {
    acknowledged: BTreeMap<String, String>,
    refused: usize,
}

impl Writer {
    #[allow(clippy::print_stderr, reason = "part of a test's output")]
    async fn run_partition(&mut self, cluster: &Cluster, shape: Shape) -> Result<()> {
        let leader = wait_for_common_leader(cluster, wait::DEFAULT_DEADLINE).await?;
        let (lan, nodes) = (cluster.lan()?, &cluster.nodes);
        let next = |step: usize| (leader + step) % NODES;
        let others: Vec<usize> = (1..NODES).map(next).collect();
        let (fault, minority, majority) = match shape {
            Shape::LeaderInMinority => {
                let (smaller_side, larger_side) =
                    (vec![leader, next(1)], vec![next(2), next(3), next(4)]);
                let fault = Fault::partition(lan, nodes, [&smaller_side, &larger_side])?;
                (fault, smaller_side, larger_side)
            }
            Shape::LeaderInMajority => {
                let (smaller_side, larger_side) =
                    (vec![next(1), next(2)], vec![leader, next(3), next(4)]);
                let fault = Fault::partition(lan, nodes, [&smaller_side, &larger_side])?;
                (fault, smaller_side, larger_side)
            }
            Shape::LeaderCannotSend => {
                let pairs = others.iter().map(|other| (leader, *other));
                let fault = Fault::cut(lan, nodes, "packets from the leader are dropped", pairs)?;
                (fault, Vec::new(), others)
            }
            Shape::LeaderCannotReceive => {
                let pairs = others.iter().map(|other| (*other, leader));
                let fault = Fault::cut(lan, nodes, "packets to the leader are dropped", pairs)?;
                (fault, Vec::new(), others)
            }
            Shape::Ring => (Fault::ring(lan, nodes)?, Vec::new(), (0..NODES).collect()),
        };
        self.write(cluster, &majority, &format!("{shape:?}"))
            .await?;
        for index in minority {
            self.expect_refusal(cluster, index).await?;
        }
        let what = fault.what.clone();
        let lost_packets = fault.heal(lan).await?;
        let healed_at = Instant::now();
        let within = if long_run() {
            AGREED_WITHIN
        } else {
            wait::DEFAULT_DEADLINE
        };
        let new_leader = wait_for_common_leader(cluster, within).await?;
        eprintln!(
            "{shape:?} ({what}): node{} led, {lost_packets} packets lost, node{} leads {:.1?} after healing",
            leader + 1,
            new_leader + 1,
            healed_at.elapsed()
        );
        // This includes the writes during the partition.
        self.check_acknowledged(cluster).await
    }

    /// Sets three variables through nodes that have a quorum, and retries each until it is
    /// acknowledged.
    async fn write(&mut self, cluster: &Cluster, through: &[usize], shape: &str) -> Result<()> {
        let cli = cluster.cli_to(through);
        for write_number in 0..3 {
            let name = format!("{}_{}", shape.to_uppercase(), self.acknowledged.len());
            let value = format!("{write_number}-{}", self.refused);
            let pair = format!("{name}={value}");
            // An earlier attempt may have been applied. Setting the same value again is
            // harmless.
            cli.retry(&["env", "set", &pair, "-a", APP]).await?;
            self.acknowledged.insert(name, value);
        }
        Ok(())
    }

    /// Checks that a node without a quorum refuses a command in time.
    async fn expect_refusal(&mut self, cluster: &Cluster, index: usize) -> Result<()> {
        self.refused += 1;
        let pair = format!("REFUSED_{}=1", self.refused);
        let cli = cluster.cli_to(&[index]);
        let refusal = ["env", "set", &pair, "-a", APP];
        let output = cli.wait_until_unreachable(&refusal).await?;
        ensure!(output.took <= REFUSED_WITHIN, "refused too late: {output}");
        Ok(())
    }

    async fn check_acknowledged(&self, cluster: &Cluster) -> Result<()> {
        let variables = app::variables(&cluster.cli).await?;
        for (name, value) in &self.acknowledged {
            let found = variables.get(name);
            ensure!(
                found == Some(value),
                "{name}={value} was acknowledged, but the value is {found:?}"
            );
        }
        Ok(())
    }
}

/// Waits until all nodes report the same leader and term. Returns the index of the leader.
async fn wait_for_common_leader(cluster: &Cluster, within: Duration) -> Result<usize> {
    let what = "all nodes to agree on one leader";
    wait::until_within(what, within, async || {
        let calls = (0..NODES).map(async |index| cluster.api(index)?.status().await);
        let mut reported = Vec::new();
        for (index, status) in futures::future::join_all(calls)
            .await
            .into_iter()
            .enumerate()
        {
            let status = status.with_context(|| format!("node{} does not respond", index + 1))?;
            reported.push((status.term, status.leader_id, status.node_id));
        }
        let (term, leader, _) = reported[0];
        let same = |(other, id, _): &(u64, u64, u64)| (*other, *id) == (term, leader);
        ensure!(
            leader != 0 && reported.iter().all(same),
            "the nodes report {reported:?}"
        );
        match reported
            .iter()
            .position(|(_, _, node_id)| *node_id == leader)
        {
            Some(index) => Ok(index),
            None => bail!("the leader {leader} is not a node of this cluster"),
        }
    })
    .await
}
