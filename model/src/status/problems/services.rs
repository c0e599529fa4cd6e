//! Finds the problems of what runs in environments: services, resources and timers.

use std::collections::BTreeMap;

use super::{Problem, ProblemKind as Kind, Scene, Severity};
use crate::{
    CauseKind, State, Time,
    app::{
        environment::{Environment, Loaded, LoadedStatus},
        rollout,
    },
    data::resource::ResourceKey,
    history::visits::{self, Seconds, Traffic},
    ids::{EnvironmentKey, ServiceName},
    process::{frontend::Phase, health::Times, job::Job},
    rules::{
        report::{Reason, Waiting},
        timers,
    },
    state::resource_status::Status,
    status::{overview, scaling},
    team::problem::Key,
    time::Millis,
};

/// So many failures within [`MEMORY`] make a service unstable.
const UNSTABLE_FROM: u32 = 3;
/// How long a failure counts, and how long errors count if no request follows them.
const MEMORY: Millis = Millis::seconds(600);
/// Fewer requests prove nothing.
const MIN_REQUESTS: u64 = 10;
const SHORT_WINDOW: Millis = Millis::seconds(30);
/// Older errors open no problem. It is below the delay of that kind, so one burst does not either.
const FRESH: Millis = Millis::seconds(12);

type ByEnvironment<'a, T> = BTreeMap<&'a EnvironmentKey, Vec<T>>;

pub(super) fn problems(scene: Scene<'_>) -> Vec<Problem> {
    let state = scene.state;
    let waiting = by_environment(
        scene
            .observed
            .waiting
            .iter()
            .map(|it| (it.environment.as_ref(), it)),
    );
    let runs = by_environment(
        state
            .jobs
            .ended()
            .map(|it| (Some(&it.spec.environment), it)),
    );
    let failures = by_environment(recent_failures(state, scene.now));
    let mut all = Vec::new();
    for (key, environment) in &state.environments {
        let mut found = of_releases(state, environment);
        let waits = waiting.get(key).into_iter().flatten();
        found.extend(waits.filter_map(|it| of_waiting(state, environment, it)));
        let failures = failures.get(key).map_or(&[][..], Vec::as_slice);
        if let Some(active) = timers::active_release(state, key) {
            found.extend(bad_nodes(scene, key, active));
            let wanted = active
                .desired
                .iter()
                .filter(|(name, it)| **it > 0 && !active.completed.contains(*name));
            for (name, _) in wanted {
                let service = Service {
                    scene,
                    environment,
                    active,
                    name,
                };
                found.extend(service.problems(&found, failures));
            }
        }
        for resource in state
            .visible_resources(key)
            .filter(|it| it.has_served && !failures.is_empty())
        {
            found.extend(unstable(key, &resource.service_name(), failures));
        }
        if is_planned(state, environment) {
            found
                .iter_mut()
                .filter(|it| it.kind != Kind::ResourceLost)
                .for_each(|it| it.severity = Severity::Note);
        }
        all.append(&mut found);
        all.extend(scaling::problems(state, key));
        let runs = runs.get(key).map_or(&[][..], Vec::as_slice);
        all.extend(
            timers::active(state, key)
                .filter_map(|it| of_timer(scene, key, it.name.as_str(), runs)),
        );
    }
    all
}

fn by_environment<'a, T>(
    all: impl Iterator<Item = (Option<&'a EnvironmentKey>, T)>,
) -> ByEnvironment<'a, T> {
    let mut groups = ByEnvironment::new();
    for (key, item) in all.filter_map(|(key, item)| Some((key?, item))) {
        groups.entry(key).or_default().push(item);
    }
    groups
}

/// Whether the environment is not meant to serve now.
fn is_planned(state: &State, environment: &Environment) -> bool {
    environment.settings.maintenance
        || environment.destroying
        || environment.active.is_none()
        || state.is_paused()
        || state
            .running_moves_in(&environment.key)
            .any(|it| it.blocks_users())
}

