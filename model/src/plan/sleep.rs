//! Decides when an environment sleeps and wakes.

use super::{Draft, Observations, ingress::Ingresses};
use crate::{
    Command, State, Time,
    app::environment::Environment,
    process::frontend::Frontend,
    rules::{sleep::sleepers, timers::active_release},
};

impl Observations {
    /// Records that a frontend had a request, or still has one in flight.
    pub fn note_request(&mut self, state: &State, frontend: &Frontend, now: Time) {
        let key = &frontend.loaded.environment;
        let found = state
            .loaded
            .get(&frontend.loaded)
            .zip(state.environments.get(key));
        if found.is_some_and(|(loaded, it)| loaded.bounds(&frontend.service, &it.settings).min == 0)
        {
            self.last_requests.insert(key.clone(), now);
        }
    }
}

pub(super) fn plan(
    state: &State,
    observations: &Observations,
    ingresses: &Ingresses<'_>,
    draft: &mut Draft,
) {
    // A silent ingress may have requests, and could not wake anything.
    let knows_all_requests = ingresses.silent_unconfirmed(u64::MAX).is_empty();
    let mut releases = state.loaded.iter().peekable();
    for environment in state.environments.values().filter(|it| !it.destroying) {
        // Reading the releases side by side saves a lookup for each environment.
        let mut has_minimum_0 = false;
        while let Some((_, loaded)) = releases.next_if(|(it, _)| it.environment <= environment.key)
        {
            has_minimum_0 |= loaded
                .manifest
                .services
                .keys()
                .any(|it| loaded.bounds(it, &environment.settings).min == 0);
        }
        let (key, sleep) = (&environment.key, &environment.sleep);
        if sleep.is_asleep {
            if ingresses.is_holding(key) || is_outdated(state, environment) {
                draft.commands.push(Command::Wake(key.clone()));
            }
        } else if environment.preview.is_some()
            || has_minimum_0 && !sleepers(state, environment).is_empty()
        {
            let last_request = observations
                .last_requests
                .get(key)
                .copied()
                .unwrap_or_default();
            // Requests were not recorded before the minimum was set.
            let updated = Some(environment.updated)
                .filter(|it| *it <= draft.now)
                .unwrap_or_default();
            let due = last_request
                .max(updated)
                .max(sleep.since)
                .max(ingresses.all_reported_at())
                .plus(environment.settings.idle_time());
            if draft.now < due {
                draft.wake(due);
            } else if knows_all_requests
                && !ingresses.is_holding(key)
                && !state.is_working(key)
                && !is_starting(state, environment, draft.now)
            {
                draft
                    .commands
                    .push(Command::Sleep(key.clone(), environment.revision));
            }
        }
    }
}

/// A start can take longer than the idle time, and the requests that waited are reported later.
fn is_starting(state: &State, environment: &Environment, now: Time) -> bool {
    let mut frontends = state
        .loaded_in(&environment.key)
        .flat_map(|(key, _)| state.frontends_of(key));
    frontends.any(|it| {
        it.healthy() && now.since(it.observed.since) < crate::cluster::node::SUSPECT_AFTER
    })
}

/// Whether a deploy or a change of counts has made the record of the sleep wrong.
fn is_outdated(state: &State, environment: &Environment) -> bool {
    let sleep = &environment.sleep;
    let is_running = |name| {
        active_release(state, &environment.key).is_some_and(|it| it.desired.get(name) > Some(&0))
    };
    sleep.release != environment.active
        || sleep.services != sleepers(state, environment)
        || sleep.services.iter().any(is_running)
}
