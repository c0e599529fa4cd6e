//! Queue workers often exit with 0 after a number of jobs, and expect to be started again.

use super::frontend::record;
use crate::{
    State, app::environment::Slot, cluster::event, manifest::Completion,
    process::frontend::Frontend, state::replay::Old, time::Millis,
};

/// A program that ends sooner after it became healthy has probably not worked.
const MIN_RUN_TIME: Millis = Millis::seconds(2);

/// Whether the frontend has exited with 0, and its service is neither public nor able to complete.
pub(super) fn may_be_planned(state: &State, frontend: &Frontend) -> bool {
    let spec = state.spec(&frontend.loaded, &frontend.service);
    !state.replays(Old::NO_PLANNED_EXITS)
        && frontend.has_succeeded()
        && spec
            .is_some_and(|it| !it.public() && it.runtime.lifetime.completion == Completion::Never)
}

/// Records a planned exit, and returns whether the change of phase is one.
pub(super) fn observe(state: &mut State, before: &Frontend, after: &Frontend) -> bool {
    let now = state.now;
    let has_run = before.healthy() && now.since(before.observed.since) >= MIN_RUN_TIME;
    if !(has_run && may_be_planned(state, after)) {
        return false;
    }
    let Some(loaded) = state.loaded.get_mut(&after.loaded) else {
        return false;
    };
    let slot = loaded.slots.entry((after.service.clone(), after.slot));
    let slot = slot.or_default();
    let is_first = slot.planned_exit_at.is_none();
    loaded.failures = loaded.failures.saturating_sub(slot.failures);
    *slot = Slot {
        incarnation: slot.incarnation,
        planned_exit_at: Some(now),
        ..Slot::default()
    };
    if is_first {
        let message = format!(
            "{} exited with status 0 and is replaced; further such exits are not recorded",
            after.name()
        );
        record(state, after, event::frontend::stopped(message));
    }
    true
}
