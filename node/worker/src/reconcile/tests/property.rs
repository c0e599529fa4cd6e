//! For any sequence of messages from the leader and outcomes of actions, a frontend starts at most
//! one process, has at most one call in flight besides an abandoned fetch, and reaches its desired
//! state or fails.
//!
//! A call is an action that fetches the frontend's code, starts or stops its process, or removes
//! its files.

use std::time::Duration;

use fleet_local::clock::Now;
use fleet_model::{
    manifest::Run,
    process::assignment::{Assignment, Desired},
    process::frontend::Phase,
};
use proptest::prelude::*;
use tokio::time::Instant;

use super::fake::exit;
use crate::{
    artefacts::FetchError,
    assignment::testing::{assignment, check},
    reconcile::{
        action::{Action, Next, ProbeKind},
        frontend::Frontend,
        next::DesiredState,
        stage::Outcome,
    },
};

/// An event between two decisions.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The pending call completes. The number selects its outcome.
    Complete(u8),
    /// The pending checks complete, and pass if the value is true.
    Check(bool),
    /// The running step exits with this status.
    Step(u8),
    Dies(u8),
    Stop,
    /// The leader assigns the frontend again with the desired state `Run`.
    Rerun,
    Remove,
    /// This many milliseconds pass.
    Wait(u16),
    Nothing,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        6 => any::<u8>().prop_map(Event::Complete),
        4 => any::<bool>().prop_map(Event::Check),
        3 => (0..2_u8).prop_map(Event::Step),
        1 => any::<u8>().prop_map(Event::Dies),
        1 => Just(Event::Stop),
        1 => Just(Event::Rerun),
        1 => Just(Event::Remove),
        3 => (0..40_000u16).prop_map(Event::Wait),
        2 => Just(Event::Nothing),
    ]
}

/// A frontend and its simulated environment.
struct Simulation {
    frontend: Frontend,
    now: Now,
    assignment: Assignment,
    call: Option<Action>,
    /// Steps and checks can overlap with a call and with each other.
    step: Option<Action>,
    checks: Vec<ProbeKind>,
    alive: bool,
    starts: u32,
    forgotten: bool,
}

impl Simulation {
    /// With `plain`, the frontend has no steps, startup check or liveness check.
    fn new(plain: bool) -> Self {
        let command = |text: &str| Some(Run::Shell(text.to_owned()));
        let assignment = match plain {
            true => assignment(1),
            false => Assignment {
                init_step: command("init"),
                post_start: command("begin"),
                pre_stop: command("end"),
                startup: Some(check("/started")),
                liveness: Some(check("/alive")),
                ..assignment(1)
            },
        };
        let now = Now {
            instant: Instant::now(),
            unix_ms: 1_000,
        };
        Self {
            frontend: Frontend::accept(assignment.clone(), 1, now),
            now,
            assignment,
            call: None,
            step: None,
            checks: Vec::new(),
            alive: false,
            starts: 0,
            forgotten: false,
        }
    }

    fn decide(&mut self) {
        if self.forgotten {
            return;
        }
        match self.frontend.next(None, self.now) {
            Next::Do(action) => {
                let late_fetch = matches!(self.call, Some(Action::Fetch));
                match &action {
                    Action::Probe(kind) => {
                        assert!(self.alive, "only a running process is checked");
                        assert!(!self.checks.contains(kind), "one check of a kind");
                        self.checks.push(*kind);
                    }
                    Action::Init | Action::PostStart => {
                        assert_eq!(self.step, None, "one step at a time");
                        assert_eq!(action == Action::PostStart, self.alive);
                        self.step = Some(action.clone());
                    }
                    // `End` ends a frontend that has no process. A fetch may still be pending; it
                    // is abandoned, and its outcome arrives late.
                    Action::End(_) => {
                        assert!(self.starts == 0 && (self.call.is_none() || late_fetch))
                    }
                    Action::Start => {
                        assert_eq!(self.step, None, "the init step is over");
                        assert_eq!((self.starts, self.call.as_ref()), (0, None), "started once");
                        self.call = Some(Action::Start);
                    }
                    other => {
                        assert!(
                            self.call.is_none() || late_fetch,
                            "{other:?} during {:?}",
                            self.call
                        );
                        self.call = Some(other.clone());
                    }
                }
                self.frontend.begin(&action, self.now);
            }
            Next::Forget => {
                assert!(!self.alive, "forgotten with a process");
                self.forgotten = true;
            }
            Next::Until(at) => assert!(at > self.now.instant, "a wake-up in the past"),
            Next::Idle => {}
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Complete(selector) => self.complete(selector),
            Event::Check(passed) => {
                for kind in std::mem::take(&mut self.checks) {
                    let result = if passed { Ok(()) } else { Err("no".to_owned()) };
                    self.record_outcome(Outcome::Probed(kind, result));
                }
            }
            Event::Step(status) => match self.step.take() {
                Some(Action::Init) => {
                    self.record_outcome(Outcome::InitEnded(Ok(exit(status.into()))))
                }
                Some(_) => self.record_outcome(Outcome::PostStarted(Ok(exit(status.into())))),
                None => {}
            },
            Event::Dies(code) => self.die(code),
            Event::Stop => self.reassign(Desired::Stop),
            Event::Rerun => self.reassign(Desired::Run),
            Event::Remove => self.frontend.remove(3),
            Event::Wait(ms) => self.wait(Duration::from_millis(ms.into())),
            Event::Nothing => {}
        }
    }

