//! The file in which the worker passes the links of a frontend to its keepers.

use std::collections::BTreeSet;
use std::path::PathBuf;

use fleet_model::{ids::FrontendId, port::TransportPort, process::assignment::Link};
use fleet_wire::Wire;

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct LinkFile {
    /// What the keeper relays itself. Keepers of 0.2.0 read only this field.
    #[wire(1)]
    pub links: Vec<Link>,
    /// If set, the gateway takes all TCP connections.
    #[wire(2)]
    pub gateway: Option<GatewayLinks>,
    /// The host names that refuse TCP connections, except on some ports.
    #[wire(3)]
    pub closed: Vec<ClosedHost>,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ClosedHost {
    #[wire(1)]
    pub name: String,
    #[wire(2)]
    pub open_ports: BTreeSet<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct GatewayLinks {
    #[wire(1)]
    pub socket: PathBuf,
    #[wire(2)]
    pub caller: FrontendId,
    /// Each host name, with the name of its destination.
    #[wire(3)]
    pub hosts: Vec<(String, String)>,
}

impl LinkFile {
    pub(super) fn hosts(&self) -> BTreeSet<&String> {
        let of_gateway = self.gateway.iter().flat_map(|it| &it.hosts);
        let own = self.links.iter().flat_map(|link| &link.hosts);
        own.chain(of_gateway.map(|(host, _)| host)).collect()
    }

    pub(super) fn targets(&self, host: &String, port: TransportPort) -> &[String] {
        let link = self
            .links
            .iter()
            .find(|it| it.port == port && it.hosts.contains(host));
        link.map_or(&[], |link| &link.targets)
    }
}
