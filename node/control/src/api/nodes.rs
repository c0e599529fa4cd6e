//! The gRPC service `fleet.v1.Nodes`. A request with `stale` accepts this node's state without a
//! quorum.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    Command, State,
    cluster::node::{Lease, Node, Role, Vote},
    command::NodeChange,
    data::volume::{NFS_CLIENT_CAPABILITY, NFS_SERVER_CAPABILITY},
    ids::{NodeId, RequestId},
    placement::{capacity::Requested, drain},
    process::assignment::PRIVILEGED_CAPABILITY,
    status::{Problem, Source},
    status::{remaining_access, written},
    time::Millis,
};
use fleet_proto::v1::{self, CapabilityLevel, NodeRole, NodeState, nodes_server::Nodes};
use tonic::{Request, Status};

use super::{
    Api, Reply, instant, message, moves, page, problems, receipt, reply, request_id, resolve,
};
use crate::{cluster::membership, monitor};

type NodeReply = Reply<v1::ChangeNodeResponse>;

/// The live status of all nodes, evaluated once per call.
struct Health {
    problems: Vec<Problem>,
    clock_offsets: BTreeMap<NodeId, i64>,
    raft_roles: BTreeMap<NodeId, v1::RaftRole>,
}

/// The capabilities whose absence is not reported as a problem.
const OPTIONAL_CAPABILITIES: [&str; 4] = [
    "exit status after adoption",
    NFS_CLIENT_CAPABILITY,
    NFS_SERVER_CAPABILITY,
    PRIVILEGED_CAPABILITY,
];

#[tonic::async_trait]
impl Nodes for Api {
    async fn list(&self, call: Request<v1::ListNodesRequest>) -> Reply<v1::ListNodesResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let health = self.health(&state)?;
        let rows = state.nodes.values().map(|n| (page::key(n.id.0), n));
        let (nodes, next_page_token) = page::paginate(rows, request.page_size, &request.page_token);
        reply(v1::ListNodesResponse {
            quorum: Some(self.quorum(&state, &health)),
            nodes: nodes
                .into_iter()
                .map(|it| self.node(&state, &health, it))
                .collect(),
            next_page_token,
        })
    }

    async fn describe(
        &self,
        call: Request<v1::DescribeNodeRequest>,
    ) -> Reply<v1::DescribeNodeResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let id = resolve::node(&state, &request.node)?;
        let (node, health) = (state.nodes.get(&id), self.health(&state)?);
        reply(v1::DescribeNodeResponse {
            description: node.map(|node| self.description(&state, &health, node)),
        })
    }

    async fn remove(&self, call: Request<v1::RemoveNodeRequest>) -> Reply<v1::RemoveNodeResponse> {
        let request = message(call);
        let change = NodeChange::Remove {
            force: request.force,
        };
        let response = self.change_node(&request.request_id, &request.node, change);
        let receipt = response.await?.into_inner().receipt;
        reply(v1::RemoveNodeResponse { receipt })
    }

    async fn drain(&self, call: Request<v1::DrainNodeRequest>) -> NodeReply {
        let request = message(call);
        let deadline = request.deadline_ms.map(Millis);
        let change = NodeChange::Drain { deadline };
        let state = self.quorum_read().await?;
        // Otherwise the mirrors would take over during the maintenance, without the last writes.
        let has_mirrored_data = resolve::node(&state, &request.node).is_ok_and(|node| {
            let mut copying = state.mirrors.values().filter(|it| it.can_copy(&state));
            copying.any(|it| it.source_node(&state).is_some_and(|it| it.id == node))
        });
        if request.move_data || has_mirrored_data {
            return Box::pin(self.drain_with_data(request, change)).await;
        }
        self.change_node(&request.request_id, &request.node, change)
            .await
    }

    async fn undrain(&self, call: Request<v1::ChangeNodeRequest>) -> NodeReply {
        let request = message(call);
        let change = NodeChange::Undrain;
        self.change_node(&request.request_id, &request.node, change)
            .await
    }

    /// Makes the node a preferred Raft voter. With `undo`, the leader decides again.
    async fn promote(&self, call: Request<v1::ChangeNodeRequest>) -> NodeReply {
        let request = message(call);
        let change = vote(Vote::Always, request.undo);
        self.change_node(&request.request_id, &request.node, change)
            .await
    }

    /// Keeps the node a Raft learner. With `undo`, the leader decides again.
    async fn demote(&self, call: Request<v1::ChangeNodeRequest>) -> NodeReply {
        let request = message(call);
        let change = vote(Vote::Never, request.undo);
        self.change_node(&request.request_id, &request.node, change)
            .await
    }

    /// Sets how many frontends per minute may be moved for rebalancing.
    async fn set_moves(&self, call: Request<v1::SetMovesRequest>) -> NodeReply {
        let request = message(call);
        let per_minute = request.per_minute;
        let command = Command::SetRebalanceRate { per_minute };
        let outcome = self.commit_request(&request.request_id, command).await?;
        let receipt = Some(receipt::new(&outcome));
        reply(v1::ChangeNodeResponse { receipt })
    }

    async fn set_labels(&self, call: Request<v1::SetNodeLabelsRequest>) -> NodeReply {
        let request = message(call);
        let (set, unset) = (request.set, request.unset.into_iter().collect());
        let change = NodeChange::SetLabels { set, unset };
        self.change_node(&request.request_id, &request.node, change)
            .await
    }
}

