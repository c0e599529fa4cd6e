//! Limits an increase to the frontends that fit.

use crate::{
    State,
    app::autoscaling::{Cause, Decision, Hold},
    ids::{LoadedKey, ServiceName},
    placement::{self, Effort, Placer},
};

/// A trial placement reads up to all frontends. With more, only a service that still lacks frontends
/// gets one, so a count can exceed the room by one increase.
const MANY_FRONTENDS: usize = 2_000;

/// The room that the decisions of one plan share.
#[derive(Default)]
pub(super) struct Room<'a> {
    placer: Option<Placer<'a>>,
}

impl<'a> Room<'a> {
    /// The minimum of the service applies in any case.
    pub(super) fn limit(
        &mut self,
        state: &'a State,
        key: &LoadedKey,
        service: &ServiceName,
        decision: Decision,
    ) -> Decision {
        let floor = decision.from.max(decision.bounds.min).max(1);
        if decision.to <= floor
            || state.frontends.len() > MANY_FRONTENDS
                && state
                    .group(key, service)
                    .is_some_and(|it| it.live_wanted() >= decision.from)
            || placement::fits_anywhere(state, key, service)
        {
            return decision;
        }
        let rollout = state.promotion_of(key);
        let releases = state.loaded_in(&key.environment).filter(|(it, _)| {
            *it == key || rollout.is_some_and(|rollout| rollout.is_promoting(&it.release))
        });
        let placed = releases
            .filter_map(|(it, _)| state.group(it, service))
            .map(|it| it.live_wanted())
            .sum();
        let wanted = decision.to.saturating_sub(placed);
        let placer = self
            .placer
            .get_or_insert_with(|| Placer::of(state, decision.at));
        let (nodes, refusals) = placer.place_many(key, service, wanted as usize, Effort::AnyNode);
        let frontends = wanted - nodes.len() as u32;
        let to = (decision.to - frontends).max(floor);
        if frontends == 0 || !placement::is_full(&refusals) {
            decision
        } else if to > decision.from {
            Decision { to, ..decision }
        } else {
            let each = placer
                .memory_shortage(key, service, &refusals)
                .map_or(0, |it| it.needed_bytes);
            let memory_bytes = each.saturating_mul(frontends.into());
            Decision {
                to,
                cause: Cause::Held(Hold::NoRoom {
                    frontends,
                    memory_bytes,
                }),
                queueing: None,
                ..decision
            }
        }
    }
}
