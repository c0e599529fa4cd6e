//! Gives the data of a protected cluster its mirrors, and closes a mirror whose source is lost.

use std::ops::Range;

use super::{Draft, Observations};
use crate::{
    State, Time,
    cluster::node::Lease,
    command::{MirrorStep, ProtectionChange},
    data::{
        mirror::{MAX_AGE, MIRROR_CAPABILITY, Mirror, Phase, interval_after},
        moves::Space,
    },
    placement::{mirrors, moves::VolumeGroup},
    time::Millis,
};

/// How long a node must have been lost. A fail-over loses writes, and a node that returns loses none.
const CLOSE_AFTER: Millis = Millis::seconds(10);
/// A node that reboots in this time saves copying the data again.
const REPLACE_LOST_AFTER: Millis = Millis::seconds(60);

/// Rounds fail for a moment when a mirror is new, or a node restarts.
const REPORT_FAILURE_AFTER: Millis = Millis::seconds(20);

/// What one leader knows about the rounds of a mirror.
#[derive(Clone, Debug)]
pub struct Rounds {
    /// When the last complete round began. At first, when this leader took over.
    started: Time,
    completed: u64,
    /// Whether rounds like the last keep the mirror current.
    is_quick: bool,
    /// Why rounds fail, and when the first of those began and the last ended.
    failure: Option<(String, Range<Time>)>,
}

impl Rounds {
    #[must_use]
    pub fn new(now: Time) -> Self {
        Self {
            started: now,
            completed: 0,
            is_quick: false,
            failure: None,
        }
    }

    pub fn completed(&mut self, started: Time, now: Time, pause: Millis) {
        let took = now.since(started);
        (self.started, self.completed, self.failure) = (started, self.completed + 1, None);
        self.is_quick = took.0 + took.max(interval_after(pause)).0 < MAX_AGE.0;
        // The first may have read all files.
        if !self.is_quick && self.completed > 1 {
            self.failure = Some((format!("a round takes {took}"), started..now));
        }
    }

    pub fn failed(&mut self, reason: String, started: Time, now: Time) {
        let since = self.failure.take().map_or(started, |(_, span)| span.start);
        self.failure = Some((reason, since..now));
    }

    /// Returns the step that makes the phase of the mirror true.
    #[must_use]
    pub fn step(&self, state: &State, it: &Mirror, now: Time) -> Option<MirrorStep> {
        let is_old = now.since(self.started) > MAX_AGE;
        // A silent node may have stopped writing when the mirror was still current.
        (it.source_node(state)?.lease == Lease::Ready).then_some(())?;
        let reason = match (it.phase, &self.failure) {
            (Phase::Filling | Phase::Behind, None) if self.is_quick && !is_old => {
                return Some(MirrorStep::Copied);
            }
            (Phase::Current, Some((reason, _))) if is_old => reason.clone(),
            (Phase::Current, None) if is_old => format!("no round was completed for {MAX_AGE}"),
            (Phase::Filling, Some((reason, span)))
                if it.failure.is_none() && span.end.since(span.start) >= REPORT_FAILURE_AFTER =>
            {
                reason.clone()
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
    for it in state.mirrors.values() {
        if let Some(step) = step(state, it, &space, draft) {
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
        (is_due && source.lease == Lease::Ready && source.supports(MIRROR_CAPABILITY))
            .then_some(())?;
        Some(ProtectionChange::BeginMirror {
            volume: volume.id,
            node: group.choose_mirror(state, None, &space).ok()?.id,
        })
    });
    draft.commands.extend(next.map(Into::into));
}

fn step(state: &State, it: &Mirror, space: &Space, draft: &mut Draft) -> Option<MirrorStep> {
    let (node, fenced_since) = (it.node(state)?, it.fenced_since(state));
    match (it.phase, fenced_since) {
        (Phase::Current | Phase::Behind, Some(since)) => {
            // Closing cannot be undone, and is of no use without the mirror's node.
            let is_due = draft.has_come(since.plus(CLOSE_AFTER)) && node.lease == Lease::Ready;
            return is_due.then_some(MirrorStep::Close);
        }
        (Phase::Closing { .. }, None) => {
            let is_stuck = node.lease == Lease::Lost || it.failure.is_some();
            return is_stuck.then_some(MirrorStep::Discard);
        }
        (Phase::Closing { .. }, Some(_)) => return None,
        _ => {}
    }
    // While the source is silent, the mirror may be the last copy.
    let source = it.source_node(state);
    if source.is_some_and(|it| it.lease == Lease::Suspect) {
        return None;
    }
    if source.is_none() || !mirrors::fits(state, it) {
        return Some(MirrorStep::Discard);
    }
    let group = VolumeGroup::of(state, state.volumes.get(&it.items.first()?.source)?);
    let is_unsuitable = match node.lease {
        Lease::Lost => draft.has_come(node.lease_since.plus(REPLACE_LOST_AFTER)),
        Lease::Ready if node.quarantined_until() <= Some(draft.now) => {
            group.mirror_refusal(node, &Space::default()).is_some()
        }
        _ => false,
    };
    let has_other_node = || group.choose_mirror(state, Some(node.id), space).is_ok();
    (fenced_since.is_none() && (node.leaving || is_unsuitable && has_other_node()))
        .then_some(MirrorStep::Discard)
}
