//! What `fleet status` shows of an environment.

pub mod explain;

use crate::{
    State, Time,
    app::environment::{Environment, LoadedStatus},
    app::rollout,
    data::volume::Kind,
    ids::{EnvironmentKey, ReleaseId, ServiceName},
    manifest::is_main_service,
    manifest::{Manifest, Service},
    process::frontend::Phase,
    rollout::standby,
    rules::report::{Reason, Waiting},
    rules::timers,
    scaling::Signals,
    state::Group,
    time::Millis,
};

/// Request rates are averages over this time.
pub const RATE_WINDOW: Millis = Millis::seconds(10);

/// Ingresses report once a second, so the counts of the last second are incomplete.
const REPORT_DELAY: Millis = Millis::seconds(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    pub ready: u32,
    pub desired: u32,
}

/// Counts the frontends of the active release and of the releases of a rollout in progress. Old
/// frontends that keep running only for a fast rollback (on standby) are not counted.
#[must_use]
pub fn readiness(state: &State, environment: &Environment) -> Readiness {
    let rollout = state.rollouts.get(&environment.key);
    let rollout = rollout.filter(|rollout| !rollout.phase.has_ended());
    let is_counted = |release: &ReleaseId| {
        let rolling = rollout.iter().flat_map(|r| [&r.incoming, &r.outgoing]);
        let mut releases = rolling.chain([&environment.active]).flatten();
        releases.any(|id| id == release)
    };
    let mut sum = Readiness::default();
    for (key, loaded) in state.loaded_in(&environment.key) {
        for (service, desired) in loaded.desired.iter().filter(|_| is_counted(&key.release)) {
            if !standby::is_bypassed(state, key, service) {
                sum.desired += desired;
                sum.ready += state.group(key, service).map_or(0, Group::healthy);
            }
        }
    }
    sum
}

/// The numbers of requests and errors within [`RATE_WINDOW`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub requests: u64,
    pub errors: u64,
}

/// Returns an environment's traffic, or `None` unless the reports of ingresses cover the window:
/// missing reports are not zero requests.
#[must_use]
pub fn traffic(
    state: &State,
    signals: &Signals,
    key: &EnvironmentKey,
    now: Time,
) -> Option<Traffic> {
    let end = now.minus(REPORT_DELAY);
    let ((first, _), last) = (signals.traffic_since()?, signals.last_traffic()?);
    if end.since(first) < RATE_WINDOW || end.since(last) > RATE_WINDOW {
        return None;
    }
    let mut sum = Traffic::default();
    let autoscaled = state.loaded_in(key).flat_map(|(key, loaded)| {
        let services = loaded.manifest.services.keys();
        services.filter_map(move |name| signals.of(key, name))
    });
    for windows in autoscaled.chain(signals.of_fixed_services(key)) {
        let flow = windows.over(RATE_WINDOW, end);
        sum.requests += flow.requests;
        sum.errors += flow.errors;
    }
    Some(sum)
}

