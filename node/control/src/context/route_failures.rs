//! The ports of balancers that an ingress cannot open, and their descriptions for users.

use std::collections::{BTreeMap, HashMap};

use fleet_model::{
    State,
    ids::NodeId,
    port::{Protocol, TransportPort},
};
use fleet_proto::internal::{ListenError, ListenPort};

/// The reason for each port that the current process of one ingress could not open.
type Errors = HashMap<ListenPort, String>;

pub(crate) fn listen_port(port: TransportPort) -> ListenPort {
    ListenPort {
        number: port.number.into(),
        udp: port.protocol == Protocol::Udp,
    }
}

/// The ingresses that cannot serve every route.
#[derive(Clone, Debug, Default)]
pub(crate) struct RouteFailures(BTreeMap<NodeId, Errors>);

impl RouteFailures {
    pub(crate) fn record(&mut self, node: NodeId, errors: &[ListenError]) {
        let entry = |error: &ListenError| Some((error.port?, error.message.clone()));
        if errors.is_empty() {
            self.0.remove(&node);
        } else {
            self.0
                .insert(node, errors.iter().filter_map(entry).collect());
        }
    }

    /// Returns one message for each ingress that does not listen on a port.
    pub(crate) fn of_port(&self, state: &State, port: TransportPort) -> Vec<String> {
        let of_node = |(node, errors)| {
            let name = &state.nodes.get(node)?.name;
            Some(format!("node {name} {}", describe(errors, port)?))
        };
        self.0.iter().filter_map(of_node).collect()
    }

    /// Returns the first failure of each ingress.
    pub(crate) fn by_node(&self, state: &State) -> BTreeMap<NodeId, String> {
        let first = |(node, errors): (&NodeId, &Errors)| {
            state.loaded.iter().find_map(|(key, loaded)| {
                let environment = state.environments.get(&key.environment)?;
                let ports = loaded.manifest.balancer_ports();
                let mut ports = ports.filter_map(|port| environment.listen_port(port.requested));
                let failure = ports.find_map(|port| describe(errors, port))?;
                Some((
                    *node,
                    format!("for {}, its ingress {failure}", key.environment),
                ))
            })
        };
        self.0.iter().filter_map(first).collect()
    }
}

fn describe(errors: &Errors, port: TransportPort) -> Option<String> {
    let error = errors.get(&listen_port(port))?;
    Some(format!(
        "cannot listen on port {port}: {error}; choose another with fleet balancers move"
    ))
}
