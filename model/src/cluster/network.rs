//! What the gateways and the control nodes exchange (`fleet/internal/gateway.proto`). These types
//! are derived from the replicated state but are not part of it.

use std::collections::{BTreeMap, BTreeSet};

use fleet_wire::Wire;

use crate::{cluster::node::Role, ids::NodeId};

/// A worker reports this capability if its firewall rules close the ports of plain processes.
pub const PORT_FILTER_CAPABILITY: &str = "port filter";

/// A field that nodes of 0.5.0 read, and that now has only the value `N`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Always<const N: u64>;

impl<const N: u64> fleet_wire::Value for Always<N> {
    const KIND: fleet_wire::Kind = fleet_wire::Kind::Varint;

    fn write(&self, out: &mut fleet_wire::Writer) {
        out.varint(N);
    }

    fn read(_: fleet_wire::Raw<'_>) -> fleet_wire::Result<Self> {
        Ok(Self)
    }
}

/// What one gateway must know about the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct NodeTable {
    /// Without it, 0.5.0 would open the ports of frontends to other nodes.
    #[wire(1)]
    pub is_private: Always<2>,
    /// All members, including the recipient.
    #[wire(2)]
    pub nodes: BTreeMap<NodeId, Member>,
    /// For each `APP/ENVIRONMENT` with a process on the recipient, the nodes that may connect to it.
    #[wire(3)]
    pub callers: BTreeMap<String, Callers>,
}

/// Turns the last table of a session into the next one. A session begins with an empty table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct TableChange {
    /// The entries that are new or different.
    #[wire(1, with = fleet_wire::with::or_default)]
    pub set: NodeTable,
    #[wire(2)]
    pub removed_nodes: Vec<NodeId>,
    #[wire(3)]
    pub removed_callers: Vec<String>,
}

impl NodeTable {
    pub fn apply(&mut self, change: TableChange) {
        self.nodes.extend(change.set.nodes);
        self.callers.extend(change.set.callers);
        for node in &change.removed_nodes {
            self.nodes.remove(node);
        }
        for environment in &change.removed_callers {
            self.callers.remove(environment);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Member {
    /// Its advertised host, without brackets.
    #[wire(1)]
    pub host: String,
    #[wire(2)]
    pub roles: BTreeSet<Role>,
    /// The `host:port` of its gateway. `None` if that is not connected to the sender.
    #[wire(3)]
    pub gateway: Option<String>,
    /// Without it, 0.5.0 would bypass the gateway.
    #[wire(4)]
    pub serves_frontends: Always<1>,
    /// The IP addresses from which it has connected. Behind NAT, they differ from `host`.
    #[wire(5)]
    pub sources: Vec<String>,
}

/// The nodes with a process of an environment, or of an environment that it allows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Callers {
    #[wire(1)]
    pub nodes: BTreeSet<NodeId>,
}

/// How a node reaches the gateway of another. TLS is end to end on every path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Path {
    #[wire(1)]
    Direct,
    /// The other node opens each TCP connection on request.
    #[wire(2)]
    CallBack,
    /// Both nodes connect to this control node, which copies the bytes.
    #[wire(3)]
    Relay(NodeId),
}

/// The latest result of a gateway's attempts to reach a worker.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Probe {
    /// The `host:port` that it has tried.
    #[wire(1)]
    pub address: String,
    /// `None` if no path works.
    #[wire(2)]
    pub path: Option<Path>,
    /// Why the direct path fails, such as `timed out`. Empty if it works.
    #[wire(3)]
    pub error: String,
}

/// What a gateway sends to every control node, at the start and after each change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct GatewayReport {
    /// Its own `host:port`.
    #[wire(1)]
    pub address: String,
    /// By other worker. A worker is missing until its gateway is known and has been tried.
    #[wire(2)]
    pub probes: BTreeMap<NodeId, Probe>,
}
