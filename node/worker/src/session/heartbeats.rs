//! Computes the singleton lease from the heartbeats that the leader has confirmed.
//!
//! The leader measures the silence of a worker from the time it received a heartbeat. The worker
//! measures from the earlier time at which it sent it. So the lease always expires before the
//! leader starts those services elsewhere, regardless of network and leader delays (see
//! docs/reference/operating.md).

use std::collections::VecDeque;

use fleet_model::cluster::node::SINGLETONS_STOP_AFTER;

use fleet_local::clock::BootTime;

/// The number of heartbeats to remember. The lease of any older one has long expired.
const MAX_UNCONFIRMED: usize = 32;

/// The unconfirmed heartbeats of one connection to the leader, with their send times.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heartbeats {
    /// The sequence number of the newest heartbeat.
    last: u64,
    sent: VecDeque<(u64, BootTime)>,
}

impl Heartbeats {
    /// Returns the sequence number of the next heartbeat. `now` must be read before it is sent.
    pub(crate) fn next(&mut self, now: BootTime) -> u64 {
        self.last += 1;
        if self.sent.len() == MAX_UNCONFIRMED {
            self.sent.pop_front();
        }
        self.sent.push_back((self.last, now));
        self.last
    }

    /// Returns the end of the lease for a confirmed heartbeat, or `None` for an unknown one.
    pub(crate) fn confirm(&mut self, sequence: u64) -> Option<BootTime> {
        let sent = self.sent.iter().find(|(other, _)| *other == sequence)?.1;
        self.sent.retain(|(other, _)| *other > sequence);
        Some(sent.plus(SINGLETONS_STOP_AFTER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_starts_when_the_heartbeat_is_sent() {
        let mut heartbeats = Heartbeats::default();
        let first = heartbeats.next(BootTime(1_000));
        let second = heartbeats.next(BootTime(2_000));
        assert_eq!(heartbeats.confirm(second), Some(BootTime(12_000)));
        // The later confirmation supersedes the earlier one.
        assert_eq!(heartbeats.confirm(first), None);
        assert_eq!(heartbeats.confirm(second), None, "already confirmed");
        assert_eq!(heartbeats.confirm(77), None, "never sent");
    }

    #[test]
    fn a_delayed_confirmation_gives_an_expired_lease() {
        let mut heartbeats = Heartbeats::default();
        let before = heartbeats.next(BootTime(1_000));
        // The worker was frozen for a minute while the confirmation waited in the socket.
        let until = heartbeats.confirm(before);
        assert!(until.is_some_and(|until| until < BootTime(61_000)));
    }

    #[test]
    fn unconfirmed_heartbeats_are_bounded() {
        let mut heartbeats = Heartbeats::default();
        let first = heartbeats.next(BootTime(0));
        for second in 1..1_000 {
            heartbeats.next(BootTime(second * 1_000));
        }
        assert_eq!(heartbeats.sent.len(), MAX_UNCONFIRMED);
        assert_eq!(heartbeats.confirm(first), None);
    }
}
