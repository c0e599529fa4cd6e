//! Keeps a synchronous standby for each durable database, and decides when it takes over.
//!
//! The timeouts here affect only availability. Safety follows from the order of the modes
//! (docs/adr/0028-standby.md).

use super::{Draft, Observations, displacement};
use crate::{
    CauseKind, State, Time,
    cluster::node::{Lease, Node},
    command::ReplicationStep as Step,
    data::resource::{Instance, Resource, engine::TERMINATION_GRACE},
    ids::NodeId,
    process::{
        frontend::Phase,
        health::START_ATTEMPTS,
        replication::{Condition, FAIL_OVER_AFTER, Member, Mode, Report, Stream},
    },
    time::Millis,
};

/// How long commits wait for a standby that has disconnected.
const RELEASE_AFTER: Millis = Millis::seconds(5);
/// How long a primary may be reported as stalled. A busy disk recovers sooner.
const STALLED_FAIL_OVER_AFTER: Millis = Millis::seconds(20);
/// A process that has not ended this long after its stop was killed, and hangs in the kernel.
const STUCK_AFTER: Millis = Millis::seconds(TERMINATION_GRACE.as_secs() + 30);
/// How long a switchover may keep clients away.
const SWITCH_DEADLINE: Millis = Millis::seconds(10);
/// The delay before a switchover is repeated, or an unresponsive server counts as an obstacle.
const RETRY_AFTER: Millis = Millis::seconds(30);
/// A node that reboots in this time saves copying the whole database.
const REPLACE_LOST_AFTER: Millis = Millis::seconds(60);
/// How long a standby may neither copy nor stream. It may be replaying the WAL that it has.
const REPLACE_IDLE_AFTER: Millis = Millis::seconds(600);
/// How long a changed definition waits for a switchover, before the primary restarts instead.
const UPDATE_DEADLINE: Millis = Millis::seconds(240);

/// The last report about a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub report: Report,
    /// When this leader first received the same condition.
    pub since: Time,
}

impl Observations {
    /// Replaces the reports of a worker. Returns whether the planner must run.
    pub fn record_databases(&mut self, node: NodeId, reports: Vec<Report>, now: Time) -> bool {
        let before = self.databases.remove(&node).unwrap_or_default();
        let mut has_changed = before.len() != reports.len();
        let all = reports.into_iter().map(|report| {
            let same = before.iter().find(|it| {
                (it.report.process, &it.report.condition) == (report.process, &report.condition)
            });
            has_changed |= same.is_none();
            Observation {
                since: same.map_or(now, |it| it.since),
                report,
            }
        });
        self.databases.insert(node, all.collect());
        has_changed
    }

    /// Returns the report about the running process of a member, if it is from the current epoch.
    #[must_use]
    pub fn database(&self, resource: &Resource, member: Member) -> Option<&Observation> {
        let process = resource.instance(member).process.as_ref()?;
        let current = (process.id, resource.duty(process)?.epoch);
        let mut all = self.databases.get(&process.node)?.iter();
        all.find(|it| (it.report.process, it.report.condition.epoch) == current)
    }
}

/// What the leader knows about one member.
#[derive(Clone, Copy)]
struct Server<'a> {
    instance: &'a Instance,
    /// `None` if it is not placed, or its node was removed.
    node: Option<&'a Node>,
    last_heartbeat: Time,
    /// `None` also while its node is silent.
    observation: Option<&'a Observation>,
}

impl<'a> Server<'a> {
    /// Returns its condition if it answers queries.
    fn up(self) -> Option<&'a Condition> {
        Some(&self.observation?.report.condition).filter(|it| it.responds)
    }

    fn is_lost(self) -> bool {
        self.node.is_none_or(|node| node.lease == Lease::Lost)
    }

    fn is_shutting_down(self) -> bool {
        self.node
            .is_some_and(|node| node.handover_since().is_some())
    }

    fn is_draining(self) -> bool {
        self.node.is_some_and(|node| node.draining)
    }
}

