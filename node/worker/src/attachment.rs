//! How one frontend is attached to the private network.

use std::{collections::BTreeSet, net::Ipv4Addr};

use fleet_container::proxy::{ClosedHost, GatewayLinks, LinkFile, Neighbor};
use fleet_local::config::Node;
use fleet_model::{
    ids::{FrontendId, NodeId},
    port::TransportPort,
    process::assignment::{Link, neighbors},
};
use fleet_network::{files::Frontend, handoff::any_port_socket};
use fleet_wire::Wire;

/// Where a frontend listens. It is decided at its first start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub(crate) enum Binding {
    /// On the address of the node, or wherever a plain process chooses. So does a container that was
    /// first started before its cluster had the private network.
    #[default]
    #[wire(1)]
    Node,
    #[wire(2)]
    Loopback,
}

impl Binding {
    /// Returns where this machine reaches the frontend. `own` is its own address.
    pub(crate) fn host(self, own: std::net::IpAddr) -> String {
        match self {
            Self::Loopback => Ipv4Addr::LOCALHOST.to_string(),
            Self::Node => own.to_string(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attachment {
    /// What the gateway and the ingress know about it.
    pub(crate) frontend: Frontend,
    pub(crate) has_own_network: bool,
    /// The ports that firewall rules must close.
    pub(crate) exposed: BTreeSet<TransportPort>,
    pub(crate) is_agent: bool,
}

impl Attachment {
    /// Returns the file for its keepers.
    pub(crate) fn link_file(&self, caller: FrontendId, node: &Node) -> Option<LinkFile> {
        if !self.has_own_network {
            return None;
        }
        let destinations = &self.frontend.destinations;
        let links = self.frontend.loopback_ports.iter().filter_map(|port| {
            let destination = destinations
                .iter()
                .find(|it| it.name() == port.destination)?;
            Some(Link {
                hosts: destination.hosts.clone(),
                port: port.port,
                targets: vec![format!("{}:{}", Ipv4Addr::LOCALHOST, port.number)],
            })
        });
        let hosts = destinations.iter().flat_map(|it| {
            it.hosts
                .iter()
                .map(|host| (host.clone(), it.name().to_owned()))
        });
        let closed = destinations.iter().flat_map(|it| {
            it.hosts.iter().filter_map(|name| {
                Some(ClosedHost {
                    name: name.clone(),
                    open_ports: it.open_ports.clone()?,
                })
            })
        });
        let neighbors =
            neighbors(destinations, NodeId(node.identity.node_id), caller).map(|(it, process)| {
                Neighbor {
                    destination: it.name().to_owned(),
                    keeper: any_port_socket(&node.paths().port_sockets(), process),
                    fails_over: it.fails_over,
                }
            });
        let switching = destinations.iter().filter(|it| it.switching_from.is_some());
        Some(LinkFile {
            links: links.collect(),
            closed: closed.collect(),
            gateway: Some(GatewayLinks {
                socket: node.paths().gateway_socket(),
                caller,
                hosts: hosts.collect(),
                neighbors: neighbors.collect(),
                switching: switching.map(|it| it.name().to_owned()).collect(),
            }),
        })
    }
}
