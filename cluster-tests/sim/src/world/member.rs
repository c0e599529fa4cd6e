//! A member of the simulated service: one frontend from its creation until its last request has
//! completed.

use super::{BACKLOG, CORES, INGRESSES, WORKERS, record_completion};
use crate::frontend::Queue;
use crate::load::{App, Startup};
use crate::scaler::FrontendState;
use crate::score::Run;

pub(super) struct Member {
    pub(super) id: u32,
    /// Like all points in time here, in seconds from the start of the simulation.
    pub(super) created: u32,
    pub(super) phase: Phase,
    pub(super) queue: Queue,
    /// The counters of each ingress.
    pub(super) sent: [RequestCounts; INGRESSES],
}

/// The requests that one ingress has sent to a frontend.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestCounts {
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
                App::Computes => Queue::new(CORES, BACKLOG, created.into()),
                App::Waits { .. } => Queue::with_workers(WORKERS, 2 * BACKLOG, created.into()),
            },
            sent: Default::default(),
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
        self.is_stopping() && self.queue.in_flight() == 0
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
            let sent = &mut sent[usize::from(end.ingress)];
            sent.in_flight -= 1;
            sent.latency.push((bucket(end.ended - end.arrived), 1));
            record_completion(run, end);
        });
    }

    /// Returns the state that an autoscaler sees, or `None` for a stopping frontend.
    pub(super) fn state(&self) -> Option<FrontendState> {
        let ready = match self.phase {
            Phase::Starting { .. } => None,
            Phase::Ready { since, .. } => Some(since),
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