struct Planner<'a> {
    state: &'a State,
    observations: &'a Observations,
    resource: &'a Resource,
    primary: Server<'a>,
    standby: Server<'a>,
    draft: &'a mut Draft,
}

/// Returns the next step of a durable resource.
pub(super) fn step(
    state: &State,
    observations: &Observations,
    resource: &Resource,
    draft: &mut Draft,
) -> Option<Step> {
    let [primary, standby] = [Member::Primary, Member::Standby].map(|member| {
        let instance = resource.instance(member);
        let node = instance
            .data_node(state)
            .and_then(|id| state.nodes.get(&id));
        let heard = node
            .and_then(|node| observations.workers.get(&node.id))
            .copied();
        let is_connected =
            node.is_some_and(|it| observations.has_recent_heartbeat(it.id, draft.now));
        Server {
            instance,
            node,
            last_heartbeat: heard.unwrap_or_default().max(observations.since),
            observation: observations
                .database(resource, member)
                .filter(|_| is_connected),
        }
    });
    let mut it = Planner {
        state,
        observations,
        resource,
        primary,
        standby,
        draft,
    };
    let step = match resource.replication.mode {
        Mode::Alone => it.update().or_else(|| it.replace()).or_else(|| it.join()),
        Mode::Joining => it
            .release()
            .or_else(|| it.update())
            .or_else(|| it.confirm()),
        Mode::InSync => it
            .release()
            .or_else(|| it.fail_over())
            .or_else(|| it.update())
            .or_else(|| it.switch()),
        Mode::Switching => it.release().or_else(|| it.finish_switch()),
        Mode::Promoting => primary.up().filter(|it| it.is_writable).map(|_| Step::Open),
        Mode::Comparing => it.compare(),
    };
    step.or_else(|| it.note_obstacle()).or_else(|| it.place())
}

