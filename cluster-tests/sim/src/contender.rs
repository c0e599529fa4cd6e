//! The compared autoscalers and their set points, the values at which they try to keep their
//! metric. HPA is the Horizontal Pod Autoscaler of Kubernetes, and KPA the Knative Pod Autoscaler.
//!
//! Those that have a set point target the same CPU utilisation, [`SAFE_PERCENT`], so that none wins
//! because of its set point. The KPA counts requests in flight, so it targets the concurrency at
//! that utilisation. [`Contender::set_points`] lists other set points.

use fleet_model::app::autoscaling::{Policy, Step, Target};
use fleet_model::scaling::Mode;

use crate::load::Trace;
use crate::scaler::Autoscaler;
use crate::scaler::fixed::Fixed;
use crate::scaler::fleet::Fleet;
use crate::scaler::hpa::Hpa;
use crate::scaler::kpa::Kpa;
use crate::scaler::oracle::Oracle;
use crate::world::{SAFE_UTILISATION, WORKERS};

/// The CPU utilisation at which a frontend still meets the latency goal.
pub const SAFE_PERCENT: u32 = (SAFE_UTILISATION * 100.0) as u32;

/// An autoscaler with its set point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contender {
    /// A fixed count that is enough for the peak load.
    Peak,
    /// Knows the future load.
    Oracle,
    /// The target in percent of a pod's CPU request.
    Hpa(u32),
    /// The target in hundredths of a request in flight per pod.
    Kpa(u32),
    /// Fleet's `step` policy, which adds frontends above one CPU threshold and removes some below
    /// another, with its defaults.
    Step,
    /// Fleet's `target` policy, which keeps each frontend at this percentage of its CPU request,
    /// with defaults otherwise.
    Target(u32),
    /// Fleet without any setting.
    Default,
    /// The HPA on requests in flight, which keeps the workers of an app that waits at the safe
    /// utilisation.
    HpaInFlight,
}

impl Contender {
    pub const HPA: Contender = Contender::Hpa(SAFE_PERCENT);
    pub const KPA: Contender = Contender::Kpa(in_flight_at(SAFE_PERCENT));
    pub const STEP: Contender = Contender::Step;
    pub const TARGET: Contender = Contender::Target(SAFE_PERCENT);

    /// Every autoscaler, at the common set point.
    pub const ALL: [Contender; 6] = [
        Contender::Peak,
        Contender::Oracle,
        Contender::HPA,
        Contender::KPA,
        Contender::STEP,
        Contender::TARGET,
    ];

    /// Returns the autoscalers that have a set point, each with set points around the common one.
    pub fn set_points() -> Vec<Contender> {
        let percents = [40, 50, 60, 70, 80];
        let at_each_percent = |make: fn(u32) -> Contender| percents.into_iter().map(make);
        at_each_percent(Contender::Hpa)
            .chain(at_each_percent(|percent| {
                Contender::Kpa(in_flight_at(percent))
            }))
            .chain(at_each_percent(Contender::Target))
            .collect()
    }

    /// Returns the name for tables.
    pub fn name(self) -> String {
        match self {
            Contender::Peak => "peak".to_owned(),
            Contender::Oracle => "oracle".to_owned(),
            Contender::Hpa(percent) => format!("HPA, cpu {percent} %"),
            Contender::HpaInFlight => "HPA, in flight".to_owned(),
            Contender::Default => "Fleet default".to_owned(),
            Contender::Step => "Fleet step".to_owned(),
            Contender::Target(percent) => format!("Fleet target, cpu {percent} %"),
            Contender::Kpa(hundredths) => format!(
                "KPA, {}.{:02} in flight",
                hundredths / 100,
                hundredths % 100
            ),
        }
    }

    /// Creates the autoscaler for one run of a trace, a load that varies over time.
    pub fn scaler(self, trace: &Trace) -> Box<dyn Autoscaler> {
        match self {
            Contender::Peak => Box::new(Fixed::at_peak_of(trace)),
            Contender::Oracle => Box::new(Oracle::new(trace)),
            Contender::Hpa(percent) => Box::new(Hpa::new(percent)),
            Contender::Kpa(hundredths) => Box::new(Kpa::new(hundredths)),
            Contender::HpaInFlight => {
                Box::new(Hpa::in_flight(SAFE_UTILISATION * f64::from(WORKERS)))
            }
            Contender::Default => fleet(Policy::Target(Target::default()), Mode::Trials),
            Contender::Step => fleet(Policy::Step(Step::default()), Mode::Plain),
            Contender::Target(percent) => fleet(
                Policy::Target(Target {
                    cpu_percent: Some(percent),
                    memory_percent: None,
                    rps: None,
                    concurrency: None,
                    ..Target::default()
                }),
                Mode::Plain,
            ),
        }
    }
}

fn fleet(policy: Policy, mode: Mode) -> Box<dyn Autoscaler> {
    Box::new(Fleet::new(policy, mode).expect("the names in Fleet::new are valid"))
}

/// Pairs of a CPU utilisation in percent and the mean number of requests in flight per frontend, in
/// hundredths, when four frontends share the load. There is no formula for this, so the values are
/// simulated, and a test verifies them.
const IN_FLIGHT: [(u32, u32); 5] = [(40, 89), (50, 120), (60, 158), (70, 211), (80, 292)];

const fn in_flight_at(percent: u32) -> u32 {
    let mut index = 0;
    while index < IN_FLIGHT.len() {
        if IN_FLIGHT[index].0 == percent {
            return IN_FLIGHT[index].1;
        }
        index += 1;
    }
    panic!("no value for this utilisation");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Trace;
    use crate::scaler::View;
    use crate::world::{self, CORES, MEAN_WORK};

    /// Keeps four frontends, and records the mean number of requests in flight in each.
    #[derive(Default)]
    struct Recorder(f64);

    impl Autoscaler for Recorder {
        fn desired_count(&mut self, view: &View<'_>) -> u32 {
            let request_seconds = view.samples.iter().map(|sample| sample.request_seconds);
            self.0 = request_seconds.sum::<f64>() / 4.0 / f64::from(view.now);
            4
        }
    }

    fn steady(percent: u32) -> Trace {
        let rate = f64::from(percent) / 100.0 * CORES / MEAN_WORK * 4.0;
        Trace {
            id: 3_402_586_130,
            ..Trace::new("steady", 1, vec![rate; 3600])
        }
    }

    #[test]
    fn requests_in_flight_match_the_table() {
        for (percent, hundredths) in IN_FLIGHT {
            let mut recorder = Recorder::default();
            world::run(&steady(percent), &mut recorder);
            let ratio = recorder.0 * 100.0 / f64::from(hundredths);
            assert!((0.95..1.05).contains(&ratio), "{percent} %: {}", recorder.0);
        }
    }

    /// The common set point meets the latency goal with a margin. Halfway from there to saturation,
    /// the goal is missed.
    #[test]
    fn the_safe_utilisation_meets_the_latency_goal() {
        let missed = |percent| {
            let run = world::run(&steady(percent), &mut Recorder::default());
            run.score().violated_minutes
        };
        assert!(missed(SAFE_PERCENT) <= 1, "{}", missed(SAFE_PERCENT));
        assert!(missed(80) > 30, "{}", missed(80));
    }
}