/// What goes wrong in another release than the active one is a note, because its deploy reports it.
fn of_releases(state: &State, environment: &Environment) -> Vec<Problem> {
    let (key, mut all) = (&environment.key, Vec::new());
    if environment.settings.maintenance {
        all.push(Problem::of(key, "", Kind::Maintenance, "maintenance is on"));
    }
    let rollout = state.rollouts.get(key);
    if let Some(rollout::Phase::Failed { reason }) = rollout.map(|it| &it.phase) {
        all.push(Problem::of(
            key,
            "",
            Kind::RolloutFailed,
            format!("the last rollout failed: {reason}"),
        ));
    }
    for (loaded_key, loaded) in state.loaded_in(key) {
        let release = &loaded_key.release;
        // A later rollout outdates it, and its own rollout is reported above.
        if let LoadedStatus::Failed { reason } = &loaded.status
            && rollout
                .is_none_or(|it| it.started < loaded.since && it.incoming.as_ref() != Some(release))
        {
            let detail = format!("release {} failed: {reason}", state.release_label(release));
            all.push(Problem::of(key, "", Kind::RolloutFailed, detail));
        }
        let groups = loaded
            .desired
            .keys()
            .filter_map(|it| state.group(loaded_key, it));
        let frontends = groups
            .flat_map(|it| it.not_healthy())
            .filter_map(|id| state.frontends.get(&id));
        for frontend in
            frontends.filter(|it| it.holds_slot() && it.observed.phase == Phase::Unhealthy)
        {
            let detail = state.describe_frontend(frontend);
            let problem = Problem::of(key, frontend.service.as_str(), Kind::Unhealthy, detail);
            all.push(problem.noted_if(environment.active.as_ref() != Some(release)));
        }
    }
    all
}

/// A node is suspected only while the service works elsewhere, and one bad start is only a note.
fn bad_nodes(
    Scene { state, now, .. }: Scene<'_>,
    key: &EnvironmentKey,
    active: &Loaded,
) -> impl Iterator<Item = Problem> {
    let recent = active
        .bad_starts
        .iter()
        .filter(move |(_, it)| now < it.avoided_until().plus(MEMORY));
    recent.filter_map(move |(node, it)| {
        let (name, service) = (&state.nodes.get(node)?.name, &it.service);
        let mut all = state.frontends_in_environment(key);
        all.find(|other| {
            other.service == *service
                && other.healthy()
                && !active.bad_starts.contains_key(&other.node)
        })?;
        let what = it.took.map_or_else(
            || format!("failed to start {}", Times(it.count)),
            |took| format!("took {} to start", took.rounded()),
        );
        let detail = format!(
            "{service} {what} on node {name}, but works on other nodes; \
             the node is avoided, and tried again later"
        );
        Some(Problem::of(key, name, Kind::NodeAvoided, detail).noted_if(it.count < 2))
    })
}

/// The normal steps of a rollout are no problems.
fn of_waiting(state: &State, environment: &Environment, waiting: &Waiting) -> Option<Problem> {
    let key = &environment.key;
    let (kind, subject, is_planned) = match &waiting.reason {
        Reason::Resource {
            resource,
            is_failing: true,
            ..
        }
        | Reason::NoNodeForResource { resource, .. } => {
            let name = resource.clone();
            let resource = state.resources.get(&ResourceKey {
                environment: key.clone(),
                name,
            })?;
            let kind = match resource.status(state) {
                Status::Lost => Kind::ResourceLost,
                Status::Running => Kind::Blocked,
                _ => Kind::ResourceDown,
            };
            let is_new =
                state.is_rolling(key) && (!resource.has_served || resource.fallback.is_some());
            (kind, resource.service_name(), resource.temporary || is_new)
        }
        Reason::BackOff { service, last, .. } => {
            // A worker may exit whenever its queue is empty.
            let is_idle = last.kind == CauseKind::CleanExit;
            (Kind::Unhealthy, service.to_string(), is_idle)
        }
        Reason::NoNode { service, .. } => (Kind::Blocked, service.to_string(), false),
        Reason::NoNodeForJob { .. }
        | Reason::Stuck { .. }
        | Reason::MassFailure { .. }
        | Reason::SilentIngress { .. }
        | Reason::NoBuilder { .. }
        | Reason::DiskFull { .. } => (Kind::Blocked, String::new(), false),
        Reason::Reverting { .. } | Reason::Snapshot { .. } | Reason::Paused => {
            (Kind::Blocked, String::new(), true)
        }
        _ => return None,
    };
    let is_of_deploy = waiting.release.is_some() && waiting.release != environment.active;
    Some(
        Problem::of(key, &subject, kind, waiting.reason.to_string())
            .noted_if(is_planned || is_of_deploy),
    )
}