impl Api {
    async fn change_node(&self, id: &str, name_or_id: &str, change: NodeChange) -> NodeReply {
        let id = request_id(id)?;
        let state = self.quorum_read().await?;
        // The id of a removed node is accepted, so that a retry of the removal gets its first
        // result.
        let node = resolve::node(&state, name_or_id)
            .or_else(|unknown| name_or_id.parse().map(NodeId).map_err(|_| unknown))?;
        let wait = matches!(change, NodeChange::Drain { .. }).then(|| v1::WaitTarget {
            goal: v1::WaitGoal::NodeDrained.into(),
            node: node.to_string(),
            since_index: state.index,
            ..v1::WaitTarget::default()
        });
        let is_removal = matches!(change, NodeChange::Remove { .. });
        let outcome = self
            .commit(&id, Command::ChangeNode { node, change })
            .await?;
        let notes = [drain::staying_data, drain::exposed_data, written::of_node]
            .into_iter()
            .filter(|_| wait.is_some());
        let notices = notes.filter_map(|note| note(&state, node)).collect();
        let mut receipt = v1::Receipt {
            wait,
            notices,
            ..receipt::new(&outcome)
        };
        if is_removal {
            receipt::warn(&mut receipt, state.kept_data_warnings(node));
            let data = fleet_model::status::notes::data_of_removed_node(&state, node);
            receipt::warn(&mut receipt, data);
            let access = state.nodes.get(&node).map(remaining_access::of_node);
            receipt::warn(&mut receipt, access);
        }
        let receipt = Some(receipt);
        reply(v1::ChangeNodeResponse { receipt })
    }

    /// Begins the moves first, so that a node whose data has no destination is not drained.
    async fn drain_with_data(&self, request: v1::DrainNodeRequest, drain: NodeChange) -> NodeReply {
        let state = self.quorum_read().await?;
        let node = resolve::node(&state, &request.node)?;
        let mut wait = v1::WaitTarget {
            goal: v1::WaitGoal::Moved.into(),
            ..v1::WaitTarget::default()
        };
        if state.movable_volumes_on(node).next().is_some() {
            let id = RequestId(format!("{}+move", request_id(&request.request_id)?.0).into());
            let outcome = self.commit(&id, moves::evacuation(self.cluster()?, &state, node));
            wait = moves::wait_target(&outcome.await?);
        }
        wait.node = node.to_string();
        let response = self.change_node(&request.request_id, &request.node, drain);
        let mut response = response.await?;
        if let Some(receipt) = &mut response.get_mut().receipt {
            receipt.wait = Some(wait);
        }
        Ok(response)
    }

