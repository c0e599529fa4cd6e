//! Updates the lease of each worker from its heartbeats: `Ready`, then `Suspect`, then `Lost`.

use super::{Draft, Observations};
use crate::{
    State,
    cluster::node::{LOST_AFTER, Lease, Role, SUSPECT_AFTER},
    command::Command,
    ids::NodeId,
    time::{Millis, Time},
};

impl Observations {
    /// Whether a worker's last message is recent.
    #[must_use]
    pub fn has_recent_heartbeat(&self, node: NodeId, now: Time) -> bool {
        self.workers
            .get(&node)
            .is_some_and(|at| now.since(*at) < SUSPECT_AFTER)
    }

    /// Records a message of a worker. Returns whether that can change its lease.
    pub fn record_worker_message(&mut self, node: NodeId, now: Time) -> bool {
        let before = self.workers.insert(node, now);
        if before.is_none() {
            self.last_arrival = now;
        }
        before.is_none_or(|before| now.since(before) >= SUSPECT_AFTER)
    }
}

pub(super) fn plan(state: &State, observations: &Observations, draft: &mut Draft) {
    // A worker that has not reached this leader gets the full timeout from the election. While others are still
    // arriving, it may only be waiting for a slow leader.
    let last_chance = observations.last_arrival.plus(SUSPECT_AFTER);
    let awaited_since = Time(last_chance.0.saturating_sub(LOST_AFTER.0));
    for node in state.nodes_with(Role::Worker) {
        let last_heartbeat = observations.workers.get(&node.id).copied();
        let silence = draft.now.since(
            last_heartbeat
                .unwrap_or(awaited_since)
                .max(observations.since),
        );
        if let Some(to) = next_state(node.lease, last_heartbeat.is_some(), silence) {
            draft.commands.push(Command::MarkNode {
                node: node.id,
                from: node.lease,
                to,
                expected_revision: node.revision,
            });
        }
        // A node that keeps losing contact gets no new frontends for a while. Plan again after
        // that.
        if let Some(until) = node.quarantined_until().filter(|until| *until > draft.now) {
            draft.wake(until);
        }
        if let Some(next) = next_check(node.lease, silence) {
            draft.wake(draft.now.plus(Millis(next.0.saturating_sub(silence.0))));
        }
    }
}

/// Returns the time without heartbeats after which the lease must be checked again.
fn next_check(lease: Lease, silence: Millis) -> Option<Millis> {
    match lease {
        // Missing heartbeats do not change these states.
        Lease::New | Lease::Lost => None,
        Lease::Ready | Lease::Suspect => [SUSPECT_AFTER, LOST_AFTER]
            .into_iter()
            .find(|span| *span > silence),
    }
}

/// Returns the new state of a lease, if it must change. `has_heartbeat` is false if this leader has
/// received no heartbeat from the worker.
fn next_state(lease: Lease, has_heartbeat: bool, silence: Millis) -> Option<Lease> {
    let expected_state = if silence >= LOST_AFTER {
        Lease::Lost
    } else if !has_heartbeat {
        return None;
    } else if silence >= SUSPECT_AFTER {
        Lease::Suspect
    } else {
        Lease::Ready
    };
    let changed = match (lease, expected_state) {
        // A node that has never connected has no frontends to lose.
        (Lease::New, Lease::Suspect | Lease::Lost) => false,
        // Only a fresh heartbeat changes a lost lease.
        (Lease::Lost, Lease::Suspect) => false,
        // Never skip Suspect, however late the plan runs. While a worker is Ready in the log, it
        // may be allowed to keep its singletons running, so it must not become Lost directly.
        (Lease::Ready, Lease::Lost) => return Some(Lease::Suspect),
        (from, to) => from != to,
    };
    changed.then_some(expected_state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_checked_again_only_if_a_timeout_could_change_it() {
        let cases = [
            (Lease::Ready, 0, Some(SUSPECT_AFTER)),
            (Lease::Ready, 3_000, Some(LOST_AFTER)),
            (Lease::Suspect, 14_999, Some(LOST_AFTER)),
            (Lease::Suspect, 15_000, None),
            (Lease::New, 60_000, None),
            (Lease::Lost, 60_000, None),
        ];
        for (lease, silence, expected) in cases {
            let next = next_check(lease, Millis(silence));
            assert_eq!(next, expected, "{lease:?} silent for {silence} ms");
        }
    }

    #[test]
    fn a_lease_depends_on_the_time_since_the_last_heartbeat() {
        let cases = [
            (Lease::New, true, 0, Some(Lease::Ready)),
            (Lease::New, false, 60_000, None),
            (Lease::Ready, true, 2_999, None),
            (Lease::Ready, true, 3_000, Some(Lease::Suspect)),
            (Lease::Ready, false, 3_000, None),
            (Lease::Ready, false, 15_000, Some(Lease::Suspect)),
            (Lease::Suspect, false, 15_000, Some(Lease::Lost)),
            (Lease::Suspect, true, 15_000, Some(Lease::Lost)),
            (Lease::Suspect, true, 10, Some(Lease::Ready)),
            (Lease::Lost, true, 4_000, None),
            (Lease::Lost, true, 0, Some(Lease::Ready)),
        ];
        for (lease, has_heartbeat, silence, expected) in cases {
            assert_eq!(
                next_state(lease, has_heartbeat, Millis(silence)),
                expected,
                "{lease:?} has_heartbeat={has_heartbeat} silent for {silence} ms"
            );
        }
    }
}
