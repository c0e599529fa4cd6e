//! Timers: commands of the active release that run on a schedule (docs/timers.md).
//!
//! One log entry both advances the cursor of a timer and creates its jobs, so a scheduled time runs
//! once regardless of leader changes.

mod schedule;

use fleet_wire::Wire;
use imbl::OrdMap;

pub use self::schedule::{InvalidSchedule, Schedule};
use crate::{
    Rejection, State, Time,
    command::Code,
    environment::Loaded,
    ids::{EnvironmentKey, LoadedKey, TimerName},
    job::Job,
    manifest::Timer,
};

/// Skipped runs that are kept for each timer.
pub const KEPT_SKIPPED: usize = 20;

/// The timers of one environment: those of its active release and of the one before.
pub type Timers = OrdMap<TimerName, TimerState>;

/// What a timer keeps across releases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct TimerState {
    /// Only scheduled times after this are still to run.
    #[wire(1)]
    pub cursor: Time,
    /// Oldest first.
    #[wire(2)]
    pub skipped: Vec<Skipped>,
}

/// A scheduled time for which no job was created.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Skipped {
    #[wire(1)]
    pub scheduled: Time,
    #[wire(2)]
    pub reason: String,
}

/// A timer of an active release.
#[derive(Clone, Copy, Debug)]
pub struct ActiveTimer<'a> {
    pub name: &'a TimerName,
    pub spec: &'a Timer,
    pub state: &'a TimerState,
    pub loaded: &'a Loaded,
}

impl ActiveTimer<'_> {
    /// The first scheduled time that has not run.
    #[must_use]
    pub fn next(&self) -> Option<Time> {
        self.spec.schedule.after(self.state.cursor)
    }
}

pub(crate) fn active_release<'a>(state: &'a State, key: &EnvironmentKey) -> Option<&'a Loaded> {
    state.loaded.get(&LoadedKey {
        environment: key.clone(),
        release: state.environments.get(key)?.active.clone()?,
    })
}

/// The timers that run in an environment, by name.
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
        return Err(Rejection::new(Code::NothingActive, message).hint("deploy one: fleet deploy"));
    }
    let found = active(state, key).find(|timer| timer.name.as_str() == name);
    found.ok_or_else(|| {
        let names = active(state, key).map(|timer| timer.name.as_str());
        let mut rejection =
            Rejection::unknown(Code::UnknownTimer, &format!("timer of {key}"), name, names);
        rejection
            .hint
            .get_or_insert("list them: fleet timers".into());
        rejection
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

/// Whether `job` must not start yet, because the run that it replaces is still stopping.
pub(crate) fn waits_for_replaced(state: &State, job: &Job) -> bool {
    let name = job.timer().filter(|_| job.spec.options.singleton);
    name.is_some_and(|name| {
        running(state, &job.spec.environment, name).any(|other| other.stopping.is_some())
    })
}
