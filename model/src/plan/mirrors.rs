//! Gives the data of a protected cluster its mirrors, replaces those that no longer serve, and
//! decides when one takes the place of its source.

use std::{cell::LazyCell, collections::BTreeMap, ops::Range};

use super::{Draft, Observations};
use crate::{
    State, Time,
    cluster::node::{Lease, Node},
    command::{Command, MirrorStep, ProtectionChange},
    data::{
        mirror::{MAX_AGE, Mirror, Phase, interval_after},
        moves::Space,
    },
    ids::{EnvironmentKey, VolumeId},
    placement::{mirrors, moves::VolumeGroup},
    process::replication::Mode,
    time::Millis,
};

/// How long a node must have been lost. A fail-over loses writes, and a node that returns loses none.
const CLOSE_AFTER: Millis = Millis::seconds(10);
/// How long a leader that has just started waits for a node. After a power cut, some boot slower.
const BOOT_SPREAD: Millis = Millis::seconds(40);
/// How long a new mirror waits for a worker to report that its base is unused.
const RELEASE_WITHIN: Millis = Millis::seconds(15);
/// A node that reboots in this time saves copying the data again.
const REPLACE_LOST_AFTER: Millis = Millis::seconds(60);

/// Checking that the node of a mirror could still run its users is a placement. With more mirrors, they take turns.
const CHECKS_PER_PLAN: usize = 20;

/// Rounds fail for a moment when a mirror is new, or a node restarts.
const REPORT_FAILURE_AFTER: Millis = Millis::seconds(20);
/// How long a new leader may take for its first round. It adds to [`MAX_AGE`].
const CONFIRM_WITHIN: Millis = Millis::seconds(2);
/// How long rounds must fail on the node of a mirror before it is replaced. A new copy may meet the
/// same error, so the time grows fourfold with each replacement.
const BROKEN_AFTER: Millis = Millis::seconds(60);

/// What one leader knows about the rounds of a mirror. Its times are those of a monotonic clock,
/// because cluster time can be set back.
#[derive(Clone, Debug)]
pub struct Rounds {
    /// When the last complete round began. At first, when this leader took over.
    started: Time,
    completed: u64,
    /// Whether rounds like the last keep the mirror current.
    is_quick: bool,
    /// Why rounds fail, and when the first of those began and the last ended.
    failure: Option<(String, Range<Time>)>,
    /// When the first round began that has failed on the node of the copies, if all since have.
    copy_fails_since: Option<Time>,
}

impl Rounds {
    #[must_use]
    pub fn new(now: Time) -> Self {
        Self {
            started: now,
            completed: 0,
            is_quick: false,
            failure: None,
            copy_fails_since: None,
        }
    }

    pub fn completed(&mut self, started: Time, now: Time, pause: Millis) {
        let took = now.since(started);
        self.copy_fails_since = None;
        (self.started, self.completed, self.failure) = (started, self.completed + 1, None);
        self.is_quick = took.0 + took.max(interval_after(pause)).0 < MAX_AGE.0;
        // The first may have read all files.
        if !self.is_quick && self.completed > 1 {
            self.failure = Some((format!("a replication round takes {took}"), started..now));
        }
    }

    /// `at_copy`: the node of the copies has returned the error.
    pub fn failed(&mut self, reason: String, at_copy: bool, started: Time, now: Time) {
        self.copy_fails_since = at_copy.then(|| self.copy_fails_since.unwrap_or(started));
        let since = self.failure.take().map_or(started, |(_, span)| span.start);
        self.failure = Some((reason, since..now));
    }

