//! What the tasks of a gateway share.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::{Arc, Mutex, atomic::AtomicUsize},
};

use fleet_model::{
    cluster::{network::GatewayReport, node::Role},
    ids::{FrontendId, NodeId},
};
use tokio::{
    net::TcpStream,
    sync::{Notify, mpsc, oneshot, watch},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    dialer::Dialer,
    files::{Frontends, Nodes},
    lock,
    protocol::{Signal, Token},
    relay::Relay,
};

/// How long data for an unreachable node may stay unacknowledged. The option is not set on other
/// streams, because it also ends a connection whose receiver merely does not read (tcp(7)).
const USER_TIMEOUT_MS: u32 = 30_000;

/// The connections for [`Signal`]s, by node. The sender of one that has ended is closed.
pub(super) type Signals = watch::Sender<BTreeMap<NodeId, mpsc::Sender<Signal>>>;

pub(crate) struct Gateway {
    pub(crate) dialer: Arc<Dialer>,
    /// What is written to the file.
    pub(super) nodes: watch::Sender<Nodes>,
    tables: watch::Sender<Tables>,
    pub(crate) report: watch::Sender<GatewayReport>,
    /// The gateways that have connected to this one, and can therefore call back.
    pub(super) clients: Signals,
    /// The gateways to which this one has connected.
    pub(super) servers: Signals,
    pub(super) awaited: Mutex<HashMap<Token, oneshot::Sender<TcpStream>>>,
    /// Repeats the probes that have found no direct path.
    pub(super) probe_again: Notify,
    /// By caller and destination: the index of the next target. Each stream holds a reference.
    pub(super) turns: Mutex<HashMap<(FrontendId, String), Arc<AtomicUsize>>>,
    /// The tasks that a replaced gateway waits for.
    pub(super) tasks: TaskTracker,
    pub(super) retired: CancellationToken,
}

#[derive(Clone, Default)]
pub(super) struct Tables {
    pub(super) nodes: Arc<Nodes>,
    pub(super) frontends: Arc<Frontends>,
}

impl Tables {
    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.nodes.table.nodes.contains_key(&node)
    }

    pub(super) fn has_role(&self, node: NodeId, role: Role) -> bool {
        let member = self.nodes.table.nodes.get(&node);
        member.is_some_and(|it| it.roles.contains(&role))
    }
}

impl Gateway {
    pub(crate) fn new(dialer: Arc<Dialer>, address: String) -> Arc<Self> {
        let cluster_id = dialer.trust.credentials().name().cluster.clone();
        let mut nodes = Arc::unwrap_or_clone(dialer.nodes.get());
        if nodes.cluster_id != cluster_id || !nodes.table.nodes.contains_key(&dialer.id) {
            nodes = Nodes {
                cluster_id,
                ..Nodes::default()
            };
        }
        dialer.nodes.set(nodes.clone());
        let probes = BTreeMap::new();
        Arc::new(Self {
            dialer,
            nodes: watch::Sender::new(nodes),
            tables: watch::Sender::default(),
            report: watch::Sender::new(GatewayReport { address, probes }),
            clients: Signals::default(),
            servers: Signals::default(),
            awaited: Mutex::default(),
            probe_again: Notify::new(),
            turns: Mutex::default(),
            tasks: TaskTracker::new(),
            retired: CancellationToken::new(),
        })
    }

    /// `change` returns whether it has changed anything.
    pub(crate) fn change_nodes(&self, change: impl FnOnce(&mut Nodes) -> bool) {
        self.nodes.send_if_modified(|nodes| {
            let is_changed = !self.retired.is_cancelled() && change(nodes);
            if is_changed {
                self.dialer.nodes.set(nodes.clone());
            }
            is_changed
        });
        self.tables();
    }

    pub(super) fn retire(&self) {
        self.retired.cancel();
        self.tasks.close();
        // The lock orders this after a change that is in progress.
        let _lock = self.nodes.borrow();
        self.dialer.nodes.follow_file();
    }

    /// Returns the current tables, and wakes the tasks that depend on them if they have changed.
    pub(super) fn tables(&self) -> Tables {
        self.tables.send_if_modified(|last| {
            let (nodes, frontends) = (self.dialer.nodes.get(), self.dialer.frontends.get());
            if Arc::ptr_eq(&nodes, &last.nodes) && Arc::ptr_eq(&frontends, &last.frontends) {
                return false;
            }
            lock(&self.turns).retain(|(caller, _), _| frontends.all.contains_key(caller));
            *last = Tables { nodes, frontends };
            true
        });
        self.tables.borrow().clone()
    }

    pub(super) async fn until(&self, condition: impl FnMut(&Tables) -> bool) {
        // `self` has the sender, so this cannot fail.
        let _ = self.tables.subscribe().wait_for(condition).await;
    }

    pub(super) fn spawn(&self, work: impl Future<Output = io::Result<()>> + Send + 'static) {
        self.tasks.spawn(async move {
            if let Err(error) = work.await {
                tracing::debug!(%error, "a connection has failed");
            }
        });
    }

    /// Runs a relay whose first stream leads to `node`. Streams have no idle timeout, so they would
    /// otherwise wait a quarter of an hour for a machine that has lost power.
    pub(super) async fn run_relay(&self, relay: &mut Relay, node: NodeId) -> io::Result<()> {
        let mut is_unreachable = false;
        loop {
            let has_changed =
                move |it: &Tables| it.nodes.unreachable.contains(&node) != is_unreachable;
            tokio::select! {
                biased;
                result = relay.run(|_, _| ()) => return result,
                () = self.until(has_changed) => is_unreachable = !is_unreachable,
            }
            let timeout = if is_unreachable { USER_TIMEOUT_MS } else { 0 };
            rustix::net::sockopt::set_tcp_user_timeout(relay.streams[0].tcp(), timeout)?;
        }
    }
}
