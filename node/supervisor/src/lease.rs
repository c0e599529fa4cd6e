//! The singleton lease: the time until which singletons may run on this node.
//!
//! Before the cluster replaces a singleton, it must know that the old process is dead, even if its
//! node is unreachable. The agent therefore renews the lease while the control plane confirms this
//! node. If renewals stop (network failure, frozen or crashed agent), the supervisor stops the
//! singletons without help from any other process.
//!
//! The lease uses `CLOCK_BOOTTIME`, which includes suspend. It is written to disk, so that the next
//! supervisor neither shortens nor extends it.

use std::{io, os::fd::OwnedFd, path::PathBuf, time::Duration};

use fleet_model::{
    cluster::node::{SINGLETONS_KILLED_AFTER, SINGLETONS_STOP_AFTER},
    time::Millis,
};
use fleet_wire::Wire as _;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

use super::{
    record::{self, LeaseRecord},
    spec::ProcessSpec,
};
use fleet_local::clock::BootTime;

/// The time from expiry to SIGKILL. It overrides the grace period of the process.
const GRACE: Millis = Millis(SINGLETONS_KILLED_AFTER.0 - SINGLETONS_STOP_AFTER.0);

pub(super) struct Lease {
    until: BootTime,
    /// The claims whose processes count as singletons.
    fenced: Vec<String>,
    path: PathBuf,
    boot_id: String,
    timer: OwnedFd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseState {
    Valid,
    /// Singletons get SIGTERM, and SIGKILL after this time.
    Expired(Millis),
}

impl Lease {
    /// Loads the lease of the previous supervisor. It counts as expired if none was written since
    /// boot.
    pub(super) fn open(path: PathBuf, boot_id: &str) -> io::Result<Self> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let mut lease = Self {
            until: BootTime(0),
            fenced: Vec::new(),
            boot_id: boot_id.to_owned(),
            timer: timerfd_create(TimerfdClockId::Boottime, flags)?,
            path,
        };
        // An unreadable file counts as an expired lease.
        let stored = std::fs::read(&lease.path).unwrap_or_default();
        if let Ok(stored) = LeaseRecord::decode(stored.as_slice())
            && stored.boot_id == boot_id
        {
            (lease.until, lease.fenced) = (BootTime(stored.until_boot_ms), stored.fenced);
        }
        lease.arm_timer(BootTime::now())?;
        Ok(lease)
    }

    /// Returns a descriptor that becomes readable when the lease expires, and again when SIGKILL is
    /// due.
    pub(super) fn timer(&self) -> &OwnedFd {
        &self.timer
    }

    /// Extends the lease. An earlier time has no effect.
    pub(super) fn renew(
        &mut self,
        until: BootTime,
        fenced: Vec<String>,
        now: BootTime,
    ) -> io::Result<()> {
        if until >= self.until {
            let stored = LeaseRecord {
                boot_id: self.boot_id.clone(),
                until_boot_ms: until.0,
                fenced,
            };
            // Write first, so that the next supervisor does not stop singletons early. No sync is
            // needed, because a power failure ends all processes. A failed write is not fatal: the
            // next supervisor would stop singletons too early, but never too late.
            if let Err(error) = record::replace(&self.path, &stored.encode()) {
                tracing::warn!(%error, "the singleton lease was renewed but cannot be saved");
            }
            (self.until, self.fenced) = (until, stored.fenced);
        }
        self.arm_timer(now)
    }

    pub(super) fn fences(&self, claim: &String) -> bool {
        self.fenced.contains(claim)
    }

    pub(super) fn covers(&self, spec: &ProcessSpec) -> bool {
        spec.singleton || spec.claims.iter().any(|it| self.fences(&it.name))
    }

    pub(super) fn state(&self, now: BootTime) -> LeaseState {
        state(self.until, now)
    }

    /// Sets the timer to the expiry or, if that has passed, to the time of SIGKILL.
    pub(super) fn arm_timer(&mut self, now: BootTime) -> io::Result<()> {
        let next = [self.until, self.until.plus(GRACE)].map(|at| at.0);
        // Zero disarms the timer.
        let at = next.into_iter().find(|at| *at > now.0).unwrap_or(0);
        let timer = Itimerspec {
            it_interval: Timespec::default(),
            it_value: Timespec::try_from(Duration::from_millis(at)).map_err(io::Error::other)?,
        };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &timer)?;
        Ok(())
    }
}

fn state(until: BootTime, now: BootTime) -> LeaseState {
    if now < until {
        return LeaseState::Valid;
    }
    // The time of SIGKILL does not depend on when the supervisor wakes up.
    LeaseState::Expired(Millis(until.plus(GRACE).0.saturating_sub(now.0)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_late_wake_up_does_not_delay_sigkill() {
        let until = BootTime(10_000);
        for (now, expected) in [
            (9_999, LeaseState::Valid),
            (10_000, LeaseState::Expired(Millis(3_000))),
            (12_500, LeaseState::Expired(Millis(500))),
            (13_000, LeaseState::Expired(Millis(0))),
            (60_000, LeaseState::Expired(Millis(0))),
        ] {
            assert_eq!(state(until, BootTime(now)), expected, "at {now}");
        }
    }

    #[test]
    fn the_lease_survives_a_restart_but_not_a_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let open = |boot: &str| Lease::open(dir.path().join("lease"), boot).unwrap();
        let now = BootTime::now();
        assert_eq!(
            open("one").state(now),
            LeaseState::Expired(Millis(0)),
            "a lease that was never renewed is expired"
        );
        let volume = "volume 1".to_owned();
        open("one")
            .renew(now.plus(Millis(60_000)), vec![volume.clone()], now)
            .unwrap();
        assert_eq!(open("one").state(now), LeaseState::Valid);
        open("one")
            .renew(now.plus(Millis(1)), Vec::new(), now)
            .unwrap();
        assert!(open("one").fences(&volume));
        assert_eq!(
            open("one").state(now),
            LeaseState::Valid,
            "an earlier time does not shorten the lease"
        );
        assert_eq!(open("two").state(now), LeaseState::Expired(Millis(0)));
    }

    #[test]
    fn the_lease_is_renewed_even_if_it_cannot_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let mut lease = Lease::open(dir.path().join("missing/lease"), "one").unwrap();
        let now = BootTime::now();
        lease
            .renew(now.plus(Millis(60_000)), Vec::new(), now)
            .unwrap();
        assert_eq!(lease.state(now), LeaseState::Valid);
    }
}
