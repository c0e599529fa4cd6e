//! Load traces: the request rate for each second, the start-up behaviour of frontends, and faults
//! in the metrics.
//!
//! Real traces are large and cannot be redistributed, so similar shapes are generated from a seed:
//! a daily wave with noise, a flash crowd like that of the 1998 World Cup site (10 to 20 times the
//! load within minutes, then decay; the parameters are chosen here), and adversarial shapes.
//!
//! A sample is one report of a frontend's metrics to the autoscaler.

mod shapes;

use crate::frontend::{CORES, WORKERS};
use crate::random::{Random, Stream};

/// A load and the conditions under which it is served.
#[derive(Clone, Debug)]
pub struct Trace {
    /// One word, for tables and file names.
    pub name: &'static str,
    /// A description in one line.
    pub title: &'static str,
    /// Combined with the seed, so that traces with the same seed get different random requests.
    pub id: u64,
    pub seed: u64,
    /// Requests per second, for each second.
    pub rate: Vec<f64>,
    pub app: App,
    pub start: Startup,
    /// The periods in which samples are faulty.
    pub faults: Vec<FaultPeriod>,
    /// The second of the step in the load, if the trace has a single step.
    pub step_at: Option<u32>,
}

/// What limits a frontend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum App {
    /// Its requests share its cores.
    Computes,
    /// Each request occupies one of its workers, which mostly waits for a database. That serves up to
    /// `connections` requests at full speed.
    Waits { connections: Option<u32> },
}

impl App {
    pub fn name(self) -> &'static str {
        match self {
            App::Computes => "computes",
            App::Waits { .. } => "waits",
        }
    }

    /// Returns how many requests a frontend serves at full speed.
    pub fn parallelism(self) -> f64 {
        match self {
            App::Computes => CORES,
            App::Waits { .. } => WORKERS.into(),
        }
    }
}

/// The start-up behaviour of frontends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Startup {
    /// The start-up time is uniformly distributed between `min_seconds` and `max_seconds`.
    pub min_seconds: f64,
    pub max_seconds: f64,
    /// Whether a starting frontend uses all its cores, for example to compile or to fill caches.
    pub uses_all_cores: bool,
    /// The number of seconds for which a frontend runs at half speed after it becomes ready.
    pub cold_seconds: f64,
}

/// A small web application.
pub const QUICK_STARTUP: Startup = Startup {
    min_seconds: 8.0,
    max_seconds: 12.0,
    uses_all_cores: false,
    cold_seconds: 0.0,
};

/// A large application with a JIT compiler.
pub const SLOW_STARTUP: Startup = Startup {
    min_seconds: 45.0,
    max_seconds: 75.0,
    uses_all_cores: true,
    cold_seconds: 30.0,
};

/// A fault in a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The sample is lost.
    Missing,
    /// The previous sample is repeated, with its old timestamp.
    Stale,
    /// The value is NaN or, for integer counters, decreases.
    Invalid,
}

/// From second `from` to `until`, the samples of `percent` of the frontends are faulty.
#[derive(Clone, Copy, Debug)]
pub struct FaultPeriod {
    pub from: u32,
    pub until: u32,
    pub percent: u32,
    pub fault: Fault,
}

impl Trace {
    /// Returns a load for an app that computes and starts quickly.
    pub fn new(name: &'static str, seed: u64, rate: Vec<f64>) -> Trace {
        Trace {
            name,
            title: "the load in grey, and the numbers of frontends",
            id: 0,
            seed,
            rate,
            app: App::Computes,
            start: QUICK_STARTUP,
            faults: Vec::new(),
            step_at: None,
        }
    }

    /// Returns the load that needs as many frontends of an app that waits.
    #[must_use]
    pub fn for_waiting_app(mut self) -> Trace {
        let app = App::Waits { connections: None };
        let factor = app.parallelism() / self.app.parallelism();
        self.rate.iter_mut().for_each(|rate| *rate *= factor);
        Trace { app, ..self }
    }

    pub fn seconds(&self) -> u32 {
        u32::try_from(self.rate.len()).unwrap_or(u32::MAX)
    }

    pub fn peak(&self) -> f64 {
        self.rate.iter().copied().fold(0.0, f64::max)
    }

    /// Returns whether all samples are faulty in this second. Ingress reports are then lost too.
    pub fn is_total_outage(&self, second: u32) -> bool {
        let mut faults = self.faults.iter();
        faults.any(|period| period.percent == 100 && (period.from..period.until).contains(&second))
    }

    /// Returns the fault in a frontend's sample for this second, if there is one. The faulty
    /// frontends are chosen again only every ten seconds, because a real outage affects several
    /// samples in a row.
    pub fn fault(&self, second: u32, frontend: u32) -> Option<Fault> {
        let period = self
            .faults
            .iter()
            .find(|period| (period.from..period.until).contains(&second))?;
        let substream = u64::from(second / 10) << 32 | u64::from(frontend);
        let roll = Random::new(self.seed, Stream::Faults, substream).below(100);
        (roll < period.percent as usize).then_some(period.fault)
    }
}

/// Returns all traces for a seed, in the order in which the tables of results list them.
pub fn traces(seed: u64) -> Vec<Trace> {
    vec![
        shapes::diurnal(seed),
        shapes::flash(seed),
        shapes::step(seed),
        shapes::ramp(seed),
        shapes::on_off(seed),
        shapes::slow_starters(seed),
        shapes::faulty_samples(seed),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traces_depend_only_on_the_seed() {
        for ((one, again), other) in traces(1).iter().zip(&traces(1)).zip(&traces(2)) {
            assert_eq!(one.rate, again.rate, "{}", one.name);
            assert_ne!(one.rate, other.rate, "{}", one.name);
        }
    }

    #[test]
    fn rates_are_finite_and_not_negative() {
        for trace in traces(3) {
            assert!(
                trace
                    .rate
                    .iter()
                    .all(|rate| rate.is_finite() && *rate >= 0.0),
                "{}",
                trace.name
            );
            assert_eq!(trace.rate.len() % 60, 0, "{}: whole minutes", trace.name);
        }
    }

    #[test]
    fn the_flash_is_fifteen_times_the_base_within_two_minutes() {
        let trace = &traces(4)[1];
        let base = trace.rate[0];
        let top = trace.peak();
        assert!((13.0..17.0).contains(&(top / base)), "{}", top / base);
        let begins = trace.rate.iter().position(|rate| *rate > base * 2.0);
        let full = trace.rate.iter().position(|rate| *rate > top * 0.9);
        let (begins, full) = (begins.unwrap_or(0), full.unwrap_or(usize::MAX));
        assert!(full - begins <= 120, "{begins} {full}");
    }

    #[test]
    fn faults_affect_their_period_and_share() {
        let faulty_samples = traces(5).pop().expect("the last trace has faults");
        let period = faulty_samples
            .faults
            .iter()
            .find(|period| period.percent < 100);
        let period = period.expect("a period with partial faults");
        let faults =
            (0..1_000).filter(|f| faulty_samples.fault(period.from, *f) == Some(period.fault));
        let share = faults.count() as u32 / 10;
        assert!(
            share.abs_diff(period.percent) < 6,
            "{share} {}",
            period.percent
        );
        assert_eq!(faulty_samples.fault(0, 1), None);
    }
}
