//! Samples the frontends once per second, and injects the faults of the trace.

use std::collections::BTreeMap;

use super::INGRESSES;
use super::member::Member;
use crate::load::{Lie, Trace};

/// The counters of one frontend.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    pub frontend: u32,
    /// The second at whose end it was taken.
    pub taken: u32,
    /// The core-seconds since the frontend started. NaN in an invalid sample.
    pub used: f64,
    /// The integral of its requests in flight over time, in request-seconds. NaN in an invalid
    /// sample.
    pub occupied: f64,
}

/// The report of one ingress about the frontends that it has used.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    pub ingress: u8,
    pub traffic: Vec<Traffic>,
}

/// The traffic to one frontend since the last report.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Traffic {
    pub frontend: u32,
    /// The number of sent requests, whether or not they have completed.
    pub requests: u64,
    pub refused: u64,
    pub in_flight: u64,
}

/// Returns a report of every ingress. During a total outage there are none, and the next reports
/// include the requests of the outage.
pub(super) fn reports(trace: &Trace, now: u32, members: &mut [Member]) -> Vec<Report> {
    if trace.is_silent(now) {
        return Vec::new();
    }
    let mut report = |ingress: usize| {
        let members = members.iter_mut();
        let traffic = members.filter_map(|member| {
            let sent = &mut member.sent[ingress];
            let traffic = Traffic {
                frontend: member.id,
                requests: std::mem::take(&mut sent.requests),
                refused: std::mem::take(&mut sent.refused),
                in_flight: sent.in_flight,
            };
            (traffic.requests > 0 || traffic.in_flight > 0).then_some(traffic)
        });
        Report {
            ingress: ingress as u8,
            traffic: traffic.collect(),
        }
    };
    (0..INGRESSES).map(&mut report).collect()
}

impl Sample {
    pub fn is_sane(&self) -> bool {
        self.used.is_finite() && self.occupied.is_finite()
    }
}

/// Keeps the last correct sample of each frontend, to repeat it as a stale one.
#[derive(Default)]
pub(super) struct Sampler(BTreeMap<u32, Sample>);

impl Sampler {
    pub(super) fn take(&mut self, trace: &Trace, now: u32, members: &[Member]) -> Vec<Sample> {
        self.0.retain(|id, _| members.iter().any(|m| m.id == *id));
        let present = members.iter().filter(|member| !member.is_leaving());
        present
            .filter_map(|member| {
                let honest = Sample {
                    frontend: member.id,
                    taken: now,
                    used: member.queue.used(),
                    occupied: member.queue.occupied(),
                };
                self.told(trace, honest)
            })
            .collect()
    }

    fn told(&mut self, trace: &Trace, honest: Sample) -> Option<Sample> {
        match trace.lie(honest.taken, honest.frontend) {
            None => {
                self.0.insert(honest.frontend, honest);
                Some(honest)
            }
            Some(Lie::Missing) => None,
            Some(Lie::Stale) => self.0.get(&honest.frontend).copied(),
            Some(Lie::Nonsense) => Some(Sample {
                used: f64::NAN,
                occupied: f64::NAN,
                ..honest
            }),
        }
    }
}
