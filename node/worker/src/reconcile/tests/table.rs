//! Tests `next`, which chooses a worker's next action for a frontend, and the transitions between
//! the frontend's stages. The desired state `Gone` means that the control plane has removed the
//! frontend.

use std::time::Duration;

use fleet_local::clock::{self, Now};
use tokio::time::Instant;

use crate::{
    artefacts::FetchError,
    assignment::testing::assignment,
    probe::{Health, Verdict},
    reconcile::{
        action::ProbeState,
        action::{Action, Next, ProbeKind, StopReason},
        end::End,
        next::{DesiredState, next},
        running::Running,
        stage::{Outcome, Stage, StopAttempt},
    },
};

const SECOND: Duration = Duration::from_secs(1);

fn running(now: Now, verdict: Verdict, probe: ProbeState) -> Stage {
    let running = Running::resumed(7, now, verdict, &assignment(1), now.instant);
    Stage::Running(Running { probe, ..running })
}

fn stopping(attempt: StopAttempt) -> Stage {
    Stage::Stopping {
        pid: Some(7),
        stop_reason: StopReason::Requested,
        attempt,
        exited: None,
    }
}

#[test]
fn next_returns_the_expected_action_for_each_stage() {
    use DesiredState::{Gone, Run, Stop};
    let now = clock::now();
    let assignment = assignment(1);
    let soon = now.instant + SECOND;
    let end = End::failed("broke", None);
    let failed = |at: Instant| Stage::FetchFailed {
        attempt: 1,
        reason: "x".into(),
        retry_at: at,
    };
    let end_unstarted = || Next::Do(Action::End(End::never_started()));
    let stop = || Next::Do(Action::Stop(StopReason::Requested));
    let in_flight = ProbeState::InFlight;
    let due = ProbeState::DueAt(now.instant);
    let deadline = now.instant + assignment.health.start_deadline;
    let rows = [
        (Run, Stage::Accepted, Next::Do(Action::Fetch)),
        (Stop, Stage::Accepted, end_unstarted()),
        (Gone, Stage::Accepted, end_unstarted()),
        (Run, Stage::Fetching { attempt: 0 }, Next::Idle),
        (Stop, Stage::Fetching { attempt: 0 }, end_unstarted()),
        (Run, failed(now.instant), Next::Do(Action::Fetch)),
        (Run, failed(soon), Next::Until(soon)),
        (Gone, failed(soon), end_unstarted()),
        (Run, Stage::Fetched, Next::Do(Action::Start)),
        (Stop, Stage::Fetched, end_unstarted()),
        (
            Run,
            Stage::Initialising { in_flight: false },
            Next::Do(Action::Init),
        ),
        (Run, Stage::Initialising { in_flight: true }, Next::Idle),
        (Stop, Stage::Initialising { in_flight: true }, stop()),
        (Gone, Stage::Initialising { in_flight: false }, stop()),
        (Run, Stage::Initialised, Next::Do(Action::Start)),
        (Stop, Stage::Initialised, end_unstarted()),
        (Run, Stage::Starting { exited: None }, Next::Idle),
        (Stop, Stage::Starting { exited: None }, Next::Idle),
        (
            Gone,
            Stage::Starting {
                exited: Some(super::fake::exit(1)),
            },
            Next::Idle,
        ),
        (
            Run,
            running(now, Verdict::Starting, due),
            Next::Do(Action::Probe(ProbeKind::Health)),
        ),
        (
            Run,
            running(now, Verdict::Starting, ProbeState::DueAt(soon)),
            Next::Until(soon),
        ),
        (
            Run,
            running(now, Verdict::Starting, in_flight),
            Next::Until(deadline),
        ),
        (Run, running(now, Verdict::Healthy, in_flight), Next::Idle),
        (
            Run,
            running(now, Verdict::Healthy, ProbeState::Finished),
            Next::Idle,
        ),
        (
            Run,
            running(now, Verdict::Unhealthy, due),
            Next::Do(Action::Probe(ProbeKind::Health)),
        ),
        (Stop, running(now, Verdict::Healthy, due), stop()),
        (Stop, running(now, Verdict::Starting, in_flight), stop()),
        (Gone, running(now, Verdict::Healthy, in_flight), stop()),
        (Stop, stopping(StopAttempt::InFlight), Next::Idle),
        (Run, stopping(StopAttempt::InFlight), Next::Idle),
        (Run, stopping(StopAttempt::RetryAt(now.instant)), stop()),
        (
            Gone,
            stopping(StopAttempt::RetryAt(soon)),
            Next::Until(soon),
        ),
        (Run, Stage::Ended(end.clone()), Next::Idle),
        (Stop, Stage::Ended(end.clone()), Next::Idle),
        (Gone, Stage::Ended(end.clone()), Next::Do(Action::Clean)),
        (Gone, Stage::Cleaning(end.clone()), Next::Idle),
        (
            Gone,
            Stage::CleanFailed {
                end: end.clone(),
                retry_at: soon,
            },
            Next::Until(soon),
        ),
        (Gone, Stage::Clean(end), Next::Forget),
    ];
    for (desired, stage, expected) in rows {
        let found = next(desired, &stage, &assignment, now.instant);
        assert_eq!(found, expected, "{desired:?} {stage:?}");
    }
}

