use fleet_proto::v1::{ClusterMember, ClusterStatusResponse};
use serde::Serialize;

use super::enum_name;
use super::problem::{self, ProblemView};
use crate::output::{Block, Table};

/// `cluster status`.
#[derive(Debug, Serialize)]
pub(crate) struct ClusterView {
    cluster_id: String,
    node_id: u64,
    leader_id: u64,
    leader_address: String,
    term: u64,
    committed_index: u64,
    applied_index: u64,
    snapshot_index: u64,
    state_hash: String,
    /// The version of the route table.
    route_generation: u64,
    version: String,
    /// The version of the stored and replicated data that the cluster writes.
    format_level: u32,
    #[serde(skip_serializing_if = "String::is_empty")]
    network: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    indirect_paths: Vec<String>,
    ca_fingerprints: Vec<String>,
    /// The progress of replacing the cluster's CA. Empty if no replacement is in progress.
    rotation: String,
    /// The number of restores and recoveries, each of which has started a new Raft log.
    generation: u64,
    /// The id of the cluster whose backup this one was restored from, or empty.
    restored_from: String,
    members: Vec<MemberView>,
    problems: Vec<String>,
    /// The same problems as `problems`, with their node, kind and start time.
    problem_details: Vec<ProblemView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct MemberView {
    node_id: u64,
    name: String,
    address: String,
    raft_role: String,
    matched_index: u64,
}

impl From<&ClusterMember> for MemberView {
    fn from(member: &ClusterMember) -> Self {
        Self {
            node_id: member.node_id,
            name: member.name.clone(),
            address: member.address.clone(),
            raft_role: enum_name(member.raft_role().as_str_name(), "RAFT_ROLE_").to_lowercase(),
            matched_index: member.matched_index,
        }
    }
}

impl From<&ClusterStatusResponse> for ClusterView {
    fn from(status: &ClusterStatusResponse) -> Self {
        Self {
            cluster_id: status.cluster_id.clone(),
            node_id: status.node_id,
            leader_id: status.leader_id,
            leader_address: status.leader_address.clone(),
            term: status.term,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            snapshot_index: status.snapshot_index,
            state_hash: status.state_hash.clone(),
            route_generation: status.route_generation,
            version: status.version.clone(),
            format_level: status.format_level,
            network: status.network.clone(),
            indirect_paths: status.indirect_paths.clone(),
            ca_fingerprints: status.authorities.clone(),
            rotation: status.rotation.clone(),
            generation: status.generation,
            restored_from: status.restored_from.clone(),
            members: status.members.iter().map(MemberView::from).collect(),
            problems: status.problems.clone(),
            notes: status.notes.clone(),
            problem_details: status.problem_details.iter().map(Into::into).collect(),
        }
    }
}

impl ClusterView {
    pub(crate) fn text(&self) -> String {
        let leader = match self.leader_id {
            0 => "none".to_owned(),
            id => format!("node {id} at {}", self.leader_address),
        };
        let mut block = Block::default();
        block.row("cluster", &self.cluster_id);
        if !self.restored_from.is_empty() {
            block.row("restored from", format!("cluster {}", self.restored_from));
        }
        if self.generation > 0 {
            block.row("generation", self.generation);
        }
        block.row("leader", leader);
        block.row("term", self.term);
        block.row("committed", self.committed_index);
        block.row("applied", self.applied_index);
        block.row("snapshot", self.snapshot_index);
        block.row("state hash", &self.state_hash);
        for fingerprint in &self.ca_fingerprints {
            block.row("ca fingerprint", fingerprint);
        }
        block.optional_row("ca rotation", &self.rotation);
        block.row("format level", self.format_level);
        block.optional_row("network", &self.network);
        block.row("route generation", self.route_generation);
        block.row(
            "answered by",
            format!("node {}, version {}", self.node_id, self.version),
        );
        let matched = |member: &MemberView| Some(member.matched_index).filter(|index| *index > 0);
        let members = Table::ruled(&self.members)
            .right("node", |member| member.node_id)
            .column("name", |member| &member.name)
            .column("address", |member| &member.address)
            .column("role", |member| &member.raft_role)
            .right("matched", |member| super::or_empty(matched(member)));
        let mut out = format!("{}\nMembers:\n{}", block.render(), members.render());
        out += &super::bullets_below("\nIndirect paths:\n", &self.indirect_paths);
        out + &problem::section(&self.problem_details, &self.problems)
    }
}
