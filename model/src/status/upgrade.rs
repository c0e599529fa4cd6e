//! Decides the next step of a rolling upgrade of the cluster's nodes.

use super::{Problem, ProblemKind, Report, Source};
use crate::{
    State,
    cluster::node::{Lease, Node, Role},
    ids::NodeId,
};

/// Whether the processes of a node run the `fleetd` program that is installed on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Upgrade {
    /// All processes run the installed program.
    #[default]
    Complete,
    /// A program of this version is installed and can run, but the agent runs another one.
    Installed(String),
    /// The agent is checking the program, or replacing the other processes.
    InProgress,
    /// The installed program cannot run, for this reason.
    Failed(String),
    /// The agent runs the program, but could not replace the supervisor, for this reason.
    Incomplete(String),
}

/// What `fleet cluster upgrade` does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpgradeStep {
    /// No node is waiting for a restart.
    Done,
    /// This node is next. The program of this version is installed on it.
    Restart(NodeId, String),
    /// No node may restart until this condition has ended.
    Wait(String),
    /// The upgrade cannot continue without the operator.
    Stop(String),
}

/// What the leader knows about the nodes.
pub struct UpgradeView<'a> {
    pub leader: NodeId,
    pub report: &'a dyn Fn(NodeId, Source) -> Option<Report>,
    /// Whether the ingress of a node is connected to the leader.
    pub has_ingress: &'a dyn Fn(NodeId) -> bool,
    pub problems: &'a [Problem],
}

impl UpgradeView<'_> {
    /// Returns the next step. A node restarts only if all nodes are working, so at most one is out
    /// of service. The leader is last, so that there is only one election. `restarted` is the node
    /// of the previous step.
    #[must_use]
    pub fn next(&self, state: &State, restarted: Option<NodeId>) -> UpgradeStep {
        let mut pending = Vec::new();
        for node in state.nodes.values() {
            let name = &node.name;
            match (self.report)(node.id, Source::Agent).map(|report| report.upgrade) {
                Some(Upgrade::Failed(reason)) => {
                    return UpgradeStep::Stop(format!("node {name}: {reason}"));
                }
                // Stop only for the node that just restarted. An old supervisor does no harm, so
                // running `fleet cluster upgrade` again continues with the other nodes.
                Some(Upgrade::Incomplete(reason)) if restarted == Some(node.id) => {
                    return UpgradeStep::Stop(format!("node {name}: {reason}"));
                }
                Some(Upgrade::Installed(_)) if restarted == Some(node.id) => {
                    return UpgradeStep::Wait(format!("node {name} has not restarted yet"));
                }
                Some(Upgrade::Installed(version)) => pending.push((node.id, version)),
                Some(Upgrade::InProgress) => {
                    let unready_reason = self.unready_reason(node);
                    let unready_reason = unready_reason
                        .as_deref()
                        .unwrap_or("replacing its processes");
                    return UpgradeStep::Wait(format!("node {name}: {unready_reason}"));
                }
                Some(Upgrade::Complete | Upgrade::Incomplete(_)) | None => {}
            }
        }
        let of_node = |node: &Node| {
            Some(format!(
                "node {}: {}",
                node.name,
                self.unready_reason(node)?
            ))
        };
        let unready_reason = state.nodes.values().find_map(of_node);
        // A firewall depends on the operator, and the upgrade can be what repairs a duty.
        use ProblemKind::{DutyFailed, NoLeader, NodeUnreachable, PortsOpen};
        let problem = self.problems.iter().find(|Problem { kind, .. }| {
            *kind == NoLeader
                || kind.is_of_node() && !matches!(kind, NodeUnreachable | PortsOpen | DutyFailed)
        });
        if let Some(unready_reason) = unready_reason.or_else(|| Some(problem?.message(state))) {
            return UpgradeStep::Wait(unready_reason);
        }
        let next = pending.into_iter().min_by_key(|(id, _)| *id == self.leader);
        next.map_or(UpgradeStep::Done, |(id, version)| {
            UpgradeStep::Restart(id, version)
        })
    }

    /// Returns why a node does not work in all its roles. Unlike the problems of the cluster, this
    /// includes conditions that have only just begun.
    fn unready_reason(&self, node: &Node) -> Option<String> {
        let is_control = node.has(Role::Control);
        let sources = [
            (Source::Agent, "agent"),
            (Source::Control, "control process"),
        ];
        for (source, name) in sources.into_iter().take(1 + usize::from(is_control)) {
            let Some(report) = (self.report)(node.id, source) else {
                return Some(format!("its {name} does not report"));
            };
            // A new control process reports a problem until it has caught up with the log.
            let mut problems = report.problems.into_iter();
            if let Some(own) = problems.find(|problem| problem.node == Some(node.id)) {
                return Some(own.detail);
            }
        }
        if node.has(Role::Worker) && node.lease != Lease::Ready {
            return Some("its worker is not connected".to_owned());
        }
        let lacks_ingress = node.has(Role::Ingress) && !(self.has_ingress)(node.id);
        lacks_ingress.then(|| "its ingress is not connected".to_owned())
    }
}