    /// Returns the step that makes the phase of the mirror true. Call it each second while the source
    /// has a [recent heartbeat](Observations::has_recent_heartbeat).
    #[must_use]
    pub fn step(&self, state: &State, it: &Mirror, now: Time) -> Option<MirrorStep> {
        let is_old = now.since(self.started) > MAX_AGE;
        // A silent node may have stopped writing when the mirror was still current.
        (it.source_node(state)?.lease == Lease::Ready).then_some(())?;
        let patience = Millis(BROKEN_AFTER.0 << (2 * it.former_nodes.len()));
        let reason = match (it.phase, &self.failure) {
            (Phase::Filling | Phase::Behind, None) if self.is_quick && !is_old => {
                return Some(MirrorStep::Copied);
            }
            (Phase::Current, Some((reason, _))) if is_old => reason.clone(),
            (Phase::Current, None) if is_old => {
                format!("no replication round was completed for {MAX_AGE}")
            }
            (Phase::Filling | Phase::Behind, Some((reason, span)))
                if it.failure.is_none() && span.end.since(span.start) >= REPORT_FAILURE_AFTER =>
            {
                reason.clone()
            }
            (Phase::Current, _) if it.is_unconfirmed => {
                return (self.completed > 0).then_some(MirrorStep::Copied);
            }
            (Phase::Current, _) if self.completed == 0 => {
                return (now.since(self.started) >= CONFIRM_WITHIN)
                    .then_some(MirrorStep::Unconfirmed);
            }
            (Phase::Filling | Phase::Behind, Some((_, span))) if !it.is_broken => {
                return (span.end.since(self.copy_fails_since?) >= patience)
                    .then_some(MirrorStep::Broken);
            }
            _ => return None,
        };
        Some(MirrorStep::Lagging { reason })
    }
}

impl Observations {
    /// Returns the free space of the nodes, and what the volumes use.
    #[must_use]
    pub fn space(&self) -> Space {
        let disks = self.disks.iter().filter(|(_, it)| it.total_bytes > 0);
        Space {
            free: disks
                .map(|(node, it)| (*node, it.free_bytes.saturating_sub(it.reserve())))
                .collect(),
            used: self.used_bytes.clone().into_iter().collect(),
        }
    }
}

pub(super) fn plan(state: &State, observations: &Observations, draft: &mut Draft) {
    if !state.cluster.is_protected && state.mirrors.is_empty() {
        return;
    }
    let space = observations.space();
    let handovers = handovers(state, &draft.commands);
    let (turn, turns) = draft.turn(state.mirrors.len(), CHECKS_PER_PLAN);
    for (index, it) in state.mirrors.values().enumerate() {
        let is_handed_over = handovers.values().any(|id| *id == it.id);
        if let Some(step) = step(
            state,
            observations,
            it,
            index % turns == turn,
            &space,
            draft,
        )
        .or(is_handed_over.then_some(MirrorStep::HandOver))
        {
            let change = ProtectionChange::Mirror {
                id: it.id,
                expected_revision: it.revision,
                step,
            };
            draft.commands.push(change.into());
        }
    }
    let mut volumes = state.volumes.values();
    // One at a time, so that the next choice counts this copy.
    let next = volumes.find_map(|volume| {
        (state.mirror_of(volume.id).is_none() && state.wants_mirror(volume)).then_some(())?;
        let source = state.nodes.get(&volume.node?)?;
        let group = VolumeGroup::of(state, volume);
        let is_due = group.volumes.iter().all(|it| {
            !it.is_growing() && state.wants_mirror(it) && state.mirror_of(it.id).is_none()
        });
        (is_due && source.lease == Lease::Ready && !awaits_base(state, &group, draft))
            .then_some(())?;
        Some(ProtectionChange::BeginMirror {
            volume: volume.id,
            node: group.choose_mirror(state, None, &space).ok()?.id,
        })
    });
    draft.commands.extend(next.map(Into::into));
}

/// Whether a node with an outdated copy can soon take the mirror, which saves copying all data.
fn awaits_base(state: &State, group: &VolumeGroup<'_>, draft: &mut Draft) -> bool {
    mirrors::bases(state, group.volumes[0]).any(|base| {
        let node = base.volume.node.and_then(|id| state.nodes.get(&id));
        node.filter(|it| !it.is_drained_by_user())
            .is_some_and(|node| {
                let deadline = base.since.max(node.lease_since).plus(RELEASE_WITHIN);
                node.is_rebooting()
                    || node.lease == Lease::Ready
                        && group.bases_on(state, node.id).is_none()
                        && !draft.has_come(deadline)
            })
    })
}

