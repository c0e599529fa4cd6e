use std::collections::BTreeMap;

use fleet_proto::v1::{Capability, IngressState, Node, NodeDescription};
use serde::Serialize;

use super::data_move::MoveView;
use super::problem::{self, ProblemView};
use super::{List, bullets_below, enum_name, or_empty, role_names};
use crate::output::{Block, Table, Time};

/// `node list`.
pub(crate) type NodeList = List<NodeView>;

#[derive(Debug, Serialize)]
pub(crate) struct NodeView {
    id: u64,
    name: String,
    address: String,
    state: String,
    roles: Vec<String>,
    raft_role: String,
    frontends: u32,
    version: String,
    labels: BTreeMap<String, String>,
    /// "promoted" or "demoted" if an operator has set whether the node votes in Raft, and otherwise
    /// empty.
    vote: String,
    last_seen: Time,
    joined: Time,
    /// How far the node's clock is ahead of the median of all nodes.
    clock_offset_ms: Option<i64>,
    problem_details: Vec<ProblemView>,
    memory_bytes_offered: Option<u64>,
    memory_bytes_expected: Option<u64>,
    memory_bytes_used: Option<u64>,
    cpu_millicores_used: Option<u32>,
    disk_bytes: Option<u64>,
    disk_bytes_used: Option<u64>,
    #[serde(skip)]
    cpu_millicores: u32,
}

impl From<&Node> for NodeView {
    fn from(node: &Node) -> Self {
        Self {
            id: node.id,
            name: node.name.clone(),
            address: node.address.clone(),
            state: enum_name(node.state().as_str_name(), "NODE_STATE_"),
            roles: role_names(&node.roles),
            raft_role: enum_name(node.raft_role().as_str_name(), "RAFT_ROLE_").to_lowercase(),
            frontends: node.frontends,
            version: node.version.clone(),
            labels: node.labels.clone(),
            vote: node.vote.clone(),
            last_seen: Time(node.last_seen),
            joined: Time(node.joined),
            clock_offset_ms: node.clock_offset_ms,
            memory_bytes_offered: node.memory_bytes_offered,
            memory_bytes_expected: node.memory_bytes_expected,
            memory_bytes_used: node.memory_bytes_used,
            cpu_millicores_used: node.cpu_millicores_used,
            disk_bytes: node.disk_bytes,
            disk_bytes_used: node.disk_bytes_used,
            cpu_millicores: node.cpu_millicores,
            problem_details: node.problem_details.iter().map(Into::into).collect(),
        }
    }
}

impl NodeList {
    pub(crate) fn text(&self) -> String {
        let table = Table::ruled(&self.0)
            .right("id", |node| node.id)
            .column("name", |node| &node.name)
            .column("state", |node| &node.state)
            .column("raft", |node| &node.raft_role)
            .column("roles", |node| node.roles.join(", "))
            .right("frontends", |node| node.frontends)
            .column("address", |node| &node.address)
            .column("last seen", |node| node.last_seen)
            .column("version", |node| &node.version)
            .right("memory", |node| {
                or_empty(
                    node.memory_bytes_used
                        .zip(node.memory_bytes_offered)
                        .map(|(used, all)| format!("{}/{} MiB", used >> 20, all >> 20)),
                )
            })
            .right("cpu", |node| {
                percent(
                    node.cpu_millicores_used.map(u64::from),
                    Some(node.cpu_millicores.into()),
                )
            })
            .right("disk", |node| {
                percent(node.disk_bytes_used, node.disk_bytes)
            });
        let problems = self.0.iter().flat_map(|node| &node.problem_details);
        table.render() + &problem::section(problems, &[])
    }
}

fn percent(part: Option<u64>, all: Option<u64>) -> String {
    let share = part
        .zip(all)
        .and_then(|(part, all)| (100 * part).checked_div(all));
    or_empty(share.map(|it| format!("{it}%")))
}

/// `node describe`.
#[derive(Debug, Serialize)]
pub(crate) struct NodeDescriptionView {
    #[serde(flatten)]
    node: NodeView,
    hostname: String,
    architecture: String,
    kernel: String,
    /// The address at which the node's frontends are reached.
    advertise_host: String,
    cpu_millicores: u32,
    /// The `_placed` fields are the total CPU and memory requests of the frontends on this node.
    cpu_millicores_placed: u32,
    memory_bytes: u64,
    memory_bytes_placed: u64,
    capabilities: Vec<CapabilityView>,
    #[serde(skip_serializing_if = "String::is_empty")]
    gateway: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    public_listeners: Vec<ListenerView>,
    ingress: Option<IngressView>,
    /// The current problems as plain sentences. `node.problem_details` has structured entries.
    problems: Vec<String>,
    /// For a draining node: the remaining frontends and what each waits for.
    left: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    moves: Vec<MoveView>,
    /// For a draining node: the time at which the remaining frontends are stopped.
    drain_until: Time,
    certificate_expires: Time,
}

#[derive(Debug, Serialize)]
struct CapabilityView {
    name: String,
    level: String,
    text: String,
}

#[derive(Debug, Serialize)]
struct IngressView {
    /// The version of the route table that the ingress serves.
    applied_generation: u64,
    connected: bool,
    listen: Vec<String>,
    last_seen: Time,
}

