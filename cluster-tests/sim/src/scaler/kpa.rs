//! The Knative Pod Autoscaler on concurrency, with its defaults except for the target.
//!
//! Implemented from "Additional autoscaling configuration for Knative Pod Autoscaler"
//! (knative.dev/docs/serving/autoscaling/kpa-specific), the neighbouring pages "Configuring
//! concurrency" and "Configuring targets", the description of the package `autoscaler`
//! (pkg.go.dev/knative.dev/serving) and the documented defaults of `config-autoscaler`: windows of
//! 60 s and 6 s, panic mode at twice the capacity, a change by at most a factor of 1000 up and 2
//! down, and a tick of 2 s. The mean concurrency of each pod is scraped every second, and the mean
//! of the responding pods is extrapolated to all ready pods.
//!
//! Scale to zero and the activator, which buffers requests when burst capacity is low, are omitted;
//! no other autoscaler here has them. Where the documentation is not specific, this model favours
//! the KPA: an invalid sample counts as missing.

use std::collections::{BTreeMap, VecDeque};

use super::{Autoscaler, View};
use crate::metrics::Sample;

// Times are in seconds. A pod is a frontend.
const STABLE_WINDOW: u32 = 60;
const PANIC_WINDOW: u32 = 6;
const TICK_INTERVAL: u32 = 2;
/// Panic mode starts when the panic window needs this multiple of the ready pods.
const PANIC_THRESHOLD: f64 = 2.0;
const MAX_UP_RATE: f64 = 1000.0;
const MAX_DOWN_RATE: f64 = 2.0;

#[derive(Debug)]
pub struct Kpa {
    /// Requests in flight per pod: concurrency times target utilisation.
    target: f64,
    last_samples: BTreeMap<u32, Sample>,
    /// Pairs of second and total concurrency of the service, newest last.
    seconds: VecDeque<(u32, f64)>,
    panic: Option<Panic>,
}

#[derive(Clone, Copy, Debug)]
struct Panic {
    /// When the threshold was last exceeded.
    last_exceeded: u32,
    /// The highest desired count during this panic.
    max_pods: f64,
}

impl Kpa {
    /// Takes the target in hundredths of a request in flight per pod.
    pub fn new(target_hundredths: u32) -> Kpa {
        Kpa {
            target: f64::from(target_hundredths) / 100.0,
            last_samples: BTreeMap::new(),
            seconds: VecDeque::new(),
            panic: None,
        }
    }

    fn record(&mut self, view: &View<'_>) {
        let (mut sum, mut responding) = (0.0, 0_u32);
        for sample in view.samples.iter().filter(|sample| sample.is_valid()) {
            let ready = view.ready().any(|frontend| frontend.id == sample.frontend);
            let before = self.last_samples.insert(sample.frontend, *sample);
            let Some(before) = before.filter(|_| ready) else {
                continue;
            };
            if before.sampled_at < sample.sampled_at {
                let seconds = f64::from(sample.sampled_at - before.sampled_at);
                sum += (sample.request_seconds - before.request_seconds) / seconds;
                responding += 1;
            }
        }
        self.last_samples
            .retain(|id, _| view.frontends.iter().any(|frontend| frontend.id == *id));
        if responding > 0 {
            let all = sum / f64::from(responding) * view.ready().count() as f64;
            self.seconds.push_back((view.now, all));
        }
        while self
            .seconds
            .front()
            .is_some_and(|(at, _)| at + STABLE_WINDOW <= view.now)
        {
            self.seconds.pop_front();
        }
    }

    /// Returns the mean over the seconds in the window that have samples.
    fn mean(&self, now: u32, window: u32) -> Option<f64> {
        let within = self.seconds.iter().filter(|(at, _)| at + window > now);
        let (sum, count) = within.fold((0.0, 0_u32), |(sum, count), (_, value)| {
            (sum + value, count + 1)
        });
        (count > 0).then(|| sum / f64::from(count))
    }
}

impl Autoscaler for Kpa {
    fn desired_count(&mut self, view: &View<'_>) -> u32 {
        self.record(view);
        if !view.now.is_multiple_of(TICK_INTERVAL) {
            return view.desired;
        }
        let stable = self.mean(view.now, STABLE_WINDOW);
        let panic = self.mean(view.now, PANIC_WINDOW);
        let (Some(stable), Some(panic)) = (stable, panic) else {
            return view.desired;
        };
        let ready = (view.ready().count() as f64).max(1.0);
        let (min_pods, max_pods) = (
            (ready / MAX_DOWN_RATE).floor(),
            (ready * MAX_UP_RATE).ceil(),
        );
        let pods = |concurrency: f64| (concurrency / self.target).ceil();
        let stable = pods(stable).clamp(min_pods, max_pods);
        let panic_pods = pods(panic).clamp(min_pods, max_pods);
        if pods(panic) / ready >= PANIC_THRESHOLD {
            let max_pods = self.panic.map_or(ready, |panic| panic.max_pods);
            let last_exceeded = view.now;
            self.panic = Some(Panic {
                last_exceeded,
                max_pods,
            });
        } else if self
            .panic
            .is_some_and(|panic| panic.last_exceeded + STABLE_WINDOW < view.now)
        {
            self.panic = None;
        }
        let Some(panic) = &mut self.panic else {
            return stable as u32;
        };
        // The count never decreases in panic mode.
        panic.max_pods = panic.max_pods.max(panic_pods).max(stable);
        panic.max_pods as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scaler::FrontendState;

    /// Returns the desired count after each second, for ten ready pods with `in_flight` requests
    /// each.
    fn counts(in_flight: impl Fn(u32) -> f64, seconds: u32) -> Vec<u32> {
        let mut kpa = Kpa::new(700);
        let mut request_seconds = 0.0;
        let frontends: Vec<FrontendState> = (0..10)
            .map(|id| FrontendState {
                id,
                created: 0,
                ready: Some(0),
            })
            .collect();
        let mut desired = 10;
        (0..seconds)
            .map(|now| {
                request_seconds += in_flight(now);
                let samples: Vec<Sample> = (0..10)
                    .map(|frontend| Sample {
                        frontend,
                        sampled_at: now,
                        cpu_seconds: 0.0,
                        request_seconds,
                    })
                    .collect();
                desired = kpa.desired_count(&View {
                    now,
                    desired,
                    frontends: &frontends,
                    samples: &samples,
                    reports: &[],
                });
                desired
            })
            .collect()
    }

    /// 100 requests in flight, a limit of 10 and 70 % utilisation give ceil(100 / 7) = 15.
    #[test]
    fn the_count_matches_the_documented_example() {
        assert_eq!(counts(|_| 10.0, 70).last(), Some(&15));
    }

    #[test]
    fn a_short_burst_raises_the_count_at_once_for_about_a_minute() {
        let burst = |now| if (71..77).contains(&now) { 28.0 } else { 7.0 };
        let counts = counts(burst, 180);
        assert_eq!(counts[68], 10);
        assert_eq!(counts[78], 40, "{counts:?}");
        assert!(
            counts[78..130].iter().all(|count| *count == 40),
            "{counts:?}"
        );
        assert_eq!(counts[178], 10, "{counts:?}");
    }
}
