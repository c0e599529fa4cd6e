//! Schedules the checks of a running frontend and evaluates their results.
//!
//! There are up to three checks, each with one call at a time. The startup check runs first and
//! alone. After it has passed, or if there is none, the health check decides whether the frontend
//! gets requests, and the liveness check whether it keeps running.

use std::{collections::BTreeSet, time::Duration};

use fleet_local::clock::Now;
use fleet_model::process::assignment::{Assignment, CheckKind, HealthCheck, RepeatedCheck};
use fleet_supervisor::ProcessExit;
use tokio::time::Instant;

use super::action::{Action, Next, ProbeKind, ProbeState, StopReason};
use super::listeners::ListenerSearch;
use crate::{
    launch::Step,
    probe::{Health, Home, Streak, Threshold, Verdict},
};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Running {
    pub(crate) pid: u32,
    /// When the process started.
    pub(crate) since: Now,
    pub(crate) health: Health,
    pub(crate) home: Home,
    /// The schedule of the health check, which waits for the startup check.
    pub(crate) probe: ProbeState,
    /// When health checks began.
    pub(crate) checks_since: Instant,
    /// The state of the startup check. `None` once it has passed, or if there is none.
    pub(crate) startup: Option<RepeatedCheckState>,
    pub(crate) liveness: Option<RepeatedCheckState>,
    pub(crate) listeners: Option<ListenerSearch>,
    /// The postStart hook has not been started yet.
    pub(crate) post_start_pending: bool,
    /// Set if the frontend must be stopped, with the reason.
    pub(crate) failure: Option<String>,
}

/// The state of a startup or liveness check.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RepeatedCheckState {
    pub(crate) streak: Streak,
    pub(crate) probe: ProbeState,
}

impl Running {
    /// Returns the state of a process that has just started.
    pub(crate) fn begin(pid: u32, assignment: &Assignment, now: Now) -> Self {
        let first = now.instant + Health::first_check_delay(assignment);
        Self::new(pid, now, Health::starting(), first, assignment, now.instant)
    }

    /// Returns the state of a process that was already running when the node's agent started.
    /// `verdict` is its last known health. Unless that is `Starting`, the startup check is skipped.
    /// The deadline for becoming healthy restarts, because the frontend may have become healthy
    /// while the agent was down.
    pub(crate) fn resumed(
        pid: u32,
        since: Now,
        verdict: Verdict,
        assignment: &Assignment,
        now: Instant,
    ) -> Self {
        let health = Health::resumed(verdict);
        let mut running = Self::new(pid, since, health, now, assignment, now);
        if verdict != Verdict::Starting {
            running.startup = None;
        }
        running
    }

    /// `first` is the time of the first health check.
    fn new(
        pid: u32,
        since: Now,
        health: Health,
        first: Instant,
        assignment: &Assignment,
        now: Instant,
    ) -> Self {
        let begin = |check: &RepeatedCheck| RepeatedCheckState::due_at(now + check.grace);
        Self {
            pid,
            since,
            probe: ProbeState::DueAt(first),
            checks_since: now,
            startup: assignment.startup.as_ref().map(begin),
            liveness: assignment.liveness.as_ref().map(begin),
            listeners: ListenerSearch::begin(assignment, health.verdict(), now),
            health,
            home: Home::default(),
            post_start_pending: assignment.post_start.is_some(),
            failure: None,
        }
    }

    /// Returns what to do next for a frontend that should keep running.
    pub(super) fn next(&self, assignment: &Assignment, now: Instant) -> Next {
        if let Some(reason) = &self.failure {
            return Next::Do(Action::Stop(StopReason::Failed(reason.clone())));
        }
        if self.post_start_pending {
            return Next::Do(Action::PostStart);
        }
        let search = self.listeners.as_ref();
        let search = (
            ProbeKind::Listener,
            search.map_or(ProbeState::Finished, |it| it.probe),
        );
        if let Some(startup) = &self.startup {
            return earliest([(ProbeKind::Startup, startup.probe), search], None, now);
        }
        let deadline = self.deadline(&assignment.health);
        if deadline.is_some_and(|deadline| deadline <= now) {
            let reason = deadline_message(&self.health, &assignment.health);
            return Next::Do(Action::Stop(StopReason::Failed(reason)));
        }
        let liveness = self.liveness.as_ref();
        let liveness = liveness.map_or(ProbeState::Finished, |liveness| liveness.probe);
        let checks = [
            (ProbeKind::Health, self.probe),
            (ProbeKind::Liveness, liveness),
            search,
        ];
        earliest(checks, deadline, now)
    }