#[test]
fn a_missed_start_deadline_reports_the_last_check_failure() {
    let now = clock::now();
    let assignment = assignment(1);
    let mut health = Health::starting();
    health.observe(Err("answered with status 503".into()), &assignment.health);
    let stage = Stage::Running(Running {
        health,
        probe: ProbeState::InFlight,
        ..Running::begin(7, &assignment, now)
    });
    let late = now.instant + assignment.health.start_deadline;
    let expected = "did not pass the health check GET /health within 60 s of its start: answered with status 503; if it needs longer, raise health.grace";
    let stop = Next::Do(Action::Stop(StopReason::Failed(expected.into())));
    assert_eq!(next(DesiredState::Run, &stage, &assignment, late), stop);
    assert_eq!(
        next(DesiredState::Run, &stage, &assignment, late - SECOND),
        Next::Until(late)
    );
}

#[test]
fn outcomes_that_come_late_change_nothing() {
    let now = clock::now();
    let assignment = assignment(1);
    let end = Stage::Ended(End::never_started());
    let late = [
        Outcome::Fetched,
        Outcome::FetchFailed(FetchError {
            reason: "x".into(),
            permanent: true,
        }),
        Outcome::Started { pid: 9 },
        Outcome::StartFailed {
            reason: "x".into(),
            exit: None,
        },
        Outcome::Probed(ProbeKind::Health, Ok(())),
        Outcome::InitEnded(Ok(super::fake::exit(0))),
        Outcome::PostStarted(Err("x".into())),
        Outcome::Exited(super::fake::exit(0)),
        Outcome::Stopped(super::fake::exit(0)),
        Outcome::StopFailed { reason: "x".into() },
    ];
    for outcome in late {
        assert_eq!(end.clone().after(outcome, &assignment, now), end);
    }
    let stopping = stopping(StopAttempt::InFlight);
    assert_eq!(
        stopping
            .clone()
            .after(Outcome::Probed(ProbeKind::Health, Ok(())), &assignment, now),
        stopping
    );
}

#[test]
fn pauses_between_fetches_grow_to_half_a_minute() {
    let now = clock::now();
    let assignment = assignment(1);
    let pauses = (0..8).map(|attempt| {
        let failed = Outcome::FetchFailed(FetchError {
            reason: "x".into(),
            permanent: false,
        });
        match (Stage::Fetching { attempt }).after(failed, &assignment, now) {
            Stage::FetchFailed { retry_at, .. } => (retry_at - now.instant).as_secs(),
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(pauses.collect::<Vec<_>>(), [1, 2, 4, 8, 16, 30, 30, 30]);
}

#[test]
fn an_exit_during_a_start_or_stop_call_takes_effect_after_the_call() {
    let now = clock::now();
    let assignment = assignment(1);
    let exit_outcome = || Outcome::Exited(super::fake::exit(3));
    let starting = Stage::Starting { exited: None }.after(exit_outcome(), &assignment, now);
    assert_eq!(
        next(DesiredState::Gone, &starting, &assignment, now.instant),
        Next::Idle
    );
    let expected = Stage::Ended(End::unrequested(super::fake::exit(3)));
    assert_eq!(
        starting.after(Outcome::Started { pid: 7 }, &assignment, now),
        expected
    );

    let stopped = Stage::Ended(End {
        requested: true,
        reason: Default::default(),
        exit: Some(super::fake::exit(3).into()),
    });
    let stopping = stopping(StopAttempt::InFlight).after(exit_outcome(), &assignment, now);
    assert_eq!(
        next(DesiredState::Gone, &stopping, &assignment, now.instant),
        Next::Idle
    );
    let lost = Outcome::StopFailed {
        reason: "supervisor away".into(),
    };
    assert_eq!(stopping.clone().after(lost, &assignment, now), stopped);
    assert_eq!(
        stopping.after(Outcome::Stopped(super::fake::exit(0)), &assignment, now),
        stopped
    );
}