/// What needs attention in an environment. `waiting` lists what the leader is waiting for in all
/// environments. The normal steps of a rollout are not problems.
#[must_use]
pub fn problems(state: &State, waiting: &[Waiting], environment: &Environment) -> Vec<String> {
    let key = &environment.key;
    let mut problems = Vec::new();
    if environment.settings.maintenance {
        problems.push("maintenance is on".to_owned());
    }
    let rollout = state.rollouts.get(key);
    if let Some(rollout::Phase::Failed { reason }) = rollout.map(|rollout| &rollout.phase) {
        problems.push(format!("the last rollout failed: {reason}"));
    }
    for (key, loaded) in state.loaded_in(key) {
        // Skip a failed release if a later rollout has started, or if its own rollout was reported
        // above.
        if let LoadedStatus::Failed { reason } = &loaded.status
            && rollout.is_none_or(|r| {
                r.started < loaded.since && r.incoming.as_ref() != Some(&key.release)
            })
        {
            problems.push(format!(
                "release {} failed: {reason}",
                state.release_label(&key.release)
            ));
        }
        let frontends = state.frontends_of(key);
        // `holds_slot` excludes frontends that have ended or must stop.
        let unhealthy =
            frontends.filter(|f| f.holds_slot() && f.observed.phase == Phase::Unhealthy);
        problems.extend(unhealthy.map(|frontend| explain::describe(state, frontend)));
    }
    for volume in state.volumes_of(key) {
        if let (Kind::Local | Kind::Shared, Some(outage)) =
            (volume.kind, state.volume_outage(volume))
        {
            problems.push(format!("volume {} {outage}", volume.name));
        }
    }
    let kept = state.kept_volumes_of(key);
    problems.extend(kept.filter_map(|kept| kept.missed_writes(state).or(kept.found_problem())));
    let is_blocking = |w: &&Waiting| w.environment.as_ref() == Some(key) && is_problem(&w.reason);
    problems.extend(
        waiting
            .iter()
            .filter(is_blocking)
            .map(|w| w.reason.to_string()),
    );
    problems.extend(super::durability::problems(state, key));
    problems.extend(super::scaling::problems(state, key));
    let timers = timers::active(state, key);
    problems.extend(timers.filter_map(|timer| timer_failure(state, key, timer.name.as_str())));
    problems
}

/// Describes a failure in the latest run of a timer. A run consists of the jobs with the same
/// creation time. Runs in which no job has ended yet are skipped.
fn timer_failure(state: &State, key: &EnvironmentKey, name: &str) -> Option<String> {
    let jobs = || {
        let ended = state.jobs.ended();
        ended.filter(|job| job.timer() == Some(name) && job.spec.environment == *key)
    };
    let latest = jobs().last()?.created;
    jobs().filter(|job| job.created == latest).find_map(|job| {
        let end = job.end.as_ref().filter(|end| !end.is_success())?;
        Some(format!(
            "the last run of timer {name} failed: {} {end}",
            job.name()
        ))
    })
}

fn is_problem(reason: &Reason) -> bool {
    !matches!(
        reason,
        Reason::Starting { .. }
            | Reason::Resource {
                is_failing: false,
                ..
            }
            | Reason::Warming { .. }
            | Reason::Rolling { .. }
            | Reason::Guarding { .. }
            | Reason::Canary { .. }
            | Reason::Unconfirmed { .. }
            | Reason::InFlight { .. }
            | Reason::SlowStop { .. }
            | Reason::AwaitingReports { .. }
            | Reason::Building { .. }
            | Reason::ReleaseCommand { .. }
            | Reason::Dependency { .. }
            | Reason::Move { .. }
            | Reason::Copies { .. }
    )
}

/// Returns the environment of the same app that runs the newest build, if that is a newer one.
#[must_use]
pub fn ahead_of<'a>(state: &'a State, environment: &Environment) -> Option<&'a Environment> {
    let built = |it: &Environment| {
        let release = state.releases.get(it.active.as_ref()?)?;
        Some(state.builds.get(release.build.as_ref()?)?.created)
    };
    let own = built(environment)?;
    let (all, key) = (&state.environments, &environment.key);
    let is_sibling = |(other, _): &(&EnvironmentKey, _)| other.app == key.app;
    let before = all.range(..key.clone()).rev().take_while(is_sibling);
    let siblings = before
        .chain(all.range(key.clone()..).take_while(is_sibling))
        .map(|(_, it)| it);
    siblings
        .filter(|it| it.preview.is_none() && environment.preview.is_none() && built(it) > Some(own))
        .max_by_key(|it| built(it))
}

/// Returns the public service whose URL stands for the environment.
#[must_use]
pub fn linked_service(manifest: &Manifest) -> Option<(&ServiceName, &Service)> {
    let public = manifest.services.iter().filter(|(_, it)| it.public());
    public.min_by_key(|(name, it)| (it.domains.is_empty(), !is_main_service(name.as_str())))
}
