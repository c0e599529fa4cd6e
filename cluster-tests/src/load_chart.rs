//! A bar chart of the load and the number of frontends, with one bar per second.

use std::time::{Duration, Instant};

use fleet_client::sparkline;

use crate::history::History;
use crate::scaling::Count;

#[derive(Debug, Default, PartialEq)]
pub struct LoadChart {
    /// The number of requests that were due to be sent in each second.
    pub load: Vec<usize>,
    /// The maximum number of healthy frontends in each second, or `None` if there is no sample.
    pub count: Vec<Option<u32>>,
}

impl LoadChart {
    /// Covers the whole seconds from `began` to `ended`. A partial second would show too few
    /// requests.
    pub fn between(
        began: Instant,
        ended: Instant,
        history: &History,
        samples: &[Count],
    ) -> LoadChart {
        let seconds = ended.duration_since(began).as_secs();
        let mut chart = LoadChart::default();
        for second in 0..seconds {
            let from = began + Duration::from_secs(second);
            let to = from + Duration::from_secs(1);
            let scheduled = history.exchanges.iter().map(|exchange| exchange.scheduled);
            let load = scheduled
                .filter(|scheduled| (from..to).contains(scheduled))
                .count();
            let healthy = samples
                .iter()
                .filter(|count| (from..to).contains(&count.at));
            chart.load.push(load);
            chart.count.push(healthy.map(|count| count.healthy).max());
        }
        chart
    }

    /// Returns one line for the load and one for the count, each scaled from zero to its maximum.
    pub fn lines(&self) -> [String; 2] {
        let load = self.load.iter().map(|load| Some(to_f64(*load)));
        let count = self.count.iter().map(|count| count.map(f64::from));
        let line = |name: &str, values: Vec<Option<f64>>, unit: &str| {
            let maximum = values.iter().flatten().copied().fold(0.0, f64::max);
            format!(
                "{name:<5}  {}  0 to {maximum} {unit}",
                sparkline(&values, maximum)
            )
        };
        [
            line("load", load.collect(), "requests per second"),
            line("count", count.collect(), "healthy frontends"),
        ]
    }
}

/// The conversion is exact for any realistic number of requests per second.
fn to_f64(count: usize) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Exchange, Outcome};

    #[test]
    fn each_second_has_its_bar() {
        let began = Instant::now();
        let at = |ms: u64| began + Duration::from_millis(ms);
        let exchange = |ms: u64| Exchange {
            scheduled: at(ms),
            sent: at(ms),
            took: Duration::from_secs(2),
            ingress: ([127, 0, 0, 1], 80).into(),
            outcome: Outcome::Error("gone".to_owned()),
            resent: false,
        };
        let exchanges = [0, 500, 1000, 1200, 1400, 1999, 3100];
        let history = History {
            exchanges: exchanges.map(exchange).to_vec(),
        };
        let count = |ms: u64, healthy: u32| Count {
            at: at(ms),
            desired: 9,
            healthy,
            rolling: false,
        };
        let samples = [count(100, 2), count(1100, 2), count(1900, 4)];
        let chart = LoadChart::between(began, at(3400), &history, &samples);
        assert_eq!(chart.load, [2, 4, 0]);
        assert_eq!(chart.count, [Some(2), Some(4), None]);
        assert_eq!(
            chart.lines(),
            [
                "load   ▅█▁  0 to 4 requests per second",
                "count  ▅█   0 to 4 healthy frontends"
            ]
        );
    }
}