/// Returns the service or resource of each failure. Those of a rollout that has ended do not count.
fn recent_failures(
    state: &State,
    now: Time,
) -> impl Iterator<Item = (Option<&EnvironmentKey>, &str)> {
    let recent = state
        .events
        .values()
        .rev()
        .take_while(move |it| now.since(it.at) < MEMORY);
    recent.filter_map(|event| {
        let subject = match event.type_name.as_str() {
            "frontend.failed" | "frontend.restarted" => event.subject.rsplit_once('-')?.0,
            "resource.failed" => &event.subject,
            _ => return None,
        };
        let rollout = state.rollouts.get(event.environment.as_ref()?);
        let is_outdated = rollout.is_some_and(|it| it.phase.has_ended() && event.at <= it.since);
        (!is_outdated && event.cause()?.kind != CauseKind::CleanExit)
            .then_some((event.environment.as_ref(), subject))
    })
}

fn unstable(key: &EnvironmentKey, subject: &str, failures: &[&str]) -> Option<Problem> {
    let count = failures.iter().filter(|it| **it == subject).count() as u32;
    let detail = || format!("{subject} has failed {} within 10 minutes", Times(count));
    (count >= UNSTABLE_FROM).then(|| Problem::of(key, subject, Kind::Unstable, detail()))
}

/// A service of the active release that should run.
struct Service<'a> {
    scene: Scene<'a>,
    environment: &'a Environment,
    active: &'a Loaded,
    name: &'a ServiceName,
}

