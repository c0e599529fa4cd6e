//! Whether this version can replace the running one, node by node. It can if all nodes run 0.5.0 or
//! later, at format level 5 and with the private network. A stopped node can always be started.

use std::time::Duration;

use anyhow::{bail, ensure};
use fleet_local::{
    compat,
    config::{Node, Paths},
    leader,
};
use fleet_network::files::Watched;
use fleet_proto::v1::{
    ClusterStatusRequest, ListNodesRequest, cluster_client::ClusterClient,
    nodes_client::NodesClient,
};
use fleet_wire::{Wire, with};
use tokio::time::timeout;

use crate::executable::is_outdated;

/// Well below the 30 s that the running agent gives `fleetd check`.
const TIMEOUT: Duration = Duration::from_secs(10);

/// That of 0.5.0.
const MIN_FORMAT_LEVEL: u32 = 5;

const REMEDY: &str = "To upgrade node by node, first install fleet 0.5.0 on all nodes and run `fleet cluster \
    upgrade --finish`. Or run `fleetd stop` on all nodes, and then start this version";

/// The part of the gateway's table of nodes in which 0.5.0 stores the state of the network. Unlike
/// the API, it is available on a node of any role.
#[derive(Default, Wire)]
struct StoredNodes {
    /// 0 until the gateway has received a table.
    #[wire(2)]
    index: u64,
    #[wire(3, with = with::or_default)]
    table: StoredTable,
}

#[derive(Default, Wire)]
struct StoredTable {
    #[wire(1)]
    network: Network,
}

#[derive(Clone, Copy, Default, Wire)]
enum Network {
    #[default]
    #[wire(0)]
    Open,
    #[wire(1)]
    Closing,
    #[wire(2)]
    Private,
}

/// Checks the running processes of the node, and what its control process reports about the cluster.
/// Without a response the upgrade is allowed, because it may be what repairs the node.
///
/// # Errors
/// If apps or other nodes would stop working. The error has the remedy.
pub async fn check_upgrade(node: &Node) -> anyhow::Result<()> {
    if !check_running_node(&node.paths()).await? {
        return Ok(());
    }
    timeout(TIMEOUT, check_cluster(node))
        .await
        .unwrap_or(Ok(()))
}

/// The checks that need no other node. Returns whether another build is running.
pub(crate) async fn check_running_node(paths: &Paths) -> anyhow::Result<bool> {
    let Ok(client) = fleet_supervisor::Client::connect(&paths.run_dir()).await else {
        return Ok(false);
    };
    let Ok(supervisor) = client.ping().await else {
        return Ok(false);
    };
    if !is_outdated(Some(supervisor.pid)).await {
        return Ok(false);
    }
    let version = supervisor.version;
    ensure!(
        !compat::is_too_old(&version),
        "the supervisor of this node runs fleet {version}. If the cluster already runs 0.5.0 at format level 5, \
         run `fleetd stop` on this node, and start it again. {REMEDY}"
    );
    check_network(paths)?;
    Ok(true)
}

fn check_network(paths: &Paths) -> anyhow::Result<()> {
    let stored = Watched::<StoredNodes>::new(paths.node_table()).get();
    if stored.index == 0 {
        return Ok(());
    }
    match stored.table.network {
        Network::Open => bail!("the cluster still has the open network. {REMEDY}"),
        Network::Closing => bail!(
            "some processes still reach their resources through the open network. Replace them with \
             `fleet restart`, let running jobs end, and try again when `fleet cluster status` shows \
             the network as private"
        ),
        Network::Private => Ok(()),
    }
}

/// Only a control node may call the API.
async fn check_cluster(node: &Node) -> anyhow::Result<()> {
    let address = node.settings.advertise.to_string();
    let Ok(channel) = leader::connect(&node.trust, &address, TIMEOUT).await else {
        return Ok(());
    };
    let mut cluster = ClusterClient::new(channel.clone());
    if let Ok(status) = cluster.status(ClusterStatusRequest {}).await {
        let status = status.into_inner();
        let level = status.format_level;
        // A control node that has just joined has no state yet.
        ensure!(
            level >= MIN_FORMAT_LEVEL || status.members.is_empty(),
            "the cluster is at format level {level}. {REMEDY}"
        );
    }
    let (mut nodes, mut request) = (NodesClient::new(channel), ListNodesRequest::default());
    while let Ok(page) = nodes.list(request.clone()).await {
        let page = page.into_inner();
        if let Some(old) = page
            .nodes
            .iter()
            .find(|node| compat::is_too_old(&node.version))
        {
            let (name, version) = (&old.name, &old.version);
            bail!(
                "node {name} runs fleet {version}. First upgrade it to 0.5.0, or remove it: fleet node remove {name}"
            );
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::fs;

    use fleet_model::cluster::network::NodeTable;

    use super::*;

    /// Returns the refusal for a table of nodes at index 7, whose field 3 has these bytes.
    fn refusal(table: &[u8]) -> Option<String> {
        let directory = tempfile::tempdir().unwrap();
        let paths = Paths::new(directory.path());
        check_network(&paths).unwrap();
        fs::create_dir_all(paths.node_table().parent().unwrap()).unwrap();
        let file = [&[0x10, 7, 0x1a, table.len() as u8], table].concat();
        fs::write(paths.node_table(), file).unwrap();
        check_network(&paths).err().map(|error| error.to_string())
    }

    #[test]
    fn only_a_private_network_can_be_upgraded() {
        assert!(
            refusal(&[])
                .unwrap()
                .contains("fleet cluster upgrade --finish")
        );
        assert!(refusal(&[0x08, 1]).unwrap().contains("fleet restart"));
        assert_eq!(refusal(&[0x08, 2]), None);
    }

    /// Gateways, workers and ingresses of 0.5.0 read the same field.
    #[test]
    fn the_tables_of_this_version_are_marked_as_private() {
        assert_eq!(refusal(&NodeTable::default().encode()), None);
    }
}
