//! An autoscaler that knows the future load. Its frontends take as long to start as those of the
//! other autoscalers.
//!
//! It requests enough frontends for the highest load between now and the latest time at which a new
//! frontend runs at full speed. The load is averaged over a few seconds, because the queues absorb
//! shorter noise. No real autoscaler can be both cheaper and faster, so the distance to the oracle
//! shows the possible gain.

use super::{Autoscaler, View};
use crate::load::Trace;
use crate::world;

/// The number of seconds over which the load is averaged.
const SMOOTHING_WINDOW: usize = 10;

/// The number of frontends to request, for each second of the simulation.
#[derive(Debug)]
pub struct Oracle(Vec<u32>);

impl Oracle {
    pub fn new(trace: &Trace) -> Oracle {
        let needed_counts: Vec<u32> = (0..trace.rate.len())
            .map(|second| {
                let from = second.saturating_sub(SMOOTHING_WINDOW / 2);
                let window = trace.rate.iter().skip(from).take(SMOOTHING_WINDOW);
                world::frontends_needed(trace.app, window.sum::<f64>() / SMOOTHING_WINDOW as f64)
            })
            .collect();
        let lookahead_seconds = (trace.start.max_seconds + trace.start.cold_seconds) as usize + 2;
        let desired_counts = (0..needed_counts.len()).map(|second| {
            let upcoming_counts = needed_counts.iter().skip(second).take(lookahead_seconds);
            upcoming_counts.copied().max().unwrap_or(world::MIN)
        });
        Oracle(desired_counts.collect())
    }
}

impl Autoscaler for Oracle {
    fn desired_count(&mut self, view: &View<'_>) -> u32 {
        let last = self.0.len() - 1;
        self.0[(view.now as usize).min(last)]
    }
}
