//! Derives the problems of nodes from what one control node knows.
//!
//! The agent and the control process of each node stream reports to every control node. A condition
//! that they reveal is listed as a problem once it has lasted for the grace period of its kind.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Follower, GRACE, Problem, ProblemKind, Report, Source,
    network::{self, Gateways},
    replication::{Lag, Progress},
};
use crate::{
    State,
    cluster::node::{LOST_AFTER, Lease, Node, Role},
    ids::NodeId,
    team::problem::Key,
    time::Millis,
};

/// Reports that are older than this are ignored.
const REPORT_LIFETIME: Millis = Millis::seconds(10);

/// The agents of a large cluster take up to this long to learn of a new control node.
const DISCOVERY_TIME: Millis = Millis::seconds(120);

/// A problem that disappears and returns within this time keeps its age. That happens, for example,
/// during a change of leader.
const RECURRENCE_WINDOW: Millis = Millis::seconds(10);

/// A clock that is off by this much is a problem. It is far more than the error of NTP or the
/// transit time of a report.
const MAX_CLOCK_OFFSET: Millis = Millis::seconds(5);

/// What a control node observes directly.
#[derive(Clone, Debug)]
pub struct View {
    pub local_node: NodeId,
    pub leader: Option<NodeId>,
    /// The replication status of each member. Used on the leader only.
    pub followers: BTreeMap<NodeId, Follower>,
    /// Nodes whose ingress is connected to the leader. Used on the leader only.
    pub ingresses: BTreeSet<NodeId>,
    /// For each ingress that cannot serve all routes, the first reason. Used on the leader only.
    pub failed_routes: BTreeMap<NodeId, String>,
    pub gateways: Gateways,
}

/// The reports that a control node has received. Every `now` is a reading of a monotonic clock.
#[derive(Debug, Default)]
pub struct Monitor {
    /// The latest report of each process, with its time of arrival.
    reports: BTreeMap<(NodeId, Source), (Report, Millis)>,
    /// The nodes whose agent has sent a report, and so knows of this control node.
    agents: BTreeSet<NodeId>,
    /// When it first looked for problems.
    started: Option<Millis>,
    progress: Progress,
    /// The age of each condition, and when it was last seen.
    ages: BTreeMap<(Option<NodeId>, ProblemKind), (Millis, Millis)>,
}

impl Monitor {
    pub fn receive(&mut self, node: NodeId, source: Source, report: Report, now: Millis) {
        if source == Source::Agent {
            self.agents.insert(node);
        }
        self.reports.insert((node, source), (report, now));
    }

    /// Drops the last report of a stream that has ended, unless a report of another stream has
    /// replaced it. `received` is the time at which the ended stream's last report arrived.
    pub fn disconnect(&mut self, node: NodeId, source: Source, received: Millis) {
        let key = (node, source);
        if self
            .reports
            .get(&key)
            .is_some_and(|(_, at)| *at == received)
        {
            self.reports.remove(&key);
        }
    }

    /// The latest report of a process, with its clock and its ages advanced to `now`.
    #[must_use]
    pub fn report(&self, node: NodeId, source: Source, now: Millis) -> Option<Report> {
        let (report, received) = self.reports.get(&(node, source))?;
        let elapsed = elapsed_between(*received, now);
        let mut report = (elapsed < REPORT_LIFETIME).then(|| report.clone())?;
        report.clock = report.clock.plus(elapsed);
        for problem in &mut report.problems {
            problem.age = Millis(problem.age.0.saturating_add(elapsed.0));
        }
        Some(report)
    }

    /// Returns the disks in the current reports of agents.
    pub fn disks(&self, now: Millis) -> impl Iterator<Item = (NodeId, super::Disk)> {
        self.reports
            .iter()
            .filter_map(move |((node, source), (report, received))| {
                let is_current =
                    *source == Source::Agent && elapsed_between(*received, now) < REPORT_LIFETIME;
                Some((*node, report.disk.filter(|_| is_current)?))
            })
    }

    /// Returns when the latest report of a process arrived.
    #[must_use]
    pub fn received(&self, node: NodeId, source: Source) -> Option<Millis> {
        self.reports.get(&(node, source)).map(|(_, at)| *at)
    }

    /// The report of a node's control process, or else that of its agent.
    #[must_use]
    pub fn node_report(&self, node: NodeId, now: Millis) -> Option<Report> {
        self.report(node, Source::Control, now)
            .or_else(|| self.report(node, Source::Agent, now))
    }