    /// Marks a check as in flight.
    pub(super) fn probing(mut self, kind: ProbeKind) -> Self {
        let probe = match kind {
            ProbeKind::Health => Some(&mut self.probe),
            ProbeKind::Startup => self.startup.as_mut().map(|startup| &mut startup.probe),
            ProbeKind::Liveness => self.liveness.as_mut().map(|liveness| &mut liveness.probe),
            ProbeKind::Listener => self.listeners.as_mut().map(|search| &mut search.probe),
        };
        if let Some(probe) = probe {
            *probe = ProbeState::InFlight;
        }
        self
    }

    pub(super) fn probed(
        mut self,
        kind: ProbeKind,
        result: Result<(), String>,
        assignment: &Assignment,
        now: Now,
    ) -> Self {
        match kind {
            ProbeKind::Health => {
                let was_starting = self.health.verdict() == Verdict::Starting;
                if !was_starting {
                    self.home.count_check(&assignment.health);
                }
                self.health.observe(result, &assignment.health);
                self.probe = match self.health.next_check_delay(&assignment.health) {
                    Some(pause) => ProbeState::DueAt(
                        now.instant + self.shorten_pause(pause, assignment, now.instant),
                    ),
                    None => ProbeState::Finished,
                };
                if was_starting
                    && self.health.verdict() == Verdict::Healthy
                    && let Some(search) = &mut self.listeners
                {
                    search.became_healthy(assignment, now.instant);
                }
            }
            ProbeKind::Startup => self.startup_probed(result, assignment, now.instant),
            ProbeKind::Liveness => self.liveness_probed(result, assignment, now.instant),
            ProbeKind::Listener => {}
        }
        self
    }

    /// Returns the timeout of a request for `/`, if one follows the next health check.
    pub(super) fn home_page_due(&self, check: &HealthCheck, now: Instant) -> Option<Duration> {
        self.home.due(check, self.starting_for(now))
    }

    fn starting_for(&self, now: Instant) -> Option<Duration> {
        (self.health.verdict() == Verdict::Starting).then(|| now - self.checks_since)
    }

    /// The health check has passed, and `/` has this status or has not responded.
    pub(super) fn answered(
        mut self,
        status: Option<u16>,
        assignment: &Assignment,
        now: Now,
    ) -> Self {
        let result = match self.starting_for(now.instant) {
            Some(age) => self
                .home
                .judge(status, &assignment.health, age, now.instant),
            None => Ok(()),
        };
        match &result {
            Ok(()) => self.home.status = status.or(self.home.status),
            Err(reason) if self.home.has_failed(now.instant) => self.failure = Some(reason.clone()),
            Err(_) => {}
        }
        self.probed(ProbeKind::Health, result, assignment, now)
    }

    pub(super) fn listed(
        mut self,
        ports: &BTreeSet<u16>,
        assignment: &Assignment,
        now: Now,
    ) -> Self {
        if let Some(search) = &mut self.listeners {
            search.observe(ports, assignment, self.health.verdict(), now.instant);
        }
        self
    }

    /// Shortens the pause between the checks of a starting container, which is usually still being
    /// created at its first check. Requests may be waiting for it.
    fn shorten_pause(&self, pause: Duration, assignment: &Assignment, now: Instant) -> Duration {
        let is_starting =
            self.health.verdict() == Verdict::Starting && self.home.failing_since.is_none();
        match assignment.image.is_some() && is_starting {
            true => pause.min(Duration::from_millis(25) + (now - self.checks_since) / 64),
            false => pause,
        }
    }

