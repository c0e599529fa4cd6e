//! A member of the simulated service: one frontend from its creation until its last request has
//! completed.

use fleet_admission::Ticket;

use super::{BACKLOG, CORES, INGRESSES, LATENCY_GOAL, MEAN_WORK, PATIENCE, THREADS, WORKERS};
use crate::frontend::Queue;
use crate::load::{App, Startup};
use crate::scaler::FrontendState;
use crate::score::Run;

pub(super) struct Member {
    pub(super) id: u32,
    /// Like all points in time here, in seconds from the start of the simulation.
    pub(super) created: u32,
    pub(super) phase: Phase,
    pub(super) queue: Queue<(Visit, Ticket)>,
    failed_checks: u32,
    /// The counters of each ingress.
    pub(super) sent: [RequestCounts; INGRESSES],
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Visit {
    pub(super) at: f64,
    pub(super) work: f64,
    pub(super) ingress: usize,
}

/// The requests that one ingress has for a frontend.
#[derive(Debug, Default)]
pub(super) struct RequestCounts {
    pub(super) gate: fleet_admission::Queue<Visit>,
    pub(super) in_flight: u64,
    /// Requests since the ingress last reported to the autoscaler, including the `refused` ones.
    pub(super) requests: u64,
    pub(super) refused: u64,
    pub(super) latency: Vec<(u32, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Phase {
    Starting {
        until: f64,
    },
    /// Ready from second `since`, and at full speed from second `warm`.
    Ready {
        since: u32,
        warm: u32,
    },
    /// Accepts no new requests and completes the current ones.
    Stopping,
}

impl Member {
    pub(super) fn new(id: u32, created: u32, startup_seconds: f64, app: App) -> Member {
        Member {
            id,
            created,
            phase: Phase::Starting {
                until: f64::from(created) + startup_seconds,
            },
            queue: match app {
                App::Computes => Queue::with_workers(THREADS, CORES, BACKLOG, created.into()),
                App::Waits { .. } => {
                    Queue::with_workers(WORKERS, WORKERS.into(), BACKLOG, created.into())
                }
            },
            sent: Default::default(),
            failed_checks: 0,
        }
    }

    /// A worker that waits uses the CPU for a twentieth of the time.
    pub(super) fn cpu_seconds(&self, app: App) -> f64 {
        match app {
            App::Computes => self.queue.cpu_seconds(),
            App::Waits { .. } => self.queue.cpu_seconds() / 20.0,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        matches!(self.phase, Phase::Ready { .. })
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.phase == Phase::Stopping
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.is_stopping() && self.sent.iter().all(|it| it.in_flight == 0)
    }

    pub(super) fn stop(&mut self) {
        self.phase = Phase::Stopping;
    }

    pub(super) fn begin_second(&mut self, second: u32, start: Startup) {
        match self.phase {
            Phase::Starting { until } if until <= f64::from(second) => {
                let warm = second + start.cold_seconds as u32;
                self.phase = Phase::Ready {
                    since: second,
                    warm,
                };
                self.queue.speed = if warm > second { 0.5 } else { 1.0 };
            }
            Phase::Ready { warm, .. } if warm == second => self.queue.speed = 1.0,
            _ => {}
        }
    }

    pub(super) fn end_second(&mut self, now: u32, start: Startup, run: &mut Run) {
        if start.uses_all_cores && matches!(self.phase, Phase::Starting { .. }) {
            self.queue.use_cpu(CORES);
        }
        self.advance(f64::from(now), run);
    }

    /// Processes the queued requests up to the time `until`, and records the completed ones in
    /// `run`.
    pub(super) fn advance(&mut self, until: f64, run: &mut Run) {
        let sent = &mut self.sent;
        self.queue.advance(until, |end| {
            let ((visit, ticket), now) = (end.tag, millis(end.ended));
            let (sent, latency) = (&mut sent[visit.ingress], end.ended - visit.at);
            sent.in_flight -= 1;
            if latency > PATIENCE {
                sent.gate.note_departure(now);
                sent.gate.window.ignored(ticket, now);
                run.minute(visit.at).refused += 1;
            } else {
                sent.gate.window.answered(ticket, now);
                sent.latency.push((bucket(latency), 1));
                run.minute(visit.at).slow += u64::from(latency > LATENCY_GOAL);
            }
        });
        for ingress in 0..INGRESSES {
            while let Some((visit, ticket)) = self.sent[ingress].gate.pop(millis(until)) {
                self.deliver(visit, ticket.filter(|_| until < visit.at + PATIENCE), run);
            }
        }
    }

    pub(super) fn send(&mut self, visit: Visit, run: &mut Run) {
        let sent = &mut self.sent[visit.ingress];
        sent.requests += 1;
        sent.in_flight += 1;
        match sent.gate.admit(millis(visit.at)) {
            None => _ = sent.gate.push(millis(visit.at), visit),
            ticket => self.deliver(visit, ticket, run),
        }
    }

    fn deliver(&mut self, visit: Visit, ticket: Option<Ticket>, run: &mut Run) {
        if !ticket.is_some_and(|it| self.queue.accept(visit.work, (visit, it))) {
            let sent = &mut self.sent[visit.ingress];
            sent.in_flight -= 1;
            sent.refused += 1;
            run.minute(visit.at).refused += 1;
        }
    }

    /// A check runs every 5 s, and fails if the queue takes over 4 s.
    pub(super) fn check(&mut self, second: u32, app: App) {
        if (second + self.id).is_multiple_of(5) {
            let wait =
                self.queue.in_flight() as f64 * MEAN_WORK / app.parallelism() / self.queue.speed;
            self.failed_checks = if wait > 4.0 {
                self.failed_checks + 1
            } else {
                0
            };
        }
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.failed_checks < 3
    }

    /// Returns the state that an autoscaler sees, or `None` for a stopping frontend.
    pub(super) fn state(&self) -> Option<FrontendState> {
        let ready = match self.phase {
            Phase::Starting { .. } => None,
            Phase::Ready { since, .. } => self.is_healthy().then_some(since),
            Phase::Stopping => return None,
        };
        Some(FrontendState {
            id: self.id,
            created: self.created,
            ready,
        })
    }
}

/// Returns the bucket of a latency in seconds, as ingress.proto defines it.
fn bucket(latency: f64) -> u32 {
    let micros = ((latency * 1e6) as u64).max(4);
    let exponent = micros.ilog2();
    4 * (exponent - 1) + (micros >> (exponent - 2) & 3) as u32
}

fn millis(seconds: f64) -> u64 {
    (seconds * 1e3) as u64
}