    /// Returns the milliseconds by which each clock is ahead of the median. The median is used so
    /// that a wrong local clock does not make the other clocks look wrong. With an even number of
    /// clocks, the middle value that is nearer to the leader's clock is used.
    #[must_use]
    pub fn clock_offsets(&self, state: &State, view: &View, now: Millis) -> BTreeMap<NodeId, i64> {
        let clock = |id: &NodeId| {
            let time = self.node_report(*id, now)?.clock;
            Some((*id, i64::try_from(time.0).unwrap_or(i64::MAX)))
        };
        let mut clocks: BTreeMap<_, _> = state.nodes.keys().filter_map(clock).collect();
        let mut sorted: Vec<i64> = clocks.values().copied().collect();
        sorted.sort_unstable();
        let preferred = clocks.get(&view.leader.unwrap_or(view.local_node));
        let median = [sorted.len().saturating_sub(1) / 2, sorted.len() / 2]
            .into_iter()
            .filter_map(|index| sorted.get(index).copied())
            .min_by_key(|median| preferred.map(|clock| clock.abs_diff(*median)))
            .unwrap_or_default();
        for clock in clocks.values_mut() {
            *clock = clock.saturating_sub(median);
        }
        clocks
    }

    /// The current problems, by node and kind. Their ages are only as precise as the interval
    /// between two calls.
    pub fn problems(&mut self, state: &State, view: &View, now: Millis) -> Vec<Problem> {
        self.started.get_or_insert(now);
        let mut found = self.reported(state, view, now);
        if view.leader.is_none() {
            found.push(Problem::of_cluster(
                ProblemKind::NoLeader,
                "the cluster has no leader",
            ));
        }
        let is_leader = view.leader == Some(view.local_node);
        if !is_leader {
            self.progress = Progress::default();
        }
        let isolated =
            |p: &Problem| (p.node, p.kind) == (Some(view.local_node), ProblemKind::NoQuorum);
        let leaderless = view.leader.is_none() || found.iter().any(isolated);
        let gateways = (&view.gateways, &network::with_probes(&view.gateways));
        for node in state.nodes.values().filter(|node| !node.leaving) {
            let is_peer = node.has(Role::Control) && node.id != view.local_node;
            if is_peer && is_leader {
                found.extend(self.replication(node, view, now));
            } else if is_peer && leaderless && self.report(node.id, Source::Control, now).is_none()
            {
                found.push(not_following(node, &self.unresponsive_reason(node, now)));
            }
            if is_leader && node.has(Role::Ingress) && !view.ingresses.contains(&node.id) {
                let detail = "its ingress is not connected to the leader";
                found.push(Problem::new(node.id, ProblemKind::IngressLost, detail));
            }
            if let Some(detail) = view.failed_routes.get(&node.id).filter(|_| is_leader) {
                found.push(Problem::new(node.id, ProblemKind::RouteFailed, detail));
            }
            found.extend(self.agent(state, node, now));
            found.extend(self.disk(node.id, now));
            let has_agent = self.report(node.id, Source::Agent, now).is_some();
            found.extend(network::problems(state, gateways, node, has_agent));
        }
        let offsets = self.clock_offsets(state, view, now).into_iter();
        found.extend(offsets.filter_map(|(node, offset)| wrong_clock(node, offset)));
        self.filter_past_grace_period(found, now)
    }

    /// Returns the problems in the received reports. A problem of another node than the sender
    /// counts only if the leader reports it.
    fn reported(&self, state: &State, view: &View, now: Millis) -> Vec<Problem> {
        let mut found = Vec::new();
        for &(sender, source) in self.reports.keys() {
            let is_leader = view.leader == Some(sender) && source == Source::Control;
            let accepted = |node| (is_leader || node == sender) && state.nodes.contains_key(&node);
            let report = self.report(sender, source, now).unwrap_or_default();
            let problems = report.problems.into_iter();
            found.extend(problems.filter(|problem| problem.node.is_some_and(accepted)));
        }
        found
    }

    fn replication(&mut self, node: &Node, view: &View, now: Millis) -> Option<Problem> {
        let follower = view.followers.get(&node.id).copied().unwrap_or_default();
        let (lag, age) = self.progress.check(node.id, follower, now)?;
        let (matched, behind) = (follower.matched, follower.entries_behind);
        let reason = match lag {
            Lag::Silent => self.unresponsive_reason(node, now),
            Lag::Stalled => format!("it responds, but stays at entry {matched}, {behind} behind"),
            Lag::Slow => format!("it is {behind} entries behind"),
        };
        let problem = not_following(node, &reason);
        Some(Problem { age, ..problem })
    }