    fn startup_probed(
        &mut self,
        result: Result<(), String>,
        assignment: &Assignment,
        now: Instant,
    ) {
        let (Some(startup), Some(check)) = (&mut self.startup, &assignment.startup) else {
            return;
        };
        match startup.observe(result, check, now) {
            Threshold::Pending => {}
            Threshold::Failed => {
                let message = startup.streak.message(check);
                self.failure = Some(format!("failed its startup check: {message}"));
            }
            Threshold::Passed => {
                self.startup = None;
                self.checks_since = now;
                self.probe = ProbeState::DueAt(now);
                let grace = assignment.liveness.as_ref().map(|check| check.grace);
                self.liveness = grace.map(|grace| RepeatedCheckState::due_at(now + grace));
            }
        }
    }

    fn liveness_probed(
        &mut self,
        result: Result<(), String>,
        assignment: &Assignment,
        now: Instant,
    ) {
        let (Some(liveness), Some(check)) = (&mut self.liveness, &assignment.liveness) else {
            return;
        };
        if liveness.observe(result, check, now) == Threshold::Failed {
            let message = liveness.streak.message(check);
            self.failure = Some(format!("failed its liveness check: {message}"));
        }
    }

    /// Records the result of the postStart hook.
    pub(super) fn post_started(mut self, ended: Result<ProcessExit, String>) -> Self {
        let problem = match ended {
            Ok(exit) => exit.problem(),
            Err(reason) => Some(reason),
        };
        self.failure = problem.map(|problem| format!("{} {problem}", Step::PostStart));
        self
    }

    /// Returns the most relevant failure, if there is one.
    pub(crate) fn reason(&self) -> Option<&str> {
        let startup = self.startup.as_ref();
        let startup = startup.and_then(|startup| startup.streak.last_failure());
        self.failure
            .as_deref()
            .or(startup)
            .or(self.health.last_failure())
    }

    /// Returns the deadline for becoming healthy. `None` during the startup check and after the
    /// first success.
    fn deadline(&self, check: &HealthCheck) -> Option<Instant> {
        let starting = self.health.verdict() == Verdict::Starting && self.startup.is_none();
        starting.then(|| self.checks_since + check.start_deadline)
    }
}

impl RepeatedCheckState {
    fn due_at(at: Instant) -> Self {
        Self {
            streak: Streak::default(),
            probe: ProbeState::DueAt(at),
        }
    }

    fn observe(
        &mut self,
        result: Result<(), String>,
        check: &RepeatedCheck,
        now: Instant,
    ) -> Threshold {
        self.probe = ProbeState::DueAt(now + check.interval);
        self.streak.observe(result, check)
    }
}

/// Returns the first check that is due, or the time of the next check or deadline.
fn earliest<const N: usize>(
    checks: [(ProbeKind, ProbeState); N],
    deadline: Option<Instant>,
    now: Instant,
) -> Next {
    let mut wake = deadline;
    for (kind, probe) in checks {
        match probe {
            ProbeState::DueAt(at) if at <= now => return Next::Do(Action::Probe(kind)),
            ProbeState::DueAt(at) => wake = Some(wake.map_or(at, |wake| wake.min(at))),
            ProbeState::InFlight | ProbeState::Finished => {}
        }
    }
    wake.map_or(Next::Idle, Next::Until)
}

fn deadline_message(health: &Health, check: &HealthCheck) -> String {
    let seconds = check.start_deadline.as_secs_f64();
    let problem = match &check.kind {
        CheckKind::Http => format!("did not pass the health check GET {}", check.path),
        CheckKind::Grpc => "did not pass the gRPC health check".to_owned(),
        CheckKind::Tcp if check.awaits_app => "did not become ready".to_owned(),
        CheckKind::Tcp => "did not accept a connection".to_owned(),
        CheckKind::Command => "did not pass HEALTHCHECK".to_owned(),
        CheckKind::Uptime => "did not stay running".to_owned(),
    };
    // With `health`, the check becomes a request, by default for `/`.
    let remedy = match check.kind {
        CheckKind::Tcp => "set health.grace, and health.path to a page that works",
        _ => "raise health.grace",
    };
    let failure = health
        .last_failure()
        .map(|it| format!(": {it}"))
        .unwrap_or_default();
    format!("{problem} within {seconds} s of its start{failure}; if it needs longer, {remedy}")
}
