//! Fires the timers that are due.

use super::{Draft, Observations};
use crate::{
    Command, State, cluster::node::LOST_AFTER, command::TimerCommand, manifest::Concurrency,
    rules::timers,
};

pub(super) fn plan(state: &State, observations: &Observations, draft: &mut Draft) {
    // Until this time, a new leader may lack the report that a job has ended. A timer that forbids
    // concurrent runs therefore waits, instead of skipping a run because of that job.
    let reports_complete_at = observations.since.plus(LOST_AFTER);
    for key in state.timers.keys() {
        for timer in timers::active(state, key) {
            let Some(first) = timer.next() else { continue };
            if draft.now < first {
                draft.wake(first);
            } else if draft.now < reports_complete_at
                && timer.spec.concurrency == Concurrency::Forbid
                && timers::running(state, key, timer.name.as_str())
                    .next()
                    .is_some()
            {
                draft.wake(reports_complete_at);
            } else {
                // The scheduled times from `first` to `last` are due. Only `last` runs.
                draft.commands.push(Command::Timer(TimerCommand::Fire {
                    environment: key.clone(),
                    name: timer.name.clone(),
                    first,
                    last: timer.spec.schedule.latest(draft.now).unwrap_or(first),
                }));
            }
        }
    }
}