    fn unresponsive_reason(&self, node: &Node, now: Millis) -> String {
        let address = &node.address;
        if self.report(node.id, Source::Control, now).is_some() {
            format!("its control process runs, but does not respond to the leader at {address}")
        } else if self.report(node.id, Source::Agent, now).is_some() {
            "its agent runs, but its control process does not respond".to_owned()
        } else {
            format!("it is down or unreachable at {address}")
        }
    }

    fn agent(&self, state: &State, node: &Node, now: Millis) -> Option<Problem> {
        let lost = |detail| Problem::new(node.id, ProblemKind::AgentLost, detail);
        if node.has(Role::Worker) {
            return (node.lease == Lease::Lost).then(|| Problem {
                age: LOST_AFTER,
                ..lost("its agent sends no heartbeats")
            });
        }
        let silent = self.report(node.id, Source::Agent, now).is_none();
        let running_for = elapsed_between(self.started.unwrap_or(now), now);
        let may_be_unaware = !self.agents.contains(&node.id) && running_for <= DISCOVERY_TIME;
        // Only a report ends an incident, and not a restart of this process.
        let key = || Key::new(ProblemKind::AgentLost, None, &node.name);
        (silent && (!may_be_unaware || state.open_incident(&key()).is_some()))
            .then(|| lost("its agent sends no reports"))
    }

    fn disk(&self, node: NodeId, now: Millis) -> Option<Problem> {
        let disk = self.node_report(node, now)?.disk;
        let disk = disk.filter(|disk| disk.is_full())?;
        let (free, total) = (disk.free_bytes >> 20, disk.total_bytes >> 20);
        let detail = format!("the disk is full: {free} of {total} MiB free in the data directory");
        Some(Problem::new(node, ProblemKind::DiskFull, detail))
    }

    /// Updates the ages, and keeps the conditions that have outlasted their grace period.
    fn filter_past_grace_period(&mut self, mut found: Vec<Problem>, now: Millis) -> Vec<Problem> {
        found.sort_by_key(|problem| (problem.node, problem.kind));
        found.dedup_by_key(|problem| (problem.node, problem.kind));
        let mut previous = std::mem::take(&mut self.ages);
        previous.retain(|_, (_, last_seen)| elapsed_between(*last_seen, now) < RECURRENCE_WINDOW);
        for problem in &mut found {
            let key = (problem.node, problem.kind);
            if let Some((age, last_seen)) = previous.remove(&key) {
                let age = Millis(age.0.saturating_add(elapsed_between(last_seen, now).0));
                problem.age = problem.age.max(age);
            }
            self.ages.insert(key, (problem.age, now));
        }
        previous.retain(|(_, kind), (age, _)| *age >= grace(*kind));
        self.ages.append(&mut previous);
        found.retain(|problem| problem.age >= grace(problem.kind));
        found
    }
}

fn elapsed_between(earlier: Millis, later: Millis) -> Millis {
    Millis(later.0.saturating_sub(earlier.0))
}

fn not_following(node: &Node, reason: &str) -> Problem {
    let detail = format!("does not follow the log: {reason}");
    Problem::new(node.id, ProblemKind::NotFollowing, detail)
}

fn wrong_clock(node: NodeId, offset: i64) -> Option<Problem> {
    let millis = offset.unsigned_abs();
    if millis < MAX_CLOCK_OFFSET.0 {
        return None;
    }
    let amount = Millis(millis).rounded();
    let direction = if offset > 0 { "ahead of" } else { "behind" };
    let detail = format!("its clock is {amount} {direction} the other nodes; check NTP");
    Some(Problem::new(node, ProblemKind::ClockOffset, detail))
}

/// Returns how long a condition must last before it is reported.
fn grace(kind: ProblemKind) -> Millis {
    use ProblemKind as Kind;
    match kind {
        // A delayed report looks like a clock that is behind.
        Kind::NotFollowing | Kind::NoQuorum | Kind::ClockOffset | Kind::NodeUnreachable => GRACE,
        Kind::AgentLost | Kind::IngressLost | Kind::GatewayLost => LOST_AFTER,
        _ => Millis(0),
    }
}