impl Service<'_> {
    fn key(&self, kind: Kind) -> Key {
        Key::new(kind, Some(&self.environment.key), self.name.as_str())
    }

    fn problem(&self, kind: Kind, detail: String) -> Problem {
        Problem::of(&self.environment.key, self.name.as_str(), kind, detail)
    }

    fn is_open(&self, kind: Kind) -> bool {
        self.scene.state.open_incident(&self.key(kind)).is_some()
    }

    fn visits(&self) -> Option<&Seconds> {
        let mut all = self.scene.observed.visits.of(&self.environment.key);
        all.find_map(|(name, seconds)| (name == self.name).then_some(seconds))
    }

    /// `others` are the problems of its environment.
    fn problems(&self, others: &[Problem], failures: &[&str]) -> Vec<Problem> {
        let (state, key, name) = (self.scene.state, &self.environment.key, self.name.as_str());
        let mut releases = state
            .loaded_in(key)
            .filter(|(it, _)| overview::serves(state, self.environment, &it.release));
        let is_up = releases.any(|(it, _)| {
            state
                .group(it, self.name)
                .is_some_and(|it| it.healthy() > 0)
        });
        let outage = match is_up {
            true => self.overload().or_else(|| self.errors()),
            false => self
                .is_failing(others)
                .then(|| self.problem(Kind::Down, format!("{name} has no healthy frontend"))),
        };
        // During a rollout, the failures can be those of the new release.
        let may_be_new = || state.is_rolling(key) && !self.has_failed();
        let unstable = match self.is_open(Kind::Unstable) && failures.contains(&name) {
            true => unstable(key, name, failures)
                .or_else(|| self.scene.unchanged(&self.key(Kind::Unstable))),
            false => unstable(key, name, failures).filter(|_| !may_be_new()),
        };
        outage.into_iter().chain(unstable).collect()
    }

    /// Tells an outage from the gap of a restart, of a wake-up or of a deploy, however long that is.
    fn is_failing(&self, others: &[Problem]) -> bool {
        let (scene, name) = (self.scene, self.name.as_str());
        let stops_it = |it: &Problem| match it.kind {
            Kind::Unhealthy | Kind::Blocked => [name, ""].contains(&it.subject.as_str()),
            kind => matches!(kind, Kind::ResourceDown | Kind::ResourceLost),
        };
        let active = self.environment.active_key();
        let mut frontends = active.iter().flat_map(|key| scene.state.frontends_of(key));
        let was_down = || scene.tracker.recent(self.key(Kind::Down), false, scene.now);
        others
            .iter()
            .any(|it| it.severity != Severity::Note && stops_it(it))
            || self.is_open(Kind::Down)
            || was_down().is_some()
            || self.has_failed()
            || frontends.any(|it| it.service == *self.name && it.observed.phase == Phase::Lost)
    }

    fn has_failed(&self) -> bool {
        let slots = self
            .active
            .slots
            .range((self.name.clone(), 0)..=(self.name.clone(), u32::MAX));
        let mut failures = slots.filter_map(|(_, it)| it.last_failure.as_ref());
        failures.any(|it| {
            self.scene.now.since(it.at) < MEMORY && it.reason.kind != CauseKind::CleanExit
        })
    }

    fn overload(&self) -> Option<Problem> {
        let (name, seconds) = (self.name, self.visits()?);
        let span = if self.is_open(Kind::Overloaded) {
            SHORT_WINDOW
        } else {
            FRESH
        };
        let refused = seconds.over(span, self.scene.now).refused;
        let detail = || {
            format!(
                "{name} gets more requests than it can serve, and {refused} were refused within {span}"
            )
        };
        (refused > 0).then(|| self.problem(Kind::Overloaded, detail()))
    }

    fn errors(&self) -> Option<Problem> {
        let (Scene { observed, now, .. }, name) = (self.scene, self.name);
        let Some(seconds) = self.visits() else {
            let is_new_leader = now.since(observed.observations.since) < MEMORY;
            return is_new_leader.then(|| self.scene.unchanged(&self.key(Kind::Errors)))?;
        };
        let Traffic {
            requests, errors, ..
        } = match self.is_open(Kind::Errors) {
            true => still_failing(seconds, now)?,
            false => failing(seconds, now)?,
        };
        let detail = format!("{errors} of the last {requests} requests to {name} have failed");
        Some(self.problem(Kind::Errors, detail))
    }
}

fn failing(seconds: &Seconds, now: Time) -> Option<Traffic> {
    let is_bad = |it: &Traffic| it.errors > 0 && it.errors >= it.requests.div_ceil(2);
    let windows = [SHORT_WINDOW, visits::KEPT].map(|span| seconds.over(span, now));
    let found = windows
        .into_iter()
        .find(|it| it.requests >= MIN_REQUESTS && is_bad(it));
    found.filter(|_| is_bad(&seconds.over(FRESH, now)))
}

fn still_failing(seconds: &Seconds, now: Time) -> Option<Traffic> {
    let (last, _) = seconds.last().filter(|(at, _)| now.since(*at) < MEMORY)?;
    Some(seconds.over(SHORT_WINDOW, last)).filter(|it| it.errors >= it.requests.div_ceil(10))
}

/// Describes a failure in the latest run of a timer, which consists of the jobs with the same
/// creation time. `ended` are the jobs of the environment, oldest first.
fn of_timer(scene: Scene<'_>, key: &EnvironmentKey, name: &str, ended: &[&Job]) -> Option<Problem> {
    let jobs = || ended.iter().filter(|job| job.timer() == Some(name));
    let Some(latest) = jobs().next_back() else {
        // Other jobs can have displaced its records.
        return scene.unchanged(&Key::new(Kind::TimerFailed, Some(key), name));
    };
    jobs()
        .filter(|job| job.created == latest.created)
        .find_map(|job| {
            let end = job.end.as_ref().filter(|end| !end.is_success())?;
            let detail = format!("the last run of timer {name} failed: {} {end}", job.name());
            Some(Problem::of(key, name, Kind::TimerFailed, detail))
        })
}
