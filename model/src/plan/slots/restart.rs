//! A restart replaces frontends one at a time: of each service one slot has its turn.

use super::{Draft, Work, leave};
use crate::{
    State, Time,
    frontend::{Desired, Frontend, Phase},
    ids::ServiceName,
    plan::placement,
    report::{Reason, Refusal, Waiting},
    state::Group,
};

/// The slot of a service whose frontend is being replaced.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    pub(super) slot: u32,
    /// Of this service there may never be two: the old one stops before the new one starts.
    pub(super) stop_first: bool,
    /// Frontends placed before are outdated.
    since: Time,
}

/// The lowest slot that still has a frontend from before the restart.
pub(super) fn turn(
    work: &Work<'_>,
    service: &ServiceName,
    group: &Group,
    draft: &mut Draft,
) -> Option<Turn> {
    let since = *work.loaded.restarts.get(service)?;
    let outdated = |slot: &u32| {
        let mut held = work.held(group, *slot).into_iter();
        held.any(|f| f.placed < since && f.holds_slot())
    };
    let mut slots = group
        .slots()
        .take_while(|slot| *slot <= work.wanted(service))
        .filter(outdated);
    let stop_first = placement::stops_first(work.state, work.key, service);
    let slot = if stop_first {
        let slots: Vec<u32> = slots.collect();
        next_to_stop(work, service, group, (&slots, since), draft)?
    } else {
        slots.next()?
    };
    Some(Turn {
        slot,
        stop_first,
        since,
    })
}

/// Where the old frontend goes before the new one is there, nothing is risked: the last one replaced
/// must be healthy, and the next one must have a place.
fn next_to_stop(
    work: &Work<'_>,
    service: &ServiceName,
    group: &Group,
    (slots, since): (&[u32], Time),
    draft: &mut Draft,
) -> Option<u32> {
    let first = slots.first()?;
    if is_replacing(work, service, group, since, draft.now) {
        return None;
    }
    let refusals = |slot: u32| {
        let held = work.held(group, slot);
        refusals_without(work, service, &held, draft.now)
    };
    let next = slots.iter().find(|slot| refusals(**slot).is_empty());
    if next.is_none()
        && let Some(frontend) = work.held(group, *first).first()
    {
        let why = refusals(*first);
        let why: Vec<String> = why
            .iter()
            .map(|refusal| format!("{} {}", refusal.nodes, refusal.why))
            .collect();
        let why = why.join(", ");
        draft.waiting.push(Waiting {
            environment: Some(work.key.environment.clone()),
            release: Some(work.key.release.clone()),
            since,
            reason: Reason::Stuck {
                frontend: frontend.name(),
                why: format!("is not restarted, for no node could take the next one: {why}"),
            },
        });
    }
    next.copied()
}

/// Whether a frontend of the service is still ending, or one placed since the restart is not yet
/// healthy, or about to be placed.
fn is_replacing(
    work: &Work<'_>,
    service: &ServiceName,
    group: &Group,
    since: Time,
    now: Time,
) -> bool {
    let under_way = |frontend: &Frontend| {
        frontend.desired != Desired::Run
            || frontend.placed >= since && !frontend.healthy()
            // It is forgotten by this very plan, and only the next one sees that its slot is empty.
            || frontend.observed.phase.has_ended()
    };
    // Nobody waits for those of lost nodes.
    let mut known = work
        .state
        .frontends_of(work.key)
        .filter(|f| f.service == *service && f.observed.phase != Phase::Lost);
    // An empty slot that no node can fill is nobody's turn.
    let to_fill = || {
        !group.vacant(work.wanted(service)).is_empty()
            && refusals_without(work, service, &[], now).is_empty()
    };
    known.any(under_way) || to_fill()
}

/// Why no node would take another frontend of the service if `gone` were not there.
fn refusals_without(
    work: &Work<'_>,
    service: &ServiceName,
    gone: &[&Frontend],
    now: Time,
) -> Vec<Refusal> {
    let mut state = State {
        now,
        ..work.state.clone()
    };
    for frontend in gone {
        state.remove_frontend(frontend.id);
    }
    placement::refusals(&state, work.key, service)
}

impl Turn {
    pub(super) fn outdated(&self, frontend: &Frontend) -> bool {
        frontend.placed < self.since
    }

    pub(super) fn dismiss(&self, held: &[&Frontend], draft: &mut Draft) {
        for frontend in held.iter().filter(|frontend| self.outdated(frontend)) {
            leave(frontend, "it is restarted", draft);
        }
    }
}