    fn health(&self, state: &State) -> Result<Health, Status> {
        let context = self.cluster()?;
        Ok(Health {
            raft_roles: state
                .nodes
                .keys()
                .map(|id| (*id, membership::raft_role(context, *id)))
                .collect(),
            problems: self.node_problems(),
            clock_offsets: monitor::clock_offsets(context, state),
        })
    }

    fn quorum(&self, state: &State, health: &Health) -> v1::Quorum {
        let with = |role| {
            health
                .raft_roles
                .iter()
                .filter(move |it| *it.1 == role)
                .map(|it| *it.0)
        };
        let leader = with(v1::RaftRole::Leader).next();
        let voters: Vec<_> = with(v1::RaftRole::Voter).chain(leader).collect();
        let reports = |id: &&NodeId| self.monitor().report(**id, Source::Control).is_some();
        v1::Quorum {
            voters: voters.len() as u32,
            available: voters.iter().filter(reports).count() as u32,
            needed: voters.len() as u32 / 2 + 1,
            leader: leader
                .map(|id| resolve::node_name(state, id))
                .unwrap_or_default(),
        }
    }

    fn node(&self, state: &State, health: &Health, node: &Node) -> v1::Node {
        let own_problems = || health.problems.iter().filter(|p| p.node == Some(node.id));
        let degraded = own_problems().any(|problem| problem.kind.degrades_node());
        // `build` is the version of fleetd in the node's last status report.
        let build = |source| Some(self.monitor().report(node.id, source)?.build);
        let build = build(Source::Control).or_else(|| build(Source::Agent));
        // Only workers have a `lease`. A node without the worker role is ready if it sends status
        // reports.
        let lease = match build.is_some() && !node.has(Role::Worker) {
            true => Lease::Ready,
            false => node.lease,
        };
        let version = build.or_else(|| Some(node.facts.as_ref()?.version.clone()));
        let (facts, requested) = (
            node.facts.clone().unwrap_or_default(),
            Requested::on(state, node.id),
        );
        let memory = self.observations().memory();
        let memory = memory.last(node.id).filter(|_| lease == Lease::Ready);
        let disk = self
            .monitor()
            .report(node.id, Source::Agent)
            .and_then(|it| it.disk);
        let cpu_millicores_used = self.observations().collector().millicores(node.id);
        v1::Node {
            memory_bytes_offered: node
                .memory
                .map(|it| it.offered_bytes())
                .or(memory.map(|it| it.limit_bytes.saturating_sub(it.own_bytes))),
            memory_bytes_expected: node.memory.map(|_| requested.expected_bytes(node)),
            memory_bytes_used: memory.map(|it| it.processes.values().sum()),
            cpu_millicores_used,
            disk_bytes: disk.map(|it| it.total_bytes),
            disk_bytes_used: disk.map(|it| it.total_bytes.saturating_sub(it.free_bytes)),
            cpu_millicores: u32::try_from(facts.cpu_millicores).unwrap_or(u32::MAX),
            memory_bytes: facts.memory_bytes,
            cpu_millicores_placed: u32::try_from(requested.cpu_millicores).unwrap_or(u32::MAX),
            memory_bytes_placed: requested.memory_bytes,
            id: node.id.0,
            name: node.name.clone(),
            address: node.address.clone(),
            roles: roles_to_api(&node.roles),
            state: state_of(node, lease, degraded).into(),
            raft_role: health
                .raft_roles
                .get(&node.id)
                .copied()
                .unwrap_or_default()
                .into(),
            last_seen: self.observations().worker_last_seen(node.id).map(instant),
            joined: Some(instant(node.joined)),
            frontends: state.frontends_on(node.id).count() as u32,
            version: version.unwrap_or_default(),
            problem_details: own_problems().map(|p| problems::to_api(state, p)).collect(),
            clock_offset_ms: health.clock_offsets.get(&node.id).copied(),
            labels: node.labels.clone(),
            vote: match node.vote {
                Vote::Automatic => String::new(),
                vote => vote.as_str().to_owned(),
            },
        }
    }

