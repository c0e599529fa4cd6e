//! The record of an environment's last sleep.

use fleet_wire::Wire;
use imbl::OrdSet;

use crate::{
    Time,
    ids::{ReleaseId, ServiceName},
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
}

impl Sleep {
    /// Whether a service sleeps, or has slept and may still be starting.
    pub(crate) fn includes(&self, release: &ReleaseId, service: &ServiceName) -> bool {
        self.release.as_ref() == Some(release) && self.services.contains(service)
    }

    pub(crate) fn has_stopped(&self, release: &ReleaseId, service: &ServiceName) -> bool {
        self.is_asleep && self.includes(release, service)
    }

    #[must_use]
    pub fn is_waking(&self, now: Time) -> bool {
        !self.services.is_empty() && now.since(self.since) < WAKE_TIMEOUT
    }
}
