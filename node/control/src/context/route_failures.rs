//! The routes that an ingress cannot serve, and their descriptions for users.

use std::collections::{BTreeMap, HashMap};

use fleet_model::{
    State,
    ids::{NodeId, ServiceName},
    manifest::Manifest,
    port::{Protocol, TransportPort},
};
use fleet_proto::internal::{ListenError, ListenPort};

/// Which routes one ingress can serve, as reported by its process that currently accepts
/// connections.
#[derive(Clone, Debug)]
pub(crate) enum IngressSupport {
    /// Version 0.1.0, which has neither balancers nor TLS to frontends.
    Outdated,
    /// For each port of a balancer that could not be opened, the reason.
    Current(HashMap<ListenPort, String>),
}

impl IngressSupport {
    /// `supported`: the ingress reports that it has balancers and TLS to frontends.
    pub(crate) fn new(supported: bool, errors: &[ListenError]) -> Self {
        let error = |error: &ListenError| Some((error.port?, error.message.clone()));
        match supported {
            true => Self::Current(errors.iter().filter_map(error).collect()),
            false => Self::Outdated,
        }
    }

    fn of_port(&self, port: TransportPort) -> Option<String> {
        let reason = match self {
            Self::Outdated => "its fleetd is too old for balancers; upgrade it".to_owned(),
            Self::Current(errors) => {
                let error = errors.get(&listen_port(port))?;
                format!("{error}; choose another with fleet balancers move")
            }
        };
        Some(format!("cannot listen on port {port}: {reason}"))
    }

    fn of_tls(&self, service: &ServiceName) -> Option<String> {
        let reason = "its fleetd is too old for ports with TLS; upgrade it";
        matches!(self, Self::Outdated)
            .then(|| format!("returns 503 for service {service}: {reason}"))
    }
}

pub(crate) fn listen_port(port: TransportPort) -> ListenPort {
    ListenPort {
        number: port.number.into(),
        udp: port.protocol == Protocol::Udp,
    }
}

/// The ingresses that cannot serve every route.
#[derive(Clone, Debug, Default)]
pub(crate) struct RouteFailures(BTreeMap<NodeId, IngressSupport>);

impl RouteFailures {
    pub(crate) fn record(&mut self, node: NodeId, support: IngressSupport) {
        match support {
            IngressSupport::Current(errors) if errors.is_empty() => self.0.remove(&node),
            support => self.0.insert(node, support),
        };
    }

    /// Returns one message for each ingress that does not listen on a port.
    pub(crate) fn of_port(&self, state: &State, port: TransportPort) -> Vec<String> {
        self.describe(state, |support| support.of_port(port))
    }

    /// Returns one message for each service with TLS and each ingress that cannot reach it.
    pub(crate) fn of_tls(&self, state: &State, manifest: &Manifest) -> Vec<String> {
        let of_service = |name| self.describe(state, |support| support.of_tls(name));
        tls_services(manifest).flat_map(of_service).collect()
    }

    /// Returns the first failure of each ingress.
    pub(crate) fn by_node(&self, state: &State) -> BTreeMap<NodeId, String> {
        let first = |(node, support): (&NodeId, &IngressSupport)| {
            state.loaded.iter().find_map(|(key, loaded)| {
                let environment = state.environments.get(&key.environment)?;
                let ports = loaded.manifest.balancer_ports();
                let mut ports = ports.filter_map(|port| environment.listen_port(port.requested));
                let mut services = tls_services(&loaded.manifest);
                let failure = ports.find_map(|port| support.of_port(port));
                let failure = failure.or_else(|| services.find_map(|name| support.of_tls(name)))?;
                Some((
                    *node,
                    format!("for {}, its ingress {failure}", key.environment),
                ))
            })
        };
        self.0.iter().filter_map(first).collect()
    }

    fn describe(
        &self,
        state: &State,
        failure: impl Fn(&IngressSupport) -> Option<String>,
    ) -> Vec<String> {
        let describe = |(node, support)| {
            let name = &state.nodes.get(node)?.name;
            Some(format!("node {name} {}", failure(support)?))
        };
        self.0.iter().filter_map(describe).collect()
    }
}

fn tls_services(manifest: &Manifest) -> impl Iterator<Item = &ServiceName> {
    let services = manifest.services.iter();
    let with_tls = services.filter(|(_, service)| service.public() && service.runtime.tls);
    with_tls.map(|(name, _)| name)
}
