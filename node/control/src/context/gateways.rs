//! What the gateways have reported to this control node, and what it sends to them.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use fleet_model::{
    cluster::network::{Callers, GatewayReport, Member},
    ids::NodeId,
    status::network,
};
use fleet_trust::Caller;
use imbl::OrdMap;
use tokio::sync::watch;
use tonic::Request;

#[derive(Default)]
pub(crate) struct Gateways {
    pub(crate) peers: watch::Sender<Peers>,
    tables: Mutex<BTreeMap<NodeId, watch::Sender<Table>>>,
    next_session: AtomicU64,
}

#[derive(Clone, Default)]
pub(crate) struct Peers {
    /// By node and session. A node has two sessions while its gateway is replaced.
    sessions: BTreeMap<(NodeId, u64), Arc<GatewayReport>>,
    /// The address from which each node has connected last.
    pub(crate) sources: BTreeMap<NodeId, IpAddr>,
}

/// A `NodeTable` that shares its parts with earlier versions and with the tables of other nodes.
#[derive(Clone, Default)]
pub(crate) struct Table {
    pub(crate) index: u64,
    pub(crate) nodes: OrdMap<NodeId, Member>,
    /// Increases when `nodes` change.
    pub(crate) version: u64,
    /// The encoded changes of those since earlier versions.
    pub(crate) changes: Arc<Mutex<BTreeMap<u64, bytes::Bytes>>>,
    pub(crate) callers: OrdMap<Arc<str>, Arc<Callers>>,
}

/// Dropping it removes its report.
pub(crate) struct Session<'a> {
    gateways: &'a Gateways,
    key: (NodeId, u64),
}

impl Gateways {
    pub(crate) fn tables(&self) -> MutexGuard<'_, BTreeMap<NodeId, watch::Sender<Table>>> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn open(&self, node: NodeId) -> Session<'_> {
        let key = (node, self.next_session.fetch_add(1, Ordering::Relaxed));
        Session {
            gateways: self,
            key,
        }
    }

    pub(crate) fn reports(&self) -> network::Gateways {
        self.peers.borrow().reports()
    }

    pub(crate) fn record_source<T>(&self, node: NodeId, request: &Request<T>) {
        if let Some(caller) = request.extensions().get::<Caller>() {
            let source = caller.address.ip().to_canonical();
            self.peers
                .send_if_modified(|peers| peers.sources.insert(node, source) != Some(source));
        }
    }
}

impl Peers {
    /// The newest session of a node counts.
    pub(crate) fn reports(&self) -> network::Gateways {
        self.sessions
            .iter()
            .map(|((node, _), it)| (*node, it.clone()))
            .collect()
    }
}

impl Session<'_> {
    pub(crate) fn record(&self, report: GatewayReport) {
        let insert = |peers: &mut Peers| drop(peers.sessions.insert(self.key, report.into()));
        self.gateways.peers.send_modify(insert);
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        self.gateways
            .peers
            .send_modify(|peers| drop(peers.sessions.remove(&self.key)));
    }
}
