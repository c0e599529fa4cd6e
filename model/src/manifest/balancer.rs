//! An entry of `balancers`.

use std::collections::BTreeMap;

use fleet_wire::Wire;

use super::{Manifest, Service};
use crate::{
    ids::{BalancerName, ServiceName},
    port::TransportPort,
};

/// The maximum number of ports of all balancers of a manifest.
pub const MAX_BALANCER_PORTS: usize = 100;

/// TCP or UDP ports of the ingress that are forwarded to a service.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Balancer {
    #[wire(1)]
    pub service: ServiceName,
    /// Maps each requested port of the ingress to the port of the service, which has the same
    /// protocol. If the requested port is taken, the ingress listens on another one; see
    /// [`crate::app::environment::Environment::balancer_ports`].
    #[wire(2)]
    pub ports: BTreeMap<TransportPort, u16>,
    /// The allowed client networks. If empty, all clients are allowed.
    #[wire(3)]
    pub whitelist: Vec<String>,
}

/// One port of a balancer.
#[derive(Clone, Copy, Debug)]
pub struct BalancerPort<'a> {
    pub name: &'a BalancerName,
    pub balancer: &'a Balancer,
    pub requested: TransportPort,
    /// The port of the service.
    pub target: TransportPort,
}

impl Manifest {
    /// Returns the ports of all balancers, ordered by balancer name and requested port.
    pub fn balancer_ports(&self) -> impl Iterator<Item = BalancerPort<'_>> {
        self.balancers.iter().flat_map(|(name, balancer)| {
            let ports = balancer.ports.iter();
            ports.map(move |(&requested, &number)| BalancerPort {
                name,
                balancer,
                requested,
                target: TransportPort {
                    number,
                    ..requested
                },
            })
        })
    }

    /// Whether the ingress sends requests or connections to a service.
    #[must_use]
    pub fn is_routed(&self, service: &ServiceName) -> bool {
        self.services.get(service).is_some_and(Service::public)
            || self.balancers.values().any(|b| b.service == *service)
    }
}
