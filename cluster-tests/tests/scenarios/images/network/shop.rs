//! An app with every kind of connection between nodes.

use anyhow::Result;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{DEADLINE, Project};
use fleet_cluster_tests::peers::{self, Peer, container, plain};
use fleet_cluster_tests::wait;

pub(super) const TCP_BALANCER: u16 = 9100;
pub(super) const UDP_BALANCER: u16 = 9101;

const HEAD: &str = "resources:
  main: {type: postgres}
  cache: {type: redis}
balancers:
  raw: {service: api, ports: {9100: 4000, 9101: {protocol: UDP, port: 4001}}}";

/// Each peer is called through the ingress of its own node, so only its action crosses the network.
pub(super) struct Shop {
    pub(super) project: Project,
    pub(super) web: Peer,
    pub(super) api: Peer,
    pub(super) plain: Peer,
    /// `api` and `plain`, through the ingress of another node.
    remote: [Peer; 2],
}

impl Shop {
    pub(super) async fn deploy(cluster: &Cluster) -> Result<Shop> {
        let services = [
            container("web", 0, "port: 3000, resources: [main, cache]"),
            container(
                "api 4000 4001/udp 5000 127.0.0.1:5001",
                1,
                "port: 3000, ports: [4000, 4001/udp], resources: [main]",
            ),
            plain(
                "plain 4001/udp",
                1,
                "port: 3000, ports: [4001/udp], links: [web], resources: [cache]",
            ),
            container("portless 5000", 2, "internal: true"),
        ];
        let project = peers::deploy(cluster, "shop", HEAD, &services).await?;
        project.cli.ok(&["snapshot", "schedule", "OFF"]).await?;
        let peer = |ingress, service| Peer::new(cluster, ingress, &project, service);
        let shop = Shop {
            web: peer(0, "web"),
            api: peer(1, "api"),
            plain: peer(1, "plain"),
            remote: [peer(2, "api"), peer(2, "plain")],
            project,
        };
        shop.wait_for_all_paths().await?;
        Ok(shop)
    }

    /// Returns the actions that echo a text across nodes, with their callers. A resource can be on
    /// any node, so it has callers on two.
    pub(super) fn paths(&self) -> [(&'static str, Vec<&Peer>); 9] {
        [
            ("/echo", vec![&self.remote[0]]),
            ("/echo", vec![&self.remote[1]]),
            ("/get/api:3000/echo", vec![&self.web]),
            ("/get/plain:3000/echo", vec![&self.web]),
            ("/get/WEB_URL/echo", vec![&self.plain]),
            ("/udp/api:4001", vec![&self.web]),
            ("/udp/plain:4001", vec![&self.web]),
            ("/sql", vec![&self.web, &self.api]),
            ("/redis", vec![&self.web, &self.plain]),
        ]
    }

    pub(super) async fn check_all_paths(&self) -> Result<()> {
        for (action, callers) in self.paths() {
            for caller in callers {
                caller.expect(&format!("{action}/hello"), "hello").await?;
            }
        }
        Ok(())
    }

    pub(super) async fn wait_for_all_paths(&self) -> Result<()> {
        wait::until_within("all connections", DEADLINE, async || {
            self.check_all_paths().await
        })
        .await
    }
}
