//! A constant number of frontends that is enough for the peak of the simulated load (the trace).

use super::{Autoscaler, View};
use crate::load::Trace;
use crate::world;

#[derive(Debug)]
pub struct Fixed(u32);

impl Fixed {
    pub fn at_peak_of(trace: &Trace) -> Fixed {
        Fixed(world::frontends_needed(trace.app, trace.peak()))
    }
}

impl Autoscaler for Fixed {
    fn desired_count(&mut self, _: &View<'_>) -> u32 {
        self.0
    }
}