impl From<&Capability> for CapabilityView {
    fn from(capability: &Capability) -> Self {
        let level = enum_name(capability.level().as_str_name(), "CAPABILITY_LEVEL_").to_lowercase();
        Self {
            name: capability.name.clone(),
            level,
            text: capability.text.clone(),
        }
    }
}

impl From<&IngressState> for IngressView {
    fn from(ingress: &IngressState) -> Self {
        Self {
            applied_generation: ingress.applied_generation,
            connected: ingress.connected,
            listen: ingress.listen.clone(),
            last_seen: Time(ingress.last_seen),
        }
    }
}

impl From<&NodeDescription> for NodeDescriptionView {
    fn from(description: &NodeDescription) -> Self {
        Self {
            node: NodeView::from(&description.node.clone().unwrap_or_default()),
            hostname: description.hostname.clone(),
            architecture: description.architecture.clone(),
            kernel: description.kernel.clone(),
            advertise_host: description.advertise_host.clone(),
            cpu_millicores: description.cpu_millicores,
            cpu_millicores_placed: description.cpu_millicores_placed,
            memory_bytes: description.memory_bytes,
            memory_bytes_placed: description.memory_bytes_placed,
            capabilities: description
                .capabilities
                .iter()
                .map(CapabilityView::from)
                .collect(),
            gateway: description.gateway.clone(),
            public_listeners: description
                .public_listeners
                .iter()
                .map(ListenerView::from)
                .collect(),
            ingress: description.ingress.as_ref().map(IngressView::from),
            problems: description.problems.clone(),
            left: description.left.clone(),
            moves: description.moves.iter().map(MoveView::from).collect(),
            drain_until: Time(description.drain_until),
            certificate_expires: Time(description.certificate_expires),
        }
    }
}

#[derive(Clone, Debug, Serialize)]
struct ListenerView {
    address: String,
    protocol: String,
    purpose: String,
}

impl From<&fleet_proto::v1::PublicListener> for ListenerView {
    fn from(listener: &fleet_proto::v1::PublicListener) -> Self {
        Self {
            address: listener.address.clone(),
            protocol: listener.protocol.clone(),
            purpose: listener.purpose.clone(),
        }
    }
}

impl NodeDescriptionView {
    pub(crate) fn text(&self) -> String {
        let mut out = self.properties().render();
        let mut capabilities = Block::default();
        for capability in &self.capabilities {
            capabilities.row(
                &capability.name,
                format!("{}: {}", capability.level, capability.text),
            );
        }
        if !capabilities.is_empty() {
            out.push_str(&format!("\nCapabilities:\n{}", capabilities.render()));
        }
        out += &Table::ruled(&self.public_listeners)
            .column("address", |listener| &listener.address)
            .column("protocol", |listener| &listener.protocol)
            .column("purpose", |listener| &listener.purpose)
            .render_below("\nListening on public addresses:\n");
        out += &bullets_below("\nRemaining frontends:\n", &self.left);
        let moves: Vec<String> = self.moves.iter().map(MoveView::with_environment).collect();
        out += &bullets_below("\nMoves of data:\n", &moves);
        out + &problem::section(&self.node.problem_details, &self.problems)
    }

    fn properties(&self) -> Block {
        let node = &self.node;
        let labels: Vec<String> = node
            .labels
            .iter()
            .map(|(k, v)| format!("{k}={v}"))
            .collect();
        let (cpu, memory) = (self.cpu_millicores_placed, self.memory_bytes_placed >> 20);
        let mut block = Block::default();
        block.row("id", node.id);
        block.row("name", &node.name);
        block.row("state", &node.state);
        block.row("roles", node.roles.join(", "));
        block.optional_row("deadline", self.drain_until);
        let preference = match node.vote.as_str() {
            "" => String::new(),
            preference => format!(" ({preference})"),
        };
        block.row("raft", format!("{}{preference}", node.raft_role));
        block.row("address", &node.address);
        block.optional_row("gateway", &self.gateway);
        block.row("frontends reached at", &self.advertise_host);
        block.row("labels", labels.join(", "));
        let system = [&*self.kernel, &*self.architecture];
        let system: Vec<&str> = system.into_iter().filter(|word| !word.is_empty()).collect();
        block.row("host", format!("{} ({})", self.hostname, system.join(", ")));
        block.row("version", &node.version);
        block.row("joined", node.joined);
        block.row("last seen", node.last_seen);
        if let Some(offset) = node.clock_offset_ms {
            block.row("clock offset", format!("{offset:+} ms"));
        }
        block.row("certificate until", self.certificate_expires);
        block.row("frontends", node.frontends);
        block.row(
            "cpu",
            format!("{cpu} of {} millicores placed", self.cpu_millicores),
        );
        block.row(
            "memory",
            format!("{memory} of {} MiB placed", self.memory_bytes >> 20),
        );
        if let Some((expected, offered)) = node.memory_bytes_expected.zip(node.memory_bytes_offered)
        {
            block.row(
                "memory for apps",
                format!(
                    "{} of {} MiB requested or measured",
                    expected >> 20,
                    offered >> 20
                ),
            );
        }
        if let Some(ingress) = &self.ingress {
            let state = if ingress.connected {
                ""
            } else {
                ", not connected"
            };
            let listen = ingress.listen.join(", ");
            let generation = ingress.applied_generation;
            block.row(
                "ingress",
                format!("{listen}, route generation {generation}{state}"),
            );
        }
        block
    }
}