    fn complete(&mut self, selector: u8) {
        let outcome = match (self.call.take(), selector % 4) {
            (Some(Action::Fetch), 0) => Outcome::FetchFailed(FetchError {
                reason: "away".into(),
                permanent: false,
            }),
            (Some(Action::Fetch), 1) if selector == 1 => Outcome::FetchFailed(FetchError {
                reason: "bad".into(),
                permanent: true,
            }),
            (Some(Action::Fetch), _) => Outcome::Fetched,
            (Some(Action::Start), 0) => Outcome::StartFailed {
                reason: "no".into(),
                exit: None,
            },
            (Some(Action::Start), 1) => {
                self.starts += 1;
                Outcome::StartFailed {
                    reason: "died".into(),
                    exit: Some(exit(1)),
                }
            }
            (Some(Action::Start), 2) => {
                self.starts += 1;
                self.record_outcome(Outcome::Exited(exit(1)));
                Outcome::Started { pid: 7 }
            }
            (Some(Action::Start), _) => {
                self.starts += 1;
                self.alive = true;
                Outcome::Started { pid: 7 }
            }
            (Some(Action::Stop(_)), 0) => Outcome::StopFailed {
                reason: "away".into(),
            },
            (Some(Action::Stop(_)), _) => {
                self.alive = false;
                self.apply(Event::Step(1));
                Outcome::Stopped(exit(0))
            }
            (Some(Action::Clean), 0) => Outcome::CleanFailed {
                reason: "busy".into(),
            },
            (Some(Action::Clean), _) => Outcome::Cleaned,
            // Nothing is pending.
            (Some(_) | None, _) => return,
        };
        self.record_outcome(outcome);
    }

    fn die(&mut self, code: u8) {
        if std::mem::take(&mut self.alive) {
            self.record_outcome(Outcome::Exited(exit(code.into())));
        }
    }

    fn reassign(&mut self, desired: Desired) {
        self.frontend.reassign(
            Assignment {
                desired,
                ..self.assignment.clone()
            },
            2,
            self.now,
        );
    }

    fn record_outcome(&mut self, outcome: Outcome) {
        if !self.forgotten {
            self.frontend.record_outcome(outcome, self.now);
        }
    }

    fn wait(&mut self, time: Duration) {
        self.now.instant += time;
        self.now.unix_ms += u64::try_from(time.as_millis()).unwrap();
    }

    /// Runs for a minute in which every call and every check succeeds.
    fn settle(&mut self) {
        for _ in 0..60 {
            self.decide();
            self.complete(3);
            self.apply(Event::Step(0));
            self.apply(Event::Check(true));
            self.wait(Duration::from_secs(1));
        }
    }

    fn phase_never_goes_back(&self, before: Phase) {
        let after = self.frontend.phase();
        let flap = matches!((before, after), (Phase::Unhealthy, Phase::Healthy));
        // Stopped sorts before Failed, and both are final.
        let terminal = |phase| matches!(phase, Phase::Stopped | Phase::Failed);
        assert!(
            after == before || (after > before || flap) && !terminal(before),
            "{before:?} to {after:?}"
        );
    }
}

proptest! {
    #[test]
    fn a_frontend_starts_at_most_once_and_reaches_its_desired_state_or_fails(
        plain in any::<bool>(),
        events in prop::collection::vec(event(), 0..80),
    ) {
        let mut simulation = Simulation::new(plain);
        for event in events {
            let before = simulation.frontend.phase();
            simulation.decide();
            simulation.apply(event);
            prop_assert!(simulation.starts <= 1);
            simulation.phase_never_goes_back(before);
        }
        simulation.settle();
        let phase = simulation.frontend.phase();
        match simulation.frontend.desired_state() {
            DesiredState::Run if simulation.starts == 1 && simulation.alive => prop_assert_eq!(phase, Phase::Healthy),
            DesiredState::Run => prop_assert_eq!(phase, Phase::Failed),
            DesiredState::Stop => prop_assert!(!simulation.alive && phase >= Phase::Stopped),
            DesiredState::Gone => prop_assert!(!simulation.alive && simulation.forgotten),
        }
    }

    #[test]
    fn a_frontend_becomes_healthy_after_failed_fetches(
        plain in any::<bool>(),
        failures in prop::collection::vec(Just(Event::Complete(0)), 0..4),
    ) {
        let mut simulation = Simulation::new(plain);
        for failure in failures {
            simulation.decide();
            // Only fetches may fail here, because a failed start is final.
            if simulation.call == Some(Action::Fetch) {
                simulation.apply(failure);
            }
            simulation.wait(Duration::from_secs(31));
        }
        simulation.settle();
        prop_assert_eq!(simulation.frontend.phase(), Phase::Healthy);
        prop_assert_eq!(simulation.starts, 1);
    }
}
