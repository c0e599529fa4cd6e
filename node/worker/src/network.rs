//! Publishes the attachments of this node's frontends to the gateway, the firewall and the keepers.
//!
//! This runs apart from the reconciler, which must not wait for `nft` or for a frozen gateway.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use fleet_container::{
    network::port_filter::{self, Rules},
    proxy::LinkFile,
};
use fleet_local::config::{Identity, Node, Settings};
use fleet_model::ids::FrontendId;
use fleet_network::{
    files::{self, Frontends, Nodes, Watched},
    local,
    sockets::within,
};
use tokio::{
    sync::{Mutex, watch},
    time::timeout,
};

use crate::{
    attachment::Attachment,
    error::{RuntimeError, blocking, error_chain},
    nfs,
    runtime::Runtime,
};

/// The interval of retries, and of the checks for new nodes and for removed firewall rules.
const INTERVAL: Duration = Duration::from_secs(1);
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type Attachments = BTreeMap<FrontendId, Attachment>;

pub(crate) struct Network {
    node: Node,
    runtime: Arc<Runtime>,
    nodes: Watched<Nodes>,
    /// `None` until the reconciler has read its ledger.
    desired: watch::Sender<Option<Arc<Attachments>>>,
    published: Mutex<Published>,
}

#[derive(Default)]
struct Published {
    attachments: Option<Arc<Attachments>>,
    link_files: BTreeMap<FrontendId, LinkFile>,
}

/// Whether the node is for development. It then leaves the firewall of its machine alone.
pub(crate) fn listens_only_on_loopback(settings: &Settings) -> bool {
    let mut public = [settings.api_listen, settings.http_listen].into_iter();
    let advertised = fleet_network::sockets::listen_address(settings.advertise.host());
    advertised.is_loopback() && public.all(|it| it.ip().is_loopback())
}

/// Removes the firewall rules of a node whose frontends have stopped.
pub fn remove_port_filter(node: &Identity) {
    port_filter::apply(&node.cluster_id, node.node_id, Rules::default());
}

impl Network {
    pub(crate) fn start(node: &Node, runtime: Arc<Runtime>) -> Arc<Self> {
        let network = Arc::new(Self {
            node: node.clone(),
            runtime,
            nodes: Watched::new(node.paths().node_table()),
            desired: watch::Sender::default(),
            published: Mutex::default(),
        });
        tokio::spawn(run(Arc::downgrade(&network), network.desired.subscribe()));
        network
    }

    pub(crate) fn set(&self, attachments: Attachments) {
        if self.desired.borrow().as_deref() != Some(&attachments) {
            self.desired.send_replace(Some(Arc::new(attachments)));
        }
    }

    /// Returns when the first packet of a new process would be handled correctly.
    pub(crate) async fn prepare(&self, id: FrontendId) -> Result<(), RuntimeError> {
        let mut published = self.published.lock().await;
        let attachments = self.publish(&mut published).await?;
        let Some(attachment) = attachments.get(&id) else {
            return Ok(());
        };
        if let Some(file) = attachment.link_file(id, &self.node) {
            self.runtime.create_links(id, &file)?;
            published.link_files.insert(id, file);
        }
        drop(published);
        match attachment.frontend.loopback_ports.is_empty() {
            true => Ok(()),
            false => self.wait_for_gateway(id, GATEWAY_TIMEOUT).await,
        }
    }

    /// Updates the table of frontends and the firewall, if the attachments have changed.
    async fn publish(&self, published: &mut Published) -> Result<Arc<Attachments>, RuntimeError> {
        let desired = self.desired.borrow().clone().unwrap_or_default();
        if !published
            .attachments
            .as_ref()
            .is_some_and(|it| Arc::ptr_eq(it, &desired))
        {
            let all = desired
                .iter()
                .map(|(id, it)| (*id, it.frontend.clone()))
                .collect();
            let path = self.node.paths().frontend_table();
            files::write(&path, &Frontends { all }).map_err(|source| RuntimeError::Files {
                action: "write",
                path,
                source,
            })?;
            published
                .link_files
                .retain(|id, _| desired.contains_key(id));
            self.filter_ports(&desired).await;
            published.attachments = Some(desired.clone());
        }
        Ok(desired)
    }

