//! The ports of a service, and the variables of its `links`.

use std::collections::BTreeSet;

use super::{Port, Scheme, Service, binding::variable_name};
use crate::{ids::ServiceName, port::TransportPort};

/// The limit for `ports` of one service. A plain process needs a BPF program for each of its ports,
/// and a cgroup can have 64 such programs.
pub const MAX_PORTS: usize = 32;

impl Service {
    /// Returns the ports to which other services can connect, beginning with `port`.
    pub fn declared_ports(&self) -> impl Iterator<Item = TransportPort> {
        let main = self.main_port();
        let others = self.ports.iter().copied();
        main.into_iter()
            .chain(others.filter(move |port| Some(*port) != main))
    }

    /// Returns the ports besides `port` that need a port on the node, including those of health,
    /// liveness and startup checks.
    #[must_use]
    pub fn extra_ports(&self) -> BTreeSet<TransportPort> {
        let check_ports = self
            .check_ports()
            .map(|port| TransportPort::tcp(port.number));
        let all = self.ports.iter().copied().chain(check_ports);
        all.filter(|port| Some(*port) != self.main_port()).collect()
    }

    /// Returns the number of a check's port, unless it is the service's `port`.
    #[must_use]
    pub fn extra_port_number(&self, check_port: Option<&Port>) -> Option<u16> {
        let number = check_port.map(|port| port.number);
        number.filter(|number| Some(TransportPort::tcp(*number)) != self.main_port())
    }

    /// Whether a check uses TLS. `check_port` is its own port, if it has one.
    #[must_use]
    pub fn checks_with_tls(&self, check_port: Option<&Port>) -> bool {
        let port = check_port.or(self.port.as_ref());
        port.is_some_and(|port| port.scheme.uses_tls())
    }

    /// Returns the ports that checks use instead of `port`.
    pub(crate) fn check_ports(&self) -> impl Iterator<Item = &Port> {
        let liveness = self.liveness.iter().flat_map(|check| &check.port);
        let startup = self.startup.iter().flat_map(|check| &check.port);
        self.health.port.iter().chain(liveness).chain(startup)
    }

    /// Returns the scheme and the port of the URL that a link to the service has, if it has a port.
    #[must_use]
    pub fn link_port(&self) -> Option<(String, TransportPort)> {
        let port = self.declared_ports().next()?;
        let scheme = match self.port.as_ref().map(|port| port.scheme) {
            Some(Scheme::Http | Scheme::Grpc) => "http".to_owned(),
            Some(Scheme::Https | Scheme::SecureGrpc) => "https".to_owned(),
            None => port.protocol.to_string(),
        };
        Some((scheme, port))
    }

    /// Returns each service of `links` with the name of its variable, such as `MY_API_URL`.
    pub(crate) fn link_variables(&self) -> impl Iterator<Item = (&ServiceName, String)> {
        self.links
            .iter()
            .map(|name| (name, variable_name(name.as_str(), "URL")))
    }

    fn main_port(&self) -> Option<TransportPort> {
        let port = self.port.as_ref();
        port.map(|port| TransportPort::tcp(port.number))
    }
}
