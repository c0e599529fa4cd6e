//! Stops singletons when the node's lease expires. The node's agent renews the lease as long as the
//! leader confirms its heartbeats.

use std::time::Duration;

use super::{
    super::{clock::Now, lease::LeaseState, spec::ProcessId},
    Refusal, Refused, Table, refuse,
};
use fleet_local::clock::BootTime;

impl Table {
    /// Extends the singleton lease.
    pub(in super::super) fn renew(&mut self, until: BootTime, now: Now) -> Result<(), Refused> {
        self.lease.renew(until, now.boot).map_err(|error| {
            let text = format!("cannot set the timer of the singleton lease: {error}");
            refuse(Refusal::Internal, text)
        })
    }

    /// Stops all singletons if the lease has expired.
    pub(in super::super) fn check_lease(&mut self, now: Now) {
        if let LeaseState::Expired(grace) = self.lease.state(now.boot) {
            for id in self.ids_where(|process| process.spec.singleton && process.main.is_some()) {
                tracing::warn!(%id, "the singleton lease expired; stopping the process");
                if let Some(process) = self.processes.get_mut(&id) {
                    process.lease_expired = true;
                }
                self.request_stop(&id, Duration::from_millis(grace.0), now);
            }
        }
        if let Err(error) = self.lease.arm_timer(now.boot) {
            tracing::error!(%error, "cannot set the timer of the singleton lease");
        }
    }

    /// Refuses to start a singleton without a valid lease.
    pub(super) fn require_valid_lease(
        &self,
        id: &ProcessId,
        singleton: bool,
        now: Now,
    ) -> Result<(), Refused> {
        if singleton && self.lease.state(now.boot) != LeaseState::Valid {
            let text = format!("process {id} may not run: the singleton lease has expired");
            return Err(refuse(Refusal::LeaseExpired, text));
        }
        Ok(())
    }
}
