//! Decides when an environment sleeps and wakes.

use imbl::OrdSet;

use super::{Draft, Observations, ingress::Ingresses};
use crate::{
    Command, State, Time,
    app::environment::Environment,
    ids::{FrontendId, LoadedKey, ServiceName},
    manifest::Service,
    process::frontend::Frontend,
    rules::{
        sleep::{delays_job, end_of_wake_up, sleepers},
        timers::active_release,
    },
    scaling::FrontendUsage,
    time::Millis,
};

/// A frontend is busy if it uses this share of a core for [`ACTIVITY_WINDOW`].
const BUSY_PERCENT: u64 = 5;
/// Shorter than the interval at which workers report frontends with a fixed count.
const ACTIVITY_WINDOW: Millis = Millis::seconds(4);

/// The CPU counter of a frontend, and whether it was busy before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Activity {
    at: Time,
    cpu_usec: u64,
    is_busy: bool,
}

/// The frontends that recently had the minimum 0. Most usage reports are about others, and looking each
/// of those up in the state would be the largest cost of an idle leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watched {
    at: Time,
    /// Nothing is known about later ones.
    newest: Option<FrontendId>,
    frontends: OrdSet<FrontendId>,
}

impl Watched {
    const MAX_AGE: Millis = Millis::seconds(1);

    fn may_contain(&mut self, state: &State, id: FrontendId, now: Time) -> bool {
        if !(self.at..self.at.plus(Self::MAX_AGE)).contains(&now) {
            let releases = state.unsettled_environments().flat_map(|it| {
                let all = state.loaded_in(&it.key);
                all.filter(|(_, loaded)| loaded.has_minimum_0(&it.settings))
            });
            *self = Self {
                at: now,
                newest: state.frontends.get_max().map(|(id, _)| *id),
                frontends: releases
                    .flat_map(|(key, _)| state.frontends_of(key))
                    .map(|it| it.id)
                    .collect(),
            };
        }
        Some(id) > self.newest || self.frontends.contains(&id)
    }
}

impl Observations {
    /// Restarts the idle time if a queue worker that could sleep is using the CPU.
    pub fn note_usage(&mut self, state: &State, usage: &FrontendUsage, now: Time) {
        if !self.watched.may_contain(state, usage.frontend, now) {
            return;
        }
        let Some(frontend) = state
            .frontends
            .get(&usage.frontend)
            .filter(|it| it.healthy())
        else {
            return;
        };
        let (key, name) = (&frontend.loaded, &frontend.service);
        if state.spec(key, name).is_none_or(Service::public) || !has_minimum_0(state, frontend) {
            return;
        }
        let mut activity = Activity {
            at: now,
            cpu_usec: usage.cpu_usec,
            is_busy: false,
        };
        match self.activity.get(&frontend.id) {
            Some(before) if now.since(before.at) < ACTIVITY_WINDOW => return,
            Some(before) => {
                let used = usage.cpu_usec.saturating_sub(before.cpu_usec);
                activity.is_busy = used > now.since(before.at).0 * 10 * BUSY_PERCENT;
            }
            None => self
                .activity
                .retain(|id, _| state.frontends.contains_key(id)),
        }
        if activity.is_busy {
            self.last_requests.insert(key.environment.clone(), now);
        }
        self.activity.insert(frontend.id, activity);
    }

    /// Whether a service with the minimum 0 is known to have work, apart from requests.
    pub(super) fn is_busy(
        &self,
        state: &State,
        key: &LoadedKey,
        name: &ServiceName,
        now: Time,
    ) -> bool {
        let mut ready = state
            .group(key, name)
            .into_iter()
            .flat_map(|it| it.ready())
            .peekable();
        let frontend = ready.peek().and_then(|id| state.frontends.get(id));
        frontend.is_some_and(|it| has_minimum_0(state, it))
            && (self.has_jobs(key, name, now)
                || ready.any(|id| self.activity.get(&id).is_some_and(|it| it.is_busy)))
    }

    fn has_jobs(&self, key: &LoadedKey, name: &ServiceName, now: Time) -> bool {
        self.signals
            .of(key, name)
            .is_some_and(|it| it.external.is_fresh(now) && it.external.value > 0)
    }

    /// Records that a frontend had a request, or still has one in flight.
    pub fn note_request(&mut self, state: &State, frontend: &Frontend, now: Time) {
        if has_minimum_0(state, frontend) {
            self.last_requests
                .insert(frontend.loaded.environment.clone(), now);
        }
    }
}

fn has_minimum_0(state: &State, frontend: &Frontend) -> bool {
    let environment = state.environments.get(&frontend.loaded.environment);
    let found = state.loaded.get(&frontend.loaded).zip(environment);
    found.is_some_and(|(loaded, it)| loaded.bounds(&frontend.service, &it.settings).min == 0)
}

pub(super) fn plan(
    state: &State,
    observations: &Observations,
    ingresses: &Ingresses<'_>,
    draft: &mut Draft,
) {
    // A silent ingress may have requests, and could not wake anything.
    let knows_all_requests = ingresses.silent_unconfirmed(u64::MAX).is_empty();
    for environment in state.unsettled_environments().filter(|it| !it.destroying) {
        let mut releases = state.loaded_in(&environment.key);
        let has_minimum_0 = releases.any(|(_, it)| it.has_minimum_0(&environment.settings));
        let (key, sleep) = (&environment.key, &environment.sleep);
        if sleep.is_asleep {
            if ingresses.is_holding(key)
                || is_outdated(state, environment)
                || state.jobs.active_in(key).any(|it| delays_job(state, it))
                || is_needed(state, environment, draft)
                || has_busy_service(state, observations, environment, draft.now)
            {
                draft.commands.push(Command::Wake(key.clone()));
            }
        } else if let Some(end) = end_of_wake_up(state, environment) {
            if draft.has_come(end) {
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
            if draft.has_come(due)
                && knows_all_requests
                && !ingresses.is_holding(key)
                && !state.is_working(key)
                && !is_starting(state, environment, draft.now)
                && !is_needed(state, environment, draft)
                && !has_busy_service(state, observations, environment, draft.now)
            {
                draft
                    .commands
                    .push(Command::Sleep(key.clone(), environment.revision));
            }
        }
    }
}

/// Whether a schedule, or a worker that follows its queue, needs the environment to be awake.
fn is_needed(state: &State, environment: &Environment, draft: &mut Draft) -> bool {
    let Some(loaded) = active_release(state, &environment.key) else {
        return false;
    };
    loaded.manifest.services.iter().any(|(name, service)| {
        if loaded.manifest.follows_queue_to_zero(name) {
            return loaded.desired.get(name) > Some(&0);
        }
        if service.minimums.is_empty() || !sleepers(state, environment).contains(name) {
            return false;
        }
        if let Some(change) = service.next_scheduled_change(draft.now) {
            draft.wake(change);
        }
        service.scheduled_minimum(draft.now) > 0
    })
}

fn has_busy_service(
    state: &State,
    observations: &Observations,
    environment: &Environment,
    now: Time,
) -> bool {
    state.loaded_in(&environment.key).any(|(key, loaded)| {
        let mut names = loaded.desired.keys();
        names.any(|name| match environment.sleep.is_asleep {
            true => {
                environment.sleep.has_stopped(&key.release, name)
                    && observations.has_jobs(key, name, now)
            }
            false => observations.is_busy(state, key, name, now),
        })
    })
}

/// A start can take longer than the idle time, and the requests that waited are reported later.
fn is_starting(state: &State, environment: &Environment, now: Time) -> bool {
    let mut frontends = state.frontends_in_environment(&environment.key);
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