    /// Also passes changed links to the running keepers.
    async fn update(&self) -> Result<(), RuntimeError> {
        let mut published = self.published.lock().await;
        let attachments = self.publish(&mut published).await?;
        let files = attachments
            .iter()
            .filter_map(|(id, it)| Some((*id, it.link_file(*id, &self.node)?)));
        let changed: Vec<_> = files
            .filter(|(id, file)| published.link_files.get(id) != Some(file))
            .collect();
        let updates = changed.into_iter().map(|(id, file)| async move {
            // A keeper keeps its old targets until the gateway listens on the new ones.
            if !file.links.is_empty() {
                self.wait_for_gateway(id, INTERVAL).await?;
            }
            self.runtime.update_links(id, &file).map(|()| (id, file))
        });
        // The gateway polls only once a second, and the clients of a database wait for its new primary.
        let fails_over = |it: &Attachment| it.frontend.destinations.iter().any(|it| it.fails_over);
        if let Some((id, _)) = attachments.iter().find(|(_, it)| fails_over(it)) {
            let _ = self.wait_for_gateway(*id, INTERVAL).await;
        }
        let mut result = Ok(());
        for update in futures::future::join_all(updates).await {
            result = result.and(update.map(|written| published.link_files.extend([written])));
        }
        result
    }

    async fn wait_for_gateway(&self, id: FrontendId, limit: Duration) -> Result<(), RuntimeError> {
        let socket = self.node.paths().gateway_socket();
        within(limit, local::reload(&socket, id)).await.map_err(|error| {
            RuntimeError::Permanent(format!(
                "the gateway of the node has not opened the ports for links ({error}); see `fleet \
                 cluster status`"
            ))
        })
    }

    async fn filter_ports(&self, attachments: &Attachments) {
        if listens_only_on_loopback(&self.node.settings) {
            return;
        }
        let (identity, nodes) = (self.node.identity.clone(), self.nodes.get());
        let rules = rules(
            attachments,
            &nodes,
            nfs::server::is_only_exporter(&identity),
        );
        blocking(move || port_filter::apply(&identity.cluster_id, identity.node_id, rules)).await;
    }
}

async fn run(network: Weak<Network>, mut desired: watch::Receiver<Option<Arc<Attachments>>>) {
    let mut has_failed = false;
    loop {
        let has_changed = timeout(INTERVAL, desired.changed()).await.is_ok();
        let Some(network) = network.upgrade() else {
            return;
        };
        if has_changed || has_failed {
            let result = network.update().await;
            if !has_failed && let Err(error) = &result {
                tracing::warn!(
                    error = error_chain(error),
                    "cannot update the links; retrying"
                );
            }
            has_failed = result.is_err();
        }
        if !has_changed {
            let _lock = network.published.lock().await;
            let attachments = desired.borrow().clone();
            if let Some(attachments) = attachments {
                network.filter_ports(&attachments).await;
            }
        }
    }
}

fn rules(attachments: &Attachments, nodes: &Nodes, exports_volumes: bool) -> Rules {
    let members = &nodes.table.nodes;
    let ports: BTreeSet<_> = attachments
        .values()
        .flat_map(|it| &it.exposed)
        .copied()
        .collect();
    let restricts_nfs = exports_volumes && !members.is_empty();
    if ports.is_empty() && !restricts_nfs {
        return Rules::default();
    }
    let agents = attachments.values().filter(|it| it.is_agent);
    let addresses = members
        .values()
        .flat_map(|it| it.sources.iter().chain([&it.host]));
    Rules {
        ports,
        agent_ports: agents
            .flat_map(|it| &it.exposed)
            .map(|it| it.number)
            .collect(),
        nodes: addresses.filter_map(|it| it.parse().ok()).collect(),
        restricts_nfs,
    }
}
