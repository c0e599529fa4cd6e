//! Nodes keep their identity when their certificates expire or their addresses change.

mod addresses;
mod expiry;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::faults::print_recovery;
use fleet_cluster_tests::history::Exchange;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::version_app::{APP, host};
use fleet_cluster_tests::wait;
use fleet_cluster_tests::workload::{self, Load, RunningLoad};
use tokio::sync::watch;

/// 200 requests per second to the app, and writes of variables to the control plane.
struct Traffic {
    load: RunningLoad,
    /// The names of the variables whose writes were acknowledged. The writer stops when this is
    /// dropped.
    acknowledged: watch::Receiver<Vec<String>>,
}

impl Traffic {
    async fn start(cluster: &Cluster, cli: Cli) -> Result<Self> {
        let load = Load {
            host: host(),
            path: "/".to_owned(),
            ingresses: cluster.ingresses(),
            rate: 200,
        };
        let (sender, acknowledged) = watch::channel(Vec::new());
        tokio::spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_millis(500));
            while !sender.is_closed() {
                let name = format!("KEY_{}", rand::random::<u64>());
                let pair = format!("{name}=1");
                if cli.ok(&["env", "set", &pair, "-a", APP]).await.is_ok() {
                    sender.send_modify(|names| names.push(name));
                }
                ticks.tick().await;
            }
        });
        let traffic = Self {
            load: load.start(),
            acknowledged,
        };
        traffic.wait_for_progress().await?;
        Ok(traffic)
    }

    async fn wait_for_progress(&self) -> Result<()> {
        let count = || self.acknowledged.borrow().len();
        let before = count();
        self.load.wait_for_requests(50).await?;
        wait::until_true("an acknowledged write", async || count() > before).await
    }

    /// Checks that no request failed, and returns the acknowledged writes.
    async fn stop(self) -> Result<Vec<String>> {
        self.stop_excusing(|_| false).await
    }

    async fn stop_excusing(self, is_excused: impl Fn(&Exchange) -> bool) -> Result<Vec<String>> {
        self.wait_for_progress().await?;
        let mut history = self.load.stop().await?;
        history.exchanges.retain(|it| !is_excused(it));
        ensure!(history.failed() == 0, "{history}");
        Ok(self.acknowledged.borrow().clone())
    }
}

/// Checks that the variables `names` are stored, and that three nodes have the same state.
async fn check_writes(cluster: &Cluster, names: &[String]) -> Result<()> {
    let stored = cluster
        .cli
        .retry(&["env", "-a", APP, "-o", "json"])
        .await?
        .stdout;
    for name in names {
        ensure!(stored.contains(name), "{name} is lost: {stored}");
    }
    cluster.wait_for_equal_states(3).await.map(drop)
}

/// Activates a release and waits until every ingress serves it, which proves that the ingresses are
/// connected to the control plane. `label` is the response body of that release.
async fn activate(cluster: &Cluster, (label, release): &(String, String)) -> Result<()> {
    cluster
        .cli
        .retry(&["env", "prod", "activate", release, "-a", APP])
        .await?;
    for ingress in cluster.ingresses() {
        wait::until("the new release", async || {
            let response = workload::get(ingress, &host(), "/").await;
            ensure!(response.body() == Some(label), "{response:?}");
            Ok(())
        })
        .await
        .with_context(|| cluster.logs())?;
    }
    Ok(())
}

/// Returns a field of `fleet node status`.
async fn status(cluster: &Cluster, node: &Node, field: &str) -> Result<String> {
    let status = cluster
        .cli_on(node)
        .retry(&["node", "status", "-o", "json"])
        .await?
        .json()?;
    Ok(status[field].as_str().unwrap_or_default().to_owned())
}

/// Waits until the cluster has recorded the current addresses of all nodes.
async fn wait_for_recorded_addresses(cluster: &Cluster) -> Result<()> {
    wait::until("the new addresses", async || {
        let recorded = cluster.api(0)?.nodes().await?;
        for node in &cluster.nodes {
            let record = recorded.iter().find(|record| record.name == node.name);
            let current = node.api().to_string();
            ensure!(
                record.is_some_and(|record| record.address == current),
                "{record:?}"
            );
        }
        Ok(())
    })
    .await
    .with_context(|| cluster.logs())
}
