//! The Horizontal Pod Autoscaler of Kubernetes on CPU, with default settings. Pods are frontends.
//!
//! Implemented from "Horizontal Pod Autoscaling" in the Kubernetes documentation
//! (kubernetes.io/docs/concepts/workloads/autoscaling/horizontal-pod-autoscale), sections
//! "Algorithm details", "Scaling policies", "Stabilization window" and "Default Behavior", as of
//! 1.30. The metrics behave like those of metrics-server at its default resolution of 15 s (see its
//! FAQ): the value of a pod is its mean usage between two scrapes. Each scrape happens one second
//! before the controller's sync, which is the best case.
//!
//! Where the documentation is not specific, this model favours the HPA: an invalid sample counts as
//! missing, and the time at which a pod became ready is known exactly.

use std::collections::{BTreeMap, VecDeque};

use super::{Autoscaler, FrontendState, View};
use crate::metrics::Sample;
use crate::world::{CORES, MAX, MIN};

/// The sync period of the controller. All times in this file are in seconds.
const SYNC_PERIOD: u32 = 15;
/// The scrape interval of metrics-server.
const SCRAPE_INTERVAL: u32 = 15;
/// The count stays unchanged while the ratio of usage to target is within this distance of 1.
const TOLERANCE: f64 = 0.1;
/// The stabilisation window for scaling down.
const DOWN_STABILISATION: u32 = 300;
/// For this long after a pod starts, its CPU usage counts only if the pod was ready during the
/// whole measurement.
const CPU_INITIALISATION: u32 = 300;
/// The controller adds at most the larger of `UP_PODS` and `UP_PERCENT` per `UP_PERIOD`.
const UP_PODS: u32 = 4;
const UP_PERCENT: u32 = 100;
const UP_PERIOD: u32 = 15;

#[derive(Debug)]
pub struct Hpa {
    /// The target as a fraction of a pod's CPU request, which is all its cores here.
    target: f64,
    /// Returns the counter of the metric, and the value of its rate that counts as 100 %.
    metric: fn(&Sample) -> (f64, f64),
    scraped: BTreeMap<u32, PodMetrics>,
    /// Pairs of time and recommended pod count, newest last.
    recommendations: VecDeque<(u32, u32)>,
    /// Pairs of time and the number of added pods, newest last.
    added_pods: VecDeque<(u32, u32)>,
    /// The last valid sample of each pod since the previous scrape, by pod id.
    newest_samples: BTreeMap<u32, Sample>,
}

/// The data that metrics-server has for one pod.
#[derive(Clone, Copy, Debug)]
struct PodMetrics {
    last: Sample,
    /// The mean usage as a fraction of the request, and the start of the measurement.
    usage: Option<(f64, u32)>,
}

impl Hpa {
    pub fn new(target_percent: u32) -> Hpa {
        Hpa {
            target: f64::from(target_percent) / 100.0,
            metric: |sample| (sample.cpu_seconds, CORES),
            scraped: BTreeMap::new(),
            recommendations: VecDeque::new(),
            added_pods: VecDeque::new(),
            newest_samples: BTreeMap::new(),
        }
    }

    /// Follows a custom metric, the mean number of requests in flight in a pod.
    pub fn in_flight(target: f64) -> Hpa {
        Hpa {
            target,
            metric: |sample| (sample.request_seconds, 1.0),
            ..Hpa::new(0)
        }
    }

    fn scrape(&mut self, view: &View<'_>) {
        let mut scraped = BTreeMap::new();
        for frontend in view.frontends {
            let Some(now) = self.newest_samples.get(&frontend.id).copied() else {
                continue;
            };
            let before = self.scraped.get(&frontend.id).map(|scraped| scraped.last);
            let usage = before
                .filter(|before| before.sampled_at < now.sampled_at)
                .map(|before| {
                    let seconds = f64::from(now.sampled_at - before.sampled_at);
                    let ((to, whole), (from, _)) = ((self.metric)(&now), (self.metric)(&before));
                    ((to - from) / seconds / whole, before.sampled_at)
                });
            scraped.insert(frontend.id, PodMetrics { last: now, usage });
        }
        self.scraped = scraped;
        self.newest_samples.clear();
    }

    /// Returns the count that the metrics recommend, before stabilisation, policies and bounds.
    /// Returns `None` without metrics.
    fn recommended(&self, view: &View<'_>) -> Option<u32> {
        let (mut sum, mut measured, mut missing, mut unready) = (0.0, 0_u32, 0_u32, 0_u32);
        for frontend in view.frontends {
            let usage = self
                .scraped
                .get(&frontend.id)
                .and_then(|scraped| scraped.usage);
            match usage {
                // A pod that is not ready is set aside whether or not it has metrics.
                _ if frontend.ready.is_none() => unready += 1,
                Some((_, since)) if measured_while_starting(frontend, since, view.now) => {
                    unready += 1
                }
                None => missing += 1,
                Some((usage, _)) => {
                    sum += usage;
                    measured += 1;
                }
            }
        }
        if measured == 0 {
            return None;
        }
        let ratio = sum / f64::from(measured) / self.target;
        let growing = ratio > 1.0;
        if missing == 0 && (unready == 0 || !growing) {
            return Some(if is_tolerable(ratio) {
                view.desired
            } else {
                (ratio * f64::from(measured)).ceil() as u32
            });
        }
        // Pods without metrics count as idle when scaling up, and as at the target when scaling
        // down.
        let mut pod_count = measured + missing;
        if growing {
            pod_count += unready;
        } else {
            sum += f64::from(missing) * self.target;
        }
        let adjusted_ratio = sum / f64::from(pod_count) / self.target;
        if is_tolerable(adjusted_ratio) || (adjusted_ratio > 1.0) != growing {
            return Some(view.desired);
        }
        let count = (adjusted_ratio * f64::from(pod_count)).ceil() as u32;
        let reverses = if growing {
            count < view.desired
        } else {
            count > view.desired
        };
        Some(if reverses { view.desired } else { count })
    }

