//! Stops singletons when the node's lease expires. The node's agent renews the lease as long as the
//! leader confirms its heartbeats.

use std::time::Duration;

use super::{
    super::{clock::Now, lease::LeaseState, spec::ProcessSpec, tree},
    Refusal, Refused, Table, refuse,
};
use fleet_local::clock::BootTime;

impl Table {
    /// Extends the singleton lease.
    pub(in super::super) fn renew(
        &mut self,
        until: BootTime,
        fenced: Vec<String>,
        now: Now,
    ) -> Result<(), Refused> {
        self.lease.renew(until, fenced, now.boot).map_err(|error| {
            let text = format!("cannot set the timer of the singleton lease: {error}");
            refuse(Refusal::Internal, text)
        })
    }

    /// Stops all singletons if the lease has expired.
    pub(in super::super) fn check_lease(&mut self, now: Now) {
        if let LeaseState::Expired(grace) = self.lease.state(now.boot) {
            for id in
                self.ids_where(|process| self.lease.covers(&process.spec) && process.main.is_some())
            {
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

    /// Returns all processes that use `claims`, if those are fenced.
    pub(in super::super) fn fenced_users(&self, claims: &[String]) -> Result<Vec<u32>, Refused> {
        if let Some(claim) = claims.iter().find(|it| !self.lease.fences(it)) {
            return Err(refuse(
                Refusal::NotReady,
                format!("the users of {claim} are not fenced yet"),
            ));
        }
        let pids = self.claimants(claims).flat_map(|it| match &it.cgroup {
            Some(cgroup) => cgroup.pids(),
            None => tree::pids(&tree::mark(&self.node, &it.spec.id), it.pid()),
        });
        Ok(pids.collect())
    }

    /// Refuses to start a singleton without a valid lease.
    pub(super) fn require_valid_lease(&self, spec: &ProcessSpec, now: Now) -> Result<(), Refused> {
        if self.lease.covers(spec) && self.lease.state(now.boot) != LeaseState::Valid {
            let text = format!(
                "process {} may not run: the singleton lease has expired",
                spec.id
            );
            return Err(refuse(Refusal::LeaseExpired, text));
        }
        Ok(())
    }
}
