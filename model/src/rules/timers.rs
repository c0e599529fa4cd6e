//! The timers of the active release of an environment, and their jobs.

use crate::{
    Rejection, State, Time,
    app::{environment::Loaded, timer::TimerState},
    ids::{EnvironmentKey, TimerName},
    manifest::Timer,
    process::job::Job,
    rejection::Code,
};

/// A timer of an active release.
#[derive(Clone, Copy, Debug)]
pub struct ActiveTimer<'a> {
    pub name: &'a TimerName,
    pub spec: &'a Timer,
    pub state: &'a TimerState,
    /// The active release, as loaded in the environment.
    pub loaded: &'a Loaded,
}

impl ActiveTimer<'_> {
    /// The first scheduled time that has not been processed. It may be in the past.
    #[must_use]
    pub fn next(&self) -> Option<Time> {
        self.spec.schedule.after(self.state.cursor)
    }
}

pub(crate) fn active_release<'a>(state: &'a State, key: &EnvironmentKey) -> Option<&'a Loaded> {
    state
        .loaded
        .get(&state.environments.get(key)?.active_key()?)
}

/// The timers that run in an environment, sorted by name.
pub fn active<'a>(state: &'a State, key: &EnvironmentKey) -> impl Iterator<Item = ActiveTimer<'a>> {
    let loaded = active_release(state, key);
    let timers = state.timers.get(key).into_iter().flatten();
    timers.filter_map(move |(name, state)| {
        Some(ActiveTimer {
            name,
            spec: loaded?.manifest.timers.get(name)?,
            state,
            loaded: loaded?,
        })
    })
}

/// # Errors
/// If no release is active, or it has no such timer.
pub fn find<'a>(
    state: &'a State,
    key: &EnvironmentKey,
    name: &str,
) -> Result<ActiveTimer<'a>, Rejection> {
    if active_release(state, key).is_none() {
        let message = format!("{key} has no timers, because no release is active");
        return Err(Rejection::new(Code::NothingActive, message)
            .hint(format!("deploy one: fleet deploy {}", key.flags())));
    }
    let found = active(state, key).find(|timer| timer.name.as_str() == name);
    found.ok_or_else(|| {
        let names = active(state, key).map(|timer| timer.name.as_str());
        Rejection::unknown(Code::UnknownTimer, &format!("timer of {key}"), name, names)
            .hint_if_none("list them: fleet timers".to_owned())
    })
}

/// The jobs of a timer that have not ended.
pub(crate) fn running<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    name: &'a str,
) -> impl Iterator<Item = &'a Job> {
    let jobs = state.jobs.active_in(key);
    jobs.filter(move |job| job.timer() == Some(name))
}

/// Whether `job` must not start yet, because its timer forbids overlapping runs (`singleton`) and a
/// job of that timer is still stopping.
pub(crate) fn waits_for_replaced(state: &State, job: &Job) -> bool {
    let name = job.timer().filter(|_| job.spec.options.singleton);
    name.is_some_and(|name| {
        running(state, &job.spec.environment, name).any(|other| other.stop_reason.is_some())
    })
}
