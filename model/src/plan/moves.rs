//! Advances moves through the phases in which the leader copies nothing, and enforces their
//! deadlines.

use std::collections::BTreeSet;

use super::{Draft, Observations, ingress::Ingresses, loading};
use crate::{
    Command, State,
    app::environment::LoadedStatus,
    command::{MoveCommand, MoveStep},
    data::moves::{Move, PAUSE_DEADLINE, Phase},
    process::health::START_ATTEMPTS,
    rules::moves::{self, MAX_DELAY},
    rules::report::Reason,
    state::Group,
    time::Millis,
};

/// The number of moves that copy at once. All their data passes through the leader.
const MAX_CONCURRENT: usize = 4;

/// How long the users keep running for requests in flight. It is far shorter than the drain time of
/// a deploy, because new requests wait meanwhile, and one WebSocket would use all of it.
const IN_FLIGHT_TIME: Millis = Millis::seconds(2);

/// How long the users keep running for an ingress that has not confirmed that it holds requests.
const CONFIRM_TIME: Millis = Millis::seconds(10);

/// Workers do not confirm that links have a resource's new address. This gives them a head start
/// over the ingresses.
const LINK_TIME: Millis = Millis(250);

/// How long a move waits for its users to start.
const START_DEADLINE: Millis = Millis::seconds(300);

pub(super) fn plan(
    state: &State,
    observations: &Observations,
    ingresses: &Ingresses<'_>,
    draft: &mut Draft,
) {
    let is_active = |it: &&Move| it.phase != Phase::Waiting;
    let mut active = state.running_moves().filter(is_active).count();
    // The moves of one node run in the order of their requests.
    let mut sending = BTreeSet::new();
    for it in state.running_moves() {
        let has_turn =
            it.mirror.is_some() || sending.insert(it.from.node) && active < MAX_CONCURRENT;
        let step = failure(state, it, draft).or_else(|| match it.phase {
            Phase::Waiting => (has_turn && may_copy(state, it, draft)).then_some(MoveStep::Copy),
            Phase::Holding { route_version } => {
                is_idle(state, it, route_version, ingresses, draft).then_some(MoveStep::Stop)
            }
            Phase::Stopping => it.writer(state).is_none().then_some(MoveStep::Stopped),
            Phase::Starting => started(state, it, draft),
            Phase::Copying { .. } | Phase::Finishing | Phase::Ended => None,
        });
        active += usize::from(step == Some(MoveStep::Copy));
        draft.commands.extend(step.map(|step| {
            Command::MoveData(MoveCommand::Step {
                id: it.id,
                expected_revision: it.revision,
                step,
            })
        }));
        let percent = observations.copied_percent.get(&it.id).copied();
        let what = moves::describe(state, it, percent, draft.now);
        let reason = Reason::Move { id: it.id, what };
        draft.wait_in(Some(&it.environment), it.since, reason);
    }
}

fn failure(state: &State, it: &Move, draft: &mut Draft) -> Option<MoveStep> {
    if !it.is_undecided() {
        return None;
    }
    let reason = moves::failure(state, it).or_else(|| {
        draft
            .has_come(it.paused_at?.plus(PAUSE_DEADLINE))
            .then(|| match it.writer(state) {
                Some(name) => format!("{name} did not stop within {PAUSE_DEADLINE}"),
                None => format!("the last changes were not copied within {PAUSE_DEADLINE}"),
            })
    })?;
    Some(MoveStep::Failed { reason })
}

fn may_copy(state: &State, it: &Move, draft: &mut Draft) -> bool {
    it.delayed_since.is_none_or(|since| {
        draft.has_come(since.plus(MAX_DELAY));
        moves::obstacle(state, it, draft.now).is_none()
    })
}

/// Whether the held services have no requests left, or have had their time.
fn is_idle(
    state: &State,
    it: &Move,
    route_version: u64,
    ingresses: &Ingresses<'_>,
    draft: &mut Draft,
) -> bool {
    if !ingresses.unconfirmed(route_version).is_empty() {
        return draft.has_come(it.since.plus(CONFIRM_TIME));
    }
    let is_busy = state.loaded_in(&it.environment).any(|(key, loaded)| {
        let held = state.held_services(key, loaded);
        let mut frontends = state.frontends_of(key);
        frontends.any(|frontend| held.contains(&frontend.service) && ingresses.busy(frontend.id))
    });
    !is_busy || draft.has_come(it.since.plus(IN_FLIGHT_TIME))
}

/// Ends a move when its resource and each restarted service of the active release can serve, or
/// have failed to start.
fn started(state: &State, it: &Move, draft: &mut Draft) -> Option<MoveStep> {
    let end = |problem| Some(MoveStep::Started { problem });
    let mut volumes = it.volumes().filter_map(|id| state.volumes.get(&id));
    if let Some(outage) = volumes.find_map(|volume| state.volume_outage(volume)) {
        return end(Some(format!("it {outage}")));
    }
    let is_late = draft.has_come(it.since.plus(START_DEADLINE));
    if let Some(resource) = it.resource_key().and_then(|key| state.resources.get(&key)) {
        match (resource.healthy_process(), resource.failure(state)) {
            (Some(process), _) if draft.has_come(process.observed.since.plus(LINK_TIME)) => {}
            (_, Some(failure)) => return end(Some(failure)),
            (None, _) if is_late => {
                return end(resource.reason(state).map(|it| format!("it {it}")));
            }
            _ => return None,
        }
    }
    let down = it.restarted_services(state).find(|(key, loaded, name)| {
        loaded.status == LoadedStatus::Active
            && !state.is_paused()
            && loaded.desired.get(*name).is_some_and(|count| *count > 0)
            && state.group(key, name).map_or(0, Group::healthy) == 0
    });
    let Some((_, loaded, name)) = down else {
        return end(None);
    };
    let failed = loaded.slots.iter().find(|((service, _), slot)| {
        let last = slot.last_failure.as_ref();
        service == name
            && slot.failures >= START_ATTEMPTS
            && last.is_some_and(|failure| failure.at >= it.since)
    });
    match failed {
        Some((_, slot)) => end(Some(loading::failure(name, slot))),
        None if is_late => end(Some(format!(
            "{name} has no healthy frontend after {START_DEADLINE}"
        ))),
        None => None,
    }
}
