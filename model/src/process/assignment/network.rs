//! The ports of a frontend on its node, and its links to other frontends.
//!
//! Extra ports are those that a service has besides its main `port`.

use std::collections::{BTreeMap, BTreeSet};

use fleet_wire::Wire;

use crate::{
    ids::{FrontendId, NodeId},
    port::{NodePorts, TransportPort},
};

/// The maximum number of destinations of one process.
pub const MAX_DESTINATIONS: usize = 256;

/// Each one adds a few milliseconds to the start of a container.
const MAX_NEIGHBORS: usize = 16;

/// A service or resource that a process reaches through the gateway of its node.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Destination {
    /// Its host names. The first one identifies it within an assignment.
    #[wire(1)]
    pub hosts: Vec<String>,
    /// The ports of its manifest. A container is also reached on any other TCP port.
    #[wire(2)]
    pub ports: BTreeSet<TransportPort>,
    /// Used in turn for new connections. If there is none, connections are reset.
    #[wire(3)]
    pub targets: Vec<Target>,
    /// It is a durable database. Connections end when it [has deposed](Self::has_deposed) their
    /// target, and new ones wait for a target.
    #[wire(4)]
    pub fails_over: bool,
    /// Set until its containers have started to listen. Connections to other TCP ports than these
    /// are refused, so that a program can wait for a port.
    #[wire(5, with = fleet_wire::with::wrapped)]
    pub open_ports: Option<BTreeSet<u16>>,
    /// The primary during a switchover. It is no target, but its connections stay.
    #[wire(6)]
    pub switching_from: Option<FrontendId>,
}

/// A process that serves a [`Destination`].
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Target {
    #[wire(1)]
    pub node: NodeId,
    #[wire(2)]
    pub frontend: FrontendId,
    /// The address on the node for each port that its manifest declares, including the main one.
    #[wire(3)]
    pub addresses: NodePorts,
}

/// A variable whose value contains the loopback port that the worker opens for a destination.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct LocalVariable {
    /// The [name](Destination::name) of the destination.
    #[wire(1)]
    pub destination: String,
    #[wire(2)]
    pub port: TransportPort,
    /// The worker joins these with the number of the loopback port.
    #[wire(3)]
    pub parts: Vec<String>,
}

impl LocalVariable {
    /// Returns the text that stands for the loopback port in the entrypoint of an assigned image,
    /// which the leader expands. The worker replaces it. It needs no quoting in JSON or a shell.
    #[must_use]
    pub fn placeholder(&self) -> String {
        format!("__fleet_port_{}__", self.destination)
    }
}

/// The variables of a process. Each name is in only one of the maps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessVariables {
    pub text: BTreeMap<String, String>,
    pub local: BTreeMap<String, LocalVariable>,
}

impl ProcessVariables {
    pub(crate) fn set(&mut self, name: String, value: String) {
        self.local.remove(&name);
        self.text.insert(name, value);
    }

    pub(crate) fn set_local(&mut self, name: String, value: LocalVariable) {
        self.text.remove(&name);
        self.local.insert(name, value);
    }

    /// Returns all values, with a [placeholder](LocalVariable::placeholder) for each loopback port.
    #[must_use]
    pub fn with_placeholders(&self) -> BTreeMap<String, String> {
        let local = self.local.iter();
        let local = local.map(|(name, it)| (name.clone(), it.parts.join(&it.placeholder())));
        local.chain(self.text.clone()).collect()
    }
}

impl Destination {
    /// Whether the connections to a process must end, because it is no longer the primary.
    #[must_use]
    pub fn has_deposed(&self, process: FrontendId) -> bool {
        self.fails_over
            && self.switching_from != Some(process)
            && self.targets.iter().all(|it| it.frontend != process)
    }

    #[must_use]
    pub fn name(&self) -> &str {
        self.hosts.first().map_or("", String::as_str)
    }
}

/// Returns the destinations that `caller` on `node` may reach without the gateway, each with its process.
pub fn neighbors(
    destinations: &[Destination],
    node: NodeId,
    caller: FrontendId,
) -> impl Iterator<Item = (&Destination, FrontendId)> {
    let all = destinations.iter().filter_map(move |it| {
        // With several, the gateway takes them in turn and skips one that refuses.
        let [target] = &it.targets[..] else {
            return None;
        };
        let listens = it.open_ports.as_ref().is_none_or(|it| !it.is_empty());
        (listens && target.node == node && target.frontend != caller)
            .then_some((it, target.frontend))
    });
    all.take(MAX_NEIGHBORS)
}

/// One port of a [`Destination`] that the keeper relays itself.
///
/// The names resolve to a loopback address in the container, where the keeper listens on `port` and
/// relays to a target. Links with the same first name share one address.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Link {
    /// The host names. There is at least one.
    #[wire(1)]
    pub hosts: Vec<String>,
    /// The port to which the container connects.
    #[wire(2)]
    pub port: TransportPort,
    /// The `host:port` addresses on nodes, used round-robin. If there is none, connections are
    /// reset.
    ///
    /// Unlike the rest of an assignment, they may change while the frontend runs. A change applies
    /// to new connections.
    #[wire(3)]
    pub targets: Vec<String>,
}

/// A port on the node that stays the same when the process behind it is replaced, so that
/// clients outside containers can keep the address in their environment variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum FixedPort {
    /// The worker chooses a port that other frontends avoid, and reports it in the address.
    #[wire(1)]
    Choose,
    /// A port that an earlier frontend on this node reported. The start fails if it is in use.
    #[wire(2)]
    Chosen(u16),
}
