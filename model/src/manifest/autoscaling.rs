//! What autoscaling derives from a manifest.

use super::{Manifest, MetricSource, Service};
use crate::{
    Time,
    ids::{ResourceName, ServiceName},
};

impl Service {
    /// Returns the highest scheduled minimum that applies, or 0. It depends on no stored state, so a
    /// new leader gets the same result.
    #[must_use]
    pub fn scheduled_minimum(&self, now: Time) -> u32 {
        let all = self.minimums.iter();
        let active = all.filter(|it| it.start.latest(now) > it.end.latest(now));
        active.map(|it| it.min).max().unwrap_or(0)
    }

    /// Returns when an entry of the schedule next starts or ends.
    #[must_use]
    pub fn next_scheduled_change(&self, now: Time) -> Option<Time> {
        let all = self.minimums.iter().flat_map(|it| [&it.start, &it.end]);
        all.filter_map(|it| it.after(now)).min()
    }

    /// Returns the resource from which its external metric is read.
    #[must_use]
    pub fn queue_resource(&self) -> Option<&ResourceName> {
        match &self.external_metric.as_ref()?.source {
            MetricSource::Query { resource, .. } => Some(resource),
            _ => None,
        }
    }
}

impl Manifest {
    /// Whether the length of a queue can stop and start the last frontend of a service. It cannot if
    /// something else needs the service.
    #[must_use]
    pub fn follows_queue_to_zero(&self, name: &ServiceName) -> bool {
        let needs_it = |it: &Service| {
            it.links.contains(name) || it.runtime.lifetime.depends_on.contains_key(name)
        };
        self.services.get(name).is_some_and(|it| {
            it.queue_resource().is_some()
                && it.allow.is_empty()
                && !self.is_routed(name)
                && !self.services.values().any(needs_it)
        })
    }

    /// Names what a service depends on, for a message about its throughput.
    pub(crate) fn possible_limits(&self, name: &ServiceName) -> String {
        let resources = self.bindings(name);
        let mut all = Vec::from_iter(resources.map(|(name, _)| format!("resource {name}")));
        if let Some(service) = self.services.get(name) {
            let needed = service.runtime.lifetime.depends_on.keys();
            all.extend(
                needed
                    .chain(&service.links)
                    .map(|it| format!("service {it}")),
            );
        }
        all.sort();
        all.dedup();
        match all.is_empty() {
            true => "the limit may be a system that it calls".to_owned(),
            false => format!(
                "the limit may be {}, or another system that it calls",
                all.join(", ")
            ),
        }
    }
}
