//! Restarts a service one slot at a time.

use super::{Draft, Reconciler, shut_down};
use crate::{
    State, Time,
    ids::ServiceName,
    placement,
    process::frontend::{Desired, Frontend, Phase},
    rollout::rolling::bounds,
    rules::report::{Reason, Refusal, list_refusals},
    state::Group,
};

/// The slot of a service whose frontend is being replaced.
#[derive(Clone, Copy)]
pub(super) struct RestartSlot {
    pub(super) slot: u32,
    /// The old frontend must stop before the new one starts.
    pub(super) stop_first: bool,
    /// Frontends placed before this time are outdated.
    since: Time,
}

/// Returns the lowest slot with a frontend from before the restart. If old frontends must stop
/// first, [`next_to_stop`] chooses among those slots instead.
pub(super) fn current_slot(
    reconciler: &Reconciler<'_>,
    service: &ServiceName,
    group: &Group,
    draft: &mut Draft,
) -> Option<RestartSlot> {
    let since = *reconciler.loaded.restarts.get(service)?;
    let outdated = |slot: &u32| {
        let mut occupants = reconciler.occupants(group, *slot).into_iter();
        occupants.any(|f| f.placed_at < since && f.holds_slot())
    };
    let mut slots = group
        .slots()
        .take_while(|slot| *slot <= reconciler.desired_count(service))
        .filter(outdated);
    let mut stop_first = placement::stops_first(reconciler.state, reconciler.key, service);
    let slot = if stop_first {
        let slots: Vec<u32> = slots.collect();
        next_to_stop(reconciler, service, group, (&slots, since), draft)?
    } else {
        let slot = slots.next()?;
        let occupants = reconciler.occupants(group, slot);
        if occupants.iter().all(|it| it.placed_at < since)
            && placement::lacks_capacity(reconciler.state, reconciler.key, service)
        {
            // The previous replacement may free room.
            if is_replacing(reconciler, service, group, since, draft.now) {
                draft.cramped.insert(reconciler.key.environment.clone());
                return None;
            }
            stop_first = makes_room(reconciler, service, group, &occupants);
        }
        slot
    };
    Some(RestartSlot {
        slot,
        stop_first,
        since,
    })
}

/// Whether `deployment.minimum` lets these frontends stop first, and their replacement fits only then.
fn makes_room(
    reconciler: &Reconciler<'_>,
    service: &ServiceName,
    group: &Group,
    occupants: &[&Frontend],
) -> bool {
    let Reconciler { state, key, .. } = *reconciler;
    let deployment = state
        .spec(key, service)
        .map(|it| it.deployment)
        .unwrap_or_default();
    let minimum = bounds(deployment, reconciler.desired_count(service)).minimum;
    // A second frontend in a slot, and one above the count, may stop in this plan too.
    let serves = |slot: &u32| state.frontends_in(group, *slot).any(Frontend::healthy);
    let serving = (1..=reconciler.desired_count(service))
        .filter(serves)
        .count() as u32;
    (!occupants.iter().any(|it| it.healthy())
        || serving > minimum && !state.is_rolling(&key.environment))
        && !placement::refusals(state, key, service).is_empty()
        && refusals_without(reconciler, service, occupants, state.now).is_empty()
}

/// Returns the next slot to restart, for a service whose old frontend must stop before the new one
/// starts. The previous replacement must be healthy, and a node must be able to take the next one.
fn next_to_stop(
    reconciler: &Reconciler<'_>,
    service: &ServiceName,
    group: &Group,
    (slots, since): (&[u32], Time),
    draft: &mut Draft,
) -> Option<u32> {
    let first = slots.first()?;
    if is_replacing(reconciler, service, group, since, draft.now) {
        return None;
    }
    let refusals = |slot: u32| {
        let occupants = reconciler.occupants(group, slot);
        refusals_without(reconciler, service, &occupants, draft.now)
    };
    let next = slots.iter().find(|slot| refusals(**slot).is_empty());
    if next.is_none()
        && let Some(frontend) = reconciler.occupants(group, *first).first()
    {
        let why = list_refusals(&refusals(*first));
        let reason = Reason::Stuck {
            frontend: frontend.name(),
            why: format!("is not restarted because no node can take its replacement: {why}"),
        };
        draft.wait(reconciler.key, since, reason);
    }
    next.copied()
}

/// Whether a replacement is in progress: an old frontend is stopping, or a new one is about to be
/// placed or not yet healthy.
fn is_replacing(
    reconciler: &Reconciler<'_>,
    service: &ServiceName,
    group: &Group,
    since: Time,
    now: Time,
) -> bool {
    let in_progress = |frontend: &Frontend| {
        frontend.desired != Desired::Run
            || frontend.placed_at >= since && !frontend.healthy()
            // This run of the planner removes an ended frontend, so only the next run sees its
            // empty slot.
            || frontend.observed.phase.has_ended()
    };
    // Lost frontends, whose node has stopped sending heartbeats, do not block the restart.
    let mut frontends = reconciler
        .state
        .frontends_of(reconciler.key)
        .filter(|f| f.service == *service && f.observed.phase != Phase::Lost);
    // An empty slot that no node can fill does not block the restart.
    let has_slot_to_fill = || {
        !group.vacant(reconciler.desired_count(service)).is_empty()
            && refusals_without(reconciler, service, &[], now).is_empty()
    };
    frontends.any(in_progress) || has_slot_to_fill()
}

/// Returns why no node would accept another frontend even after `stopped` have stopped. The result
/// is empty if a node would.
pub(super) fn refusals_without(
    reconciler: &Reconciler<'_>,
    service: &ServiceName,
    stopped: &[&Frontend],
    now: Time,
) -> Vec<Refusal> {
    let mut state = State {
        now,
        ..reconciler.state.clone()
    };
    for frontend in stopped {
        state.remove_frontend(frontend.id);
    }
    placement::refusals(&state, reconciler.key, service)
}

impl RestartSlot {
    pub(super) fn outdated(&self, frontend: &Frontend) -> bool {
        frontend.placed_at < self.since
    }

    pub(super) fn stop_outdated(&self, occupants: &[&Frontend], draft: &mut Draft) {
        for frontend in occupants.iter().filter(|frontend| self.outdated(frontend)) {
            shut_down(frontend, "it is restarted", draft);
        }
    }
}
