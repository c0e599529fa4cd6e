//! The ports of a frontend on its node, and its links to other frontends.
//!
//! Extra ports are those that a service has besides its main `port`.

use fleet_wire::Wire;

use crate::port::TransportPort;

/// The feature name that a worker reports if it supports [`Link`], [`FixedPort`], extra ports and
/// health checks of extra ports. Older workers would ignore them.
pub const PORTS_CAPABILITY: &str = "ports and links";

/// Lets a container reach a port of another service or of a resource by name.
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