impl Planner<'_> {
    /// Whether `span` has passed since `start`. If not, the planner runs again when it has.
    fn has_lasted(&mut self, start: Time, span: Millis) -> bool {
        self.draft.has_come(start.plus(span))
    }

    /// A server that has not started yet does not count, because its recovery can take long.
    fn is_stalled_for(&mut self, server: Server<'_>, span: Millis) -> bool {
        let process = server.instance.process.as_ref();
        let has_started = process
            .is_some_and(|it| matches!(it.observed.phase, Phase::Healthy | Phase::Unhealthy));
        let stalled = server
            .observation
            .filter(|it| has_started && it.report.condition.is_stalled);
        stalled.is_some_and(|it| self.has_lasted(it.since, span))
    }

    /// Returns a setting of either server with which an acknowledged commit could be lost.
    fn unsafe_setting(&self) -> Option<String> {
        [self.primary, self.standby]
            .iter()
            .find_map(|it| it.up()?.obstacle.clone())
    }

    /// With MariaDB, only the standby knows how much it still has to apply.
    fn is_near(&self) -> bool {
        let both = self.primary.up().zip(self.standby.up());
        both.is_some_and(|(primary, standby)| primary.is_near && standby.stream != Stream::Copying)
    }

    fn join(&self) -> Option<Step> {
        self.standby.instance.healthy_process()?;
        (self.is_near() && self.unsafe_setting().is_none() && !self.standby.is_shutting_down())
            .then_some(Step::Join)
    }

    fn confirm(&self) -> Option<Step> {
        self.primary.up()?.is_confirmed.then_some(Step::Confirm)
    }

    /// Needs a primary that is up, because the standby cannot take over afterwards.
    fn release(&mut self) -> Option<Step> {
        if let Some(reason) = self.unsafe_setting() {
            return Some(Step::Release { reason });
        }
        let reason = if self.resource.replication.mode == Mode::Joining
            && self.standby.up().is_none()
        {
            // The primary does not report during its checkpoint.
            let has_waited = self.has_lasted(self.resource.replication.since, RELEASE_AFTER);
            has_waited.then_some("the standby does not respond")?
        } else if self.primary.up()?.stream != Stream::Live
            && self.has_lasted(self.primary.observation?.since, RELEASE_AFTER)
        {
            "the standby is not connected"
        } else if self.is_stalled_for(self.standby, RELEASE_AFTER) {
            "the standby completes no write"
        } else if self.standby.is_lost() {
            "the node of the standby is lost"
        } else if self.standby.is_shutting_down() {
            "the node of the standby is shutting down"
        } else if self.standby.node.is_some_and(Node::is_drained_by_user) && self.has_other_node() {
            "the node of the standby is being drained"
        } else {
            return None;
        };
        Some(Step::Release {
            reason: reason.to_owned(),
        })
    }

    fn fail_over(&mut self) -> Option<Step> {
        // If WAL still arrives, only the agent is silent, for example during its upgrade.
        let is_cut_off = !matches!(self.standby.up()?.stream, Stream::Live | Stream::Copying);
        let primary = self.primary.instance;
        let phase = primary.process.as_ref().map(|it| it.observed.phase);
        let reason = if self.primary.is_lost()
            || is_cut_off && self.has_lasted(self.primary.last_heartbeat, FAIL_OVER_AFTER)
        {
            "the node of the primary does not respond"
        } else if is_cut_off && phase == Some(Phase::Unhealthy) && self.primary.up().is_none() {
            "the primary does not respond"
        } else if self
            .primary
            .observation
            .is_some_and(|it| it.report.condition.lacks_space)
        {
            "the primary waits for disk space"
        } else if self.is_stalled_for(self.primary, STALLED_FAIL_OVER_AFTER) {
            "the primary completes no write"
        } else if self.keeps_failing(primary) && !self.is_volume_full() {
            "the primary keeps failing"
        } else {
            return None;
        };
        Some(Step::Promote {
            reason: reason.to_owned(),
        })
    }

    /// A changed definition that fails is undone instead.
    fn keeps_failing(&self, instance: &Instance) -> bool {
        instance.process.is_none()
            && instance.failures >= START_ATTEMPTS
            && self.resource.fallback.is_none()
    }

    /// The standby's volume has the same size, and is as full.
    fn is_volume_full(&self) -> bool {
        let primary = self.primary.instance;
        let size = primary
            .data(self.state)
            .and_then(|it| it.size.as_ref()?.enforced_bytes());
        let mut output = primary.last_failure.iter().flat_map(|it| &it.output);
        size.is_some() && output.any(|line| line.contains("No space left"))
    }

    fn switch(&mut self) -> Option<Step> {
        let replication = &self.resource.replication;
        let is_wanted = self.primary.is_draining() && !self.standby.is_draining()
            || self.primary.instance.is_outdated();
        let is_possible = self.is_near() && !self.resource.is_sealed;
        (is_wanted
            && is_possible
            && (!replication.switch_failed || self.has_lasted(replication.since, RETRY_AFTER)))
        .then_some(Step::Switch)
    }

    fn finish_switch(&mut self) -> Option<Step> {
        if self.is_near() && self.primary.up().is_some_and(|it| it.is_confirmed) {
            return Some(Step::Promote {
                reason: "a switchover".to_owned(),
            });
        }
        self.has_lasted(self.resource.replication.since, SWITCH_DEADLINE)
            .then_some(Step::CancelSwitch)
    }

    /// A changed definition reaches the standby first.
    fn update(&mut self) -> Option<Step> {
        if self.standby.instance.is_outdated()
            && self.resource.is_ready(self.state)
            && self.primary.up().is_some()
        {
            return Some(Step::Update(Member::Standby));
        }
        let replication = &self.resource.replication;
        let is_due = self.primary.instance.is_outdated()
            && (replication.switch_failed || self.has_lasted(replication.since, UPDATE_DEADLINE));
        is_due.then_some(Step::Update(Member::Primary))
    }

    fn replace(&mut self) -> Option<Step> {
        let (standby, stream) = (self.standby.instance, self.primary.up()?.stream);
        standby.volume?;
        let process = standby
            .process
            .as_ref()
            .filter(|it| it.observed.phase >= Phase::Starting);
        let unchanged_since = self.primary.observation?.since;
        let idle_since = process
            .filter(|_| stream == Stream::Absent)
            .map(|it| it.observed.since.max(unchanged_since));
        let stopping = process.filter(|it| it.observed.phase == Phase::Stopping);
        let hangs = self.is_stalled_for(self.standby, REPLACE_LOST_AFTER)
            || stopping.is_some_and(|it| self.has_lasted(it.observed.since, STUCK_AFTER));
        let cannot_follow = self.cannot_follow();
        let replace = |reason| Some(Step::ReplaceStandby { reason });
        let reason = match self.standby.node {
            None => "its node was removed",
            Some(node) if node.is_rebooting() && !node.is_drained_by_user() => return None,
            Some(node) if node.lease == Lease::Lost => {
                let is_due = self.has_lasted(node.lease_since, REPLACE_LOST_AFTER);
                (is_due && self.has_other_node()).then_some("its node is lost")?
            }
            Some(node) if node.draining && self.has_other_node() => "its node is being drained",
            _ if hangs && self.has_other_node() => return replace(CauseKind::HungDisk.into()),
            _ if stream == Stream::Broken => "it has fallen too far behind",
            _ if cannot_follow => "it cannot continue from its data",
            _ if self.keeps_failing(standby) => "it keeps failing",
            _ => self
                .has_lasted(idle_since?, REPLACE_IDLE_AFTER)
                .then_some("it does not connect")?,
        };
        replace(reason.into())
    }

    /// A new copy may meet the same error, so each further one waits longer.
    fn cannot_follow(&mut self) -> bool {
        let delay = Millis(REPLACE_IDLE_AFTER.0 * self.resource.replication.retired.len() as u64);
        self.standby.observation.is_some_and(|it| {
            it.report.condition.stream == Stream::Broken && self.has_lasted(it.since, delay)
        })
    }

    fn has_other_node(&self) -> bool {
        self.observations
            .placer(self.state, self.draft.now)
            .can_replace_standby(self.resource)
    }

    fn place(&mut self) -> Option<Step> {
        let standby = self.standby.instance;
        let has_source = self.resource.is_ready(self.state) && self.primary.up().is_some();
        if standby.process.is_some()
            // An interrupted rewind would need a whole new copy.
            || self.standby.is_shutting_down()
            || standby.volume.is_none() && !has_source
            || standby
                .backs_off_until()
                .is_some_and(|end| !self.has_lasted(end, Millis(0)))
        {
            return None;
        }
        let mut placer = self.observations.placer(self.state, self.draft.now);
        let (state, resource) = (self.state, self.resource);
        let node = displacement::place(state, &mut placer, resource, Member::Standby, self.draft);
        node.ok().map(Step::PlaceStandby)
    }

    /// Each promotion raises the timeline. If neither server is writable on the newest one, a third
    /// has been the primary, and only the operator can decide.
    fn compare(&self) -> Option<Step> {
        let rank = |server: Server<'_>| server.up().map(|it| (it.timeline, it.is_writable));
        let (primary, standby) = (rank(self.primary)?, rank(self.standby)?);
        let newer = if standby > primary {
            Member::Standby
        } else {
            Member::Primary
        };
        (primary != standby && primary.max(standby).1).then_some(Step::Choose(newer))
    }

    fn note_obstacle(&mut self) -> Option<Step> {
        let mut obstacle = self.unsafe_setting();
        for server in [self.primary, self.standby] {
            if server.instance.process.is_none() {
                continue;
            }
            let Observation { report, since } = server.observation?;
            // A standby does not answer until its copy is complete.
            let should_answer = server.instance.healthy_process().is_some()
                || self.resource.replication.mode.waits();
            if self.is_stalled_for(server, RELEASE_AFTER) {
                let node = server.instance.node_name(self.state);
                obstacle = obstacle.or(Some(format!(
                    "its server on node {node} completes no write; check that disk"
                )));
            } else if !report.condition.responds
                && should_answer
                && self.has_lasted(*since, RETRY_AFTER)
            {
                obstacle = obstacle.or(report.condition.obstacle.clone());
            }
        }
        (obstacle != self.resource.replication.obstacle).then_some(Step::Obstruct { obstacle })
    }
}