    /// Returns the highest recommendation in the stabilisation window. Scaling up is not
    /// stabilised.
    fn stabilised(&mut self, now: u32, count: u32) -> u32 {
        self.recommendations.push_back((now, count));
        while self
            .recommendations
            .front()
            .is_some_and(|(at, _)| now - at > DOWN_STABILISATION)
        {
            self.recommendations.pop_front();
        }
        let highest = self.recommendations.iter().map(|(_, count)| *count).max();
        highest.unwrap_or(count)
    }

    /// Returns the highest count that the scale-up policy allows, based on the count at the start
    /// of the period.
    fn limit(&mut self, now: u32, current: u32) -> u32 {
        while self
            .added_pods
            .front()
            .is_some_and(|(at, _)| now - at >= UP_PERIOD)
        {
            self.added_pods.pop_front();
        }
        let added_pods: u32 = self.added_pods.iter().map(|(_, count)| count).sum();
        let start = current - added_pods.min(current);
        (start + UP_PODS).max(start + start * UP_PERCENT / 100)
    }
}

impl Autoscaler for Hpa {
    fn desired_count(&mut self, view: &View<'_>) -> u32 {
        for sample in view.samples.iter().filter(|sample| sample.is_valid()) {
            self.newest_samples.insert(sample.frontend, *sample);
        }
        if view.now % SCRAPE_INTERVAL == SCRAPE_INTERVAL - 1 {
            self.scrape(view);
        }
        if !view.now.is_multiple_of(SYNC_PERIOD) {
            return view.desired;
        }
        let Some(recommended) = self.recommended(view) else {
            return view.desired;
        };
        let recommended = recommended.clamp(MIN, MAX);
        let stabilised = self.stabilised(view.now, recommended);
        if recommended > view.desired {
            let to = recommended.min(self.limit(view.now, view.desired));
            let to = to.max(view.desired);
            self.added_pods.push_back((view.now, to - view.desired));
            return to;
        }
        // The scale-down policy allows 100 % in 15 s.
        stabilised.min(view.desired)
    }
}

fn is_tolerable(ratio: f64) -> bool {
    (ratio - 1.0).abs() <= TOLERANCE
}

fn measured_while_starting(frontend: &FrontendState, since: u32, now: u32) -> bool {
    let young = now - frontend.created < CPU_INITIALISATION;
    young && frontend.ready.is_none_or(|ready| since < ready)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `syncs` sync periods from the time `from`, with initially `start` ready pods that use
    /// `percent` of their request. Returns the desired count after each.
    fn counts(hpa: &mut Hpa, from: u32, syncs: u32, start: u32, percent: f64) -> Vec<u32> {
        let mut desired = start;
        let mut counts = Vec::new();
        for now in from..from + syncs * SYNC_PERIOD {
            let frontends: Vec<FrontendState> = (0..desired)
                .map(|id| FrontendState {
                    id,
                    created: 0,
                    ready: Some(0),
                })
                .collect();
            let samples: Vec<Sample> = (0..desired)
                .map(|frontend| Sample {
                    frontend,
                    sampled_at: now,
                    cpu_seconds: f64::from(now) * CORES * percent / 100.0,
                    request_seconds: 0.0,
                })
                .collect();
            desired = hpa.desired_count(&View {
                now,
                desired,
                frontends: &frontends,
                samples: &samples,
                reports: &[],
            });
            if now.is_multiple_of(SYNC_PERIOD) {
                counts.push(desired);
            }
        }
        counts
    }

    /// The examples from the documentation: twice the target doubles the count, half of it halves
    /// the count, and a deviation within 10 % changes nothing. A pod's usage is known only after
    /// two scrapes.
    #[test]
    fn counts_match_the_documented_examples() {
        let last = |percent| {
            *counts(&mut Hpa::new(50), 1000, 30, 8, percent)
                .last()
                .unwrap()
        };
        assert_eq!(counts(&mut Hpa::new(50), 1000, 4, 8, 100.0)[2], 16);
        assert_eq!(last(54.0), 8);
        assert_eq!(last(46.0), 8);
        assert_eq!(counts(&mut Hpa::new(50), 1000, 4, 8, 25.0)[2], 4);
    }

    /// The count grows by at most four pods or 100 % in 15 s, whichever is larger.
    #[test]
    fn scale_ups_follow_the_default_policies() {
        let scale_up_counts = counts(&mut Hpa::new(10), 1000, 4, 3, 100.0);
        assert_eq!(&scale_up_counts[..3], [3, 7, 14]);
    }

    #[test]
    fn scale_downs_are_stabilised_for_five_minutes() {
        let mut hpa = Hpa::new(50);
        counts(&mut hpa, 1000, 10, 8, 50.0);
        let after = counts(&mut hpa, 1150, 30, 8, 25.0);
        let scale_down_index = after.iter().position(|count| *count < 8).unwrap_or(0);
        assert!((18..=23).contains(&scale_down_index), "{after:?}");
    }
}