/// Returns the next mirror of each environment that a shutdown hands its data over to. Resources and
/// switchovers come first, so that services reach their databases while they stop and start.
fn handovers<'a>(state: &'a State, planned: &[Command]) -> BTreeMap<&'a EnvironmentKey, VolumeId> {
    let mut due = Vec::from_iter(state.mirrors.values().filter_map(|it| {
        it.source_node(state)?.handover_since()?;
        let mut sources = it
            .items
            .iter()
            .filter_map(|it| state.volumes.get(&it.source));
        let first = sources.clone().next()?;
        let is_ready = it.phase == Phase::Current && !it.is_unconfirmed && mirrors::fits(state, it);
        (is_ready && sources.all(|it| mirrors::awaits_handover(state, it)))
            .then_some((first, it.id))
    }));
    due.retain(|(source, _)| {
        let key = &source.environment;
        let mut resources = state.visible_resources(key);
        let is_planned = |key| {
            planned
                .iter()
                .any(|it| matches!(it, Command::Resource(other, _) if other == key))
        };
        let is_switching = resources.any(|it| {
            matches!(it.replication.mode, Mode::Switching | Mode::Promoting) || is_planned(&it.key)
        });
        let mut handovers = state.running_moves_in(key).filter(|it| it.mirror.is_some());
        !is_switching && !handovers.any(|it| it.is_undecided() || it.resource.is_some())
    });
    // The last of each environment wins.
    due.sort_by_key(|(source, _)| !source.kind.is_of_services());
    due.into_iter()
        .map(|(source, id)| (&source.environment, id))
        .collect()
}

fn step(
    state: &State,
    observations: &Observations,
    it: &Mirror,
    has_turn: bool,
    space: &Space,
    draft: &mut Draft,
) -> Option<MirrorStep> {
    let (node, source, fenced_since) = (
        it.node(state)?,
        it.source_node(state),
        it.fenced_since(state),
    );
    let mut wanted = it
        .items
        .iter()
        .filter_map(|it| state.volumes.get(&it.source))
        .filter(|it| state.wants_mirror(it))
        .peekable();
    let can_retire = fenced_since.is_none() && wanted.peek().is_some();
    let give_up = |successor| match can_retire {
        true => MirrorStep::Retire { successor },
        false => MirrorStep::Discard,
    };
    match (it.phase, fenced_since) {
        (Phase::Current | Phase::Behind, Some(since)) => {
            let is_due = draft.has_come(since.plus(CLOSE_AFTER))
                && !source.is_some_and(|it| may_be_booting(it, observations, draft));
            // Closing cannot be undone, and is of no use without the mirror's node.
            return (is_due && node.lease == Lease::Ready).then_some(MirrorStep::Close);
        }
        (Phase::Closing { .. }, None) => {
            return (node.lease == Lease::Lost || it.failure.is_some()).then(|| give_up(None));
        }
        (Phase::Retired, None) => {
            let is_replaced = wanted.all(|it| {
                state
                    .mirror_of(it.id)
                    .is_some_and(|it| it.phase == Phase::Current)
            });
            return is_replaced.then_some(MirrorStep::Discard);
        }
        (Phase::Closing { .. } | Phase::Retired, Some(_)) => return None,
        _ => {}
    }
    // While the source is silent, the mirror may be the last copy.
    if source.is_some_and(|it| it.lease == Lease::Suspect) {
        return None;
    }
    if source.is_none() || !mirrors::fits(state, it) {
        return Some(give_up(None));
    }
    let first = state.volumes.get(&it.items.first()?.source)?;
    let group = LazyCell::new(|| VolumeGroup::of(state, first));
    let is_unsuitable = match node.lease {
        _ if node.is_rebooting() => node.is_drained_by_user(),
        Lease::Lost => draft.has_come(node.lease_since.plus(REPLACE_LOST_AFTER)),
        Lease::Ready if node.quarantined_until() <= Some(draft.now) => {
            it.is_broken
                || (has_turn || node.draining) && group.refusal(node, &Space::default()).is_some()
        }
        _ => false,
    };
    (fenced_since.is_none() && (node.leaving || is_unsuitable)).then_some(())?;
    let successor = group
        .choose_mirror(state, Some(node.id), space)
        .ok()
        .map(|it| it.id);
    (node.leaving || successor.is_some()).then(|| give_up(successor))
}

/// Whether a lost node is expected back with all its writes.
fn may_be_booting(node: &Node, observations: &Observations, draft: &mut Draft) -> bool {
    let uptime = observations
        .uptime
        .filter(|_| !observations.workers.contains_key(&node.id));
    node.is_rebooting()
        || uptime.is_some_and(|it| !draft.has_come(observations.since.plus(BOOT_SPREAD).minus(it)))
}
