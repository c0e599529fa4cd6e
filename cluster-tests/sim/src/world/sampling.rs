//! Samples the frontends once per second, and injects the faults that the trace prescribes. A
//! `Member` is a simulated frontend, and `now` is the second of the simulation.

use std::collections::BTreeMap;

use super::INGRESSES;
use super::member::Member;
use crate::load::{Fault, Trace};
use crate::metrics::{Report, Sample, Traffic};

/// Returns a report from every ingress. While all reports are lost (a total outage), it returns
/// none, and the next reports include the requests that were served meanwhile.
pub(super) fn reports(trace: &Trace, now: u32, members: &mut [Member]) -> Vec<Report> {
    if trace.is_total_outage(now) {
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
                waiting: sent.gate.waiting() as u64,
                latency: std::mem::take(&mut sent.latency),
            };
            (traffic.requests > 0 || traffic.in_flight > 0 || !traffic.latency.is_empty())
                .then_some(traffic)
        });
        Report {
            ingress: ingress as u8,
            traffic: traffic.collect(),
        }
    };
    (0..INGRESSES).map(&mut report).collect()
}

/// Keeps the last correct sample of each frontend, to repeat it as a stale one.
#[derive(Default)]
pub(super) struct Sampler(BTreeMap<u32, Sample>);

impl Sampler {
    pub(super) fn take(&mut self, trace: &Trace, now: u32, members: &[Member]) -> Vec<Sample> {
        self.0.retain(|id, _| members.iter().any(|m| m.id == *id));
        let active_members = members.iter().filter(|member| !member.is_stopping());
        active_members
            .filter_map(|member| {
                let correct = Sample {
                    frontend: member.id,
                    sampled_at: now,
                    cpu_seconds: member.cpu_seconds(trace.app),
                    request_seconds: member.queue.request_seconds(),
                };
                self.apply_fault(trace, correct)
            })
            .collect()
    }

    fn apply_fault(&mut self, trace: &Trace, correct: Sample) -> Option<Sample> {
        match trace.fault(correct.sampled_at, correct.frontend) {
            None => {
                self.0.insert(correct.frontend, correct);
                Some(correct)
            }
            Some(Fault::Missing) => None,
            Some(Fault::Stale) => self.0.get(&correct.frontend).copied(),
            Some(Fault::Invalid) => Some(Sample {
                cpu_seconds: f64::NAN,
                request_seconds: f64::NAN,
                ..correct
            }),
        }
    }
}
