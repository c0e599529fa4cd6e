//! The ports of balancers.

use fleet_proto::v1::BalancerPort;
use serde::Serialize;

use super::List;
use crate::output::Table;

/// `balancers list`.
pub(crate) type BalancerList = List<BalancerView>;

#[derive(Debug, Serialize)]
pub(crate) struct BalancerView {
    balancer: String,
    service: String,
    /// `host:port`, followed by `/udp` for that protocol.
    endpoint: String,
    protocol: String,
    host: String,
    /// The port on which the ingresses listen.
    port: u32,
    /// The port in the manifest. `port` differs if this one was in use, or if the balancer was
    /// moved.
    requested_port: u32,
    /// The port of the service.
    target_port: u32,
    /// One message for each ingress that does not listen on the port.
    problems: Vec<String>,
}

impl From<&BalancerPort> for BalancerView {
    fn from(port: &BalancerPort) -> Self {
        let suffix = if port.protocol == "udp" { "/udp" } else { "" };
        Self {
            balancer: port.balancer.clone(),
            service: port.service.clone(),
            endpoint: format!("{}:{}{suffix}", port.host, port.port),
            protocol: port.protocol.clone(),
            host: port.host.clone(),
            port: port.port,
            requested_port: port.requested_port,
            target_port: port.target_port,
            problems: port.problems.clone(),
        }
    }
}

impl BalancerList {
    pub(crate) fn text(&self) -> String {
        Table::plain(&self.0)
            .column("BALANCER", |view| &view.balancer)
            .column("SERVICE", |view| &view.service)
            .column("ENDPOINT", |view| &view.endpoint)
            .render()
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.0.iter().map(|view| view.endpoint.clone()).collect()
    }

    /// Returns the lines about ports that differ from the manifest or could not be opened.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for view in &self.0 {
            let BalancerView {
                balancer,
                protocol,
                port,
                requested_port,
                ..
            } = view;
            if port != requested_port {
                notes.push(format!(
                    "note: balancer {balancer} listens on port {port}/{protocol} instead of {requested_port}"
                ));
            }
            notes.extend(
                view.problems
                    .iter()
                    .map(|problem| format!("warning: {problem}")),
            );
        }
        notes
    }
}