    fn public_listeners(&self, state: &State, node: &Node) -> Vec<v1::PublicListener> {
        let report = self.monitor().report(node.id, Source::Agent);
        let mut listeners = report.unwrap_or_default().listeners.to_vec();
        fleet_model::status::network::explain_listeners(state, node, &mut listeners);
        let listeners = listeners.into_iter().map(|it| v1::PublicListener {
            address: it.address,
            protocol: it.protocol.to_string(),
            purpose: it.purpose,
        });
        listeners.collect()
    }

    fn description(&self, state: &State, health: &Health, node: &Node) -> v1::NodeDescription {
        // `facts` has the version, hardware and capabilities that the worker has reported.
        let facts = node.facts.clone().unwrap_or_default();
        let ingress = self.observations().ingress_status(node.id);
        // An advisory capability is one that the machine cannot enforce.
        let advisory = facts
            .capabilities
            .iter()
            .filter(|c| !c.enforced && !OPTIONAL_CAPABILITIES.contains(&c.name.as_str()))
            .map(|c| format!("{} is advisory: {}", c.name, c.detail));
        let summary = self.node(state, health, node);
        let messages = summary.problem_details.iter().map(|p| p.message.clone());
        let problems = messages.chain(advisory).collect();
        v1::NodeDescription {
            gateway: (self.monitor().gateways.reports().get(&node.id))
                .map(|it| it.address.clone())
                .unwrap_or_default(),
            public_listeners: self.public_listeners(state, node),
            hostname: node.name.clone(),
            architecture: node.architecture.clone(),
            kernel: String::new(),
            cpu_millicores: summary.cpu_millicores,
            memory_bytes: summary.memory_bytes,
            cpu_millicores_placed: summary.cpu_millicores_placed,
            memory_bytes_placed: summary.memory_bytes_placed,
            node: Some(summary),
            problems,
            capabilities: facts.capabilities.iter().map(capability).collect(),
            ingress: ingress.map(|(status, connected)| v1::IngressState {
                applied_generation: status.applied_route_version,
                connected,
                listen: Vec::new(),
                last_seen: Some(instant(status.last_seen)),
            }),
            // What is still on a draining node.
            left: match node.draining {
                true => fleet_model::status::goal::remaining_on(state, node.id),
                false => Vec::new(),
            },
            moves: (state.running_moves())
                .filter(|it| it.from.node == node.id || it.to.node == node.id)
                .map(|it| moves::to_api(self.observations(), self.now(), state, it))
                .collect(),
            drain_until: node.drain_until.map(instant),
            certificate_expires: state
                .trust
                .node_certificates
                .get(&node.id)
                .map(|certificate| instant(certificate.expires)),
            advertise_host: node
                .address
                .rsplit_once(':')
                .map_or("", |(host, _)| host)
                .to_owned(),
        }
    }
}

fn vote(vote: Vote, undo: bool) -> NodeChange {
    NodeChange::Vote(if undo { Vote::Automatic } else { vote })
}

pub(super) fn role_of(role: Role) -> NodeRole {
    match role {
        Role::Control => NodeRole::Control,
        Role::Worker => NodeRole::Worker,
        Role::Ingress => NodeRole::Ingress,
    }
}

fn state_of(node: &Node, lease: Lease, degraded: bool) -> NodeState {
    match (node.draining, lease) {
        (_, Lease::Lost) => NodeState::Lost,
        (true, _) if node.leaving => NodeState::Leaving,
        (true, _) => NodeState::Draining,
        (_, Lease::New | Lease::Ready) if degraded => NodeState::Degraded,
        (_, Lease::New) => NodeState::Joining,
        (_, Lease::Ready) => NodeState::Ready,
        (_, Lease::Suspect) => NodeState::Suspect,
    }
}

fn capability(capability: &fleet_model::cluster::node::Capability) -> v1::Capability {
    let level = if capability.enforced {
        CapabilityLevel::Enforced
    } else {
        CapabilityLevel::Advisory
    };
    v1::Capability {
        name: capability.name.clone(),
        level: level.into(),
        text: capability.detail.clone(),
    }
}

pub(super) fn roles_to_api(roles: &BTreeSet<Role>) -> Vec<i32> {
    roles.iter().map(|role| role_of(*role).into()).collect()
}
