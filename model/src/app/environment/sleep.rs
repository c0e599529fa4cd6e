//! The record of an environment's last sleep.

use fleet_wire::Wire;
use imbl::OrdSet;

use crate::{
    Time,
    ids::{ReleaseId, ServiceName},
    manifest::Service,
    time::Millis,
};

/// How long a request or a session waits for a wake-up.
pub const WAKE_TIMEOUT: Millis = Millis::seconds(60);

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Sleep {
    #[wire(1)]
    pub is_asleep: bool,
    /// When it fell asleep, or was last woken or used by a session.
    #[wire(2)]
    pub since: Time,
    /// The release whose `services` got the count 0.
    #[wire(3)]
    pub release: Option<ReleaseId>,
    #[wire(4)]
    pub services: OrdSet<ServiceName>,
    /// Those of them that accepted connections.
    #[wire(5)]
    pub servers: OrdSet<ServiceName>,
    /// Set from a wake-up until the `servers` are ready. Work that may call them waits meanwhile.
    #[wire(6)]
    pub woken_at: Option<Time>,
}

impl Sleep {
    /// Whether a service sleeps, or has slept and may still be starting.
    pub(crate) fn includes(&self, release: &ReleaseId, service: &ServiceName) -> bool {
        self.release.as_ref() == Some(release) && self.services.contains(service)
    }

    pub(crate) fn has_stopped(&self, release: &ReleaseId, service: &ServiceName) -> bool {
        self.is_asleep && self.includes(release, service)
    }

    /// Whether a process of `caller` could miss a server because of this sleep. A service reaches
    /// itself only if it links to itself.
    pub(crate) fn delays(&self, caller: &ServiceName, spec: &Service) -> bool {
        let may_call = |it: &ServiceName| it != caller || spec.links.contains(it);
        (self.is_asleep || self.woken_at.is_some()) && self.servers.iter().any(may_call)
    }

    #[must_use]
    pub fn is_waking(&self, now: Time) -> bool {
        !self.services.is_empty() && now.since(self.since) < WAKE_TIMEOUT
    }
}
