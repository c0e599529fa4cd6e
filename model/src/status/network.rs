//! Evaluates the probes of the gateways, and the ports that nodes have open.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use super::{Listener, Problem, ProblemKind};
use crate::{
    State,
    cluster::{
        network::{GatewayReport, PORT_FILTER_CAPABILITY, Path, Probe},
        node::{Lease, Node, Role},
    },
    ids::NodeId,
    port::TransportPort,
    route, text,
};

/// The number of nodes that one message names.
const MAX_NAMES: usize = 5;

/// The last report of each gateway that is connected to this control node.
pub type Gateways = BTreeMap<NodeId, Arc<GatewayReport>>;

/// Returns the gateways that lack a direct path to some node.
pub(super) fn with_probes(gateways: &Gateways) -> Gateways {
    gateways
        .iter()
        .filter(|(_, it)| !it.probes.is_empty())
        .map(|(id, it)| (*id, it.clone()))
        .collect()
}

/// Returns the problems of one node. `has_agent` is whether its agent reports to this control node.
pub(super) fn problems(
    state: &State,
    (gateways, with_probes): (&Gateways, &Gateways),
    node: &Node,
    has_agent: bool,
) -> Vec<Problem> {
    let problem = |kind, detail: Option<String>| Some(Problem::new(node.id, kind, detail?));

    let is_silent = has_agent && !gateways.contains_key(&node.id);
    let silent = is_silent.then(|| "its gateway is not connected to the control nodes".to_owned());
    // Opening a port does not help a node that is down.
    let is_up = node.lease == Lease::Ready;
    let all = [
        problem(ProblemKind::GatewayLost, silent),
        problem(
            ProblemKind::NodeUnreachable,
            unreachable(state, with_probes, node).filter(|_| is_up),
        ),
        problem(ProblemKind::PortsOpen, open_ports(state, node)),
    ];
    all.into_iter().flatten().collect()
}

/// Describes the pairs of nodes that connect, but not directly.
#[must_use]
pub fn indirect_paths(state: &State, gateways: &Gateways) -> Vec<String> {
    let (mut lines, gateways) = (Vec::new(), &with_probes(gateways));
    for node in state.nodes.values() {
        let call_back = callers(state, gateways, node, |path| path == Some(Path::CallBack));
        let relay = callers(state, gateways, node, |path| {
            matches!(path, Some(Path::Relay(_)))
        });
        for (found, how) in [
            (call_back, "by call-back"),
            (relay, "through a control node"),
        ] {
            lines.extend(found.map(|(names, probe)| {
                format!(
                    "from {names} to {} {how}; for a direct path, {}",
                    node.name,
                    remedy(probe)
                )
            }));
        }
    }
    lines
}

/// Adds the purpose of those listeners of a node that belong to apps.
pub fn explain_listeners(state: &State, node: &Node, listeners: &mut [Listener]) {
    let on_node = |address: &str, port: TransportPort| {
        let number = address.rsplit_once(':')?.1.parse().ok()?;
        Some(TransportPort { number, ..port })
    };
    let mut purposes = BTreeMap::new();
    for key in state
        .environments
        .keys()
        .filter(|_| node.has(Role::Ingress))
    {
        let balancers = route::environment(state, key)
            .into_iter()
            .flat_map(|it| it.balancers);
        purposes
            .extend(balancers.map(|(port, it)| (port, format!("balancer {} of {key}", it.name))));
    }
    let frontends = state.frontends_on(node.id).filter(|it| it.is_live());
    let frontends = frontends.map(|it| {
        (
            &it.observed,
            format!("service {} of {}", it.service, it.loaded.environment),
        )
    });
    let resources = state.resources_on(node.id);
    let resources = resources.map(|(it, process)| {
        (
            &process.observed,
            format!("resource {} of {}", it.key.name, it.key.environment),
        )
    });
    for (observed, purpose) in frontends.chain(resources) {
        let main = observed
            .address
            .iter()
            .filter_map(|it| on_node(it, TransportPort::tcp(0)));
        let extra = observed
            .ports
            .iter()
            .filter_map(|(port, it)| on_node(it, *port));
        purposes.extend(main.chain(extra).map(|port| (port, purpose.clone())));
    }
    for listener in listeners.iter_mut().filter(|it| it.purpose.is_empty()) {
        let port = TransportPort {
            number: listener
                .address
                .parse()
                .map_or(0, |it: SocketAddr| it.port()),
            protocol: listener.protocol,
        };
        listener.purpose = purposes
            .get(&port)
            .map_or("another program", String::as_str)
            .to_owned();
    }
}

fn unreachable(state: &State, gateways: &Gateways, node: &Node) -> Option<String> {
    let (names, probe) = callers(state, gateways, node, |path| path.is_none())?;
    Some(format!(
        "{names} cannot connect to its gateway ({}); {}",
        probe.error,
        remedy(probe)
    ))
}

/// Returns the names of the nodes whose path to `target` is `selected`, and the probe of the first.
fn callers<'a>(
    state: &State,
    gateways: &'a Gateways,
    target: &Node,
    selected: fn(Option<Path>) -> bool,
) -> Option<(String, &'a Probe)> {
    let found = gateways.iter().filter_map(|(id, report)| {
        let probe = report
            .probes
            .get(&target.id)
            .filter(|it| selected(it.path))?;
        Some((state.nodes.get(id)?.name.as_str(), probe))
    });
    let (names, probes): (Vec<_>, Vec<_>) = found.unzip();
    Some((text::list(names, MAX_NAMES), probes.first()?))
}

fn remedy(probe: &Probe) -> String {
    let (host, port) = probe.address.rsplit_once(':').unwrap_or_default();
    match probe
        .address
        .parse()
        .is_ok_and(|it: SocketAddr| it.ip().is_loopback())
    {
        true => format!("set its api_listen or advertise to another address than {host}"),
        false => format!("open TCP port {port} of {host}"),
    }
}

/// Only firewall rules can close the ports of a process in the node's network.
fn open_ports(state: &State, node: &Node) -> Option<String> {
    let reason = &node
        .capability(PORT_FILTER_CAPABILITY)
        .filter(|it| !it.enforced)?
        .detail;
    let mut frontends = state
        .frontends_on(node.id)
        .filter(|it| it.is_live() && it.has_address());
    let has_plain = frontends.any(|it| !state.has_own_network(&it.loaded, &it.service))
        || state
            .resources_on(node.id)
            .any(|(it, _)| it.definition.image.is_none());
    has_plain.then(|| format!("other machines can connect to its plain processes: {reason}"))
}
