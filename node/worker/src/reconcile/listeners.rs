//! Finds the ports on which a starting container listens. Until the search ends, other services are
//! refused on all other ports.

use std::{collections::BTreeSet, time::Duration};

use fleet_model::process::{
    assignment::{Assignment, CheckKind},
    frontend::ListeningPorts,
};
use tokio::time::Instant;

use super::action::ProbeState;
use crate::probe::Verdict;

const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// How long a program without a health check may take from one port to the next. RabbitMQ, for
/// example, opens the port for its clients last.
const TIME_BETWEEN_PORTS: Duration = Duration::from_secs(60);
/// Each new port is an entry in the Raft log.
const MAX_PORTS: usize = 16;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ListenerSearch {
    pub(super) probe: ProbeState,
    /// `None` before the first look at a process that was healthy when the node's agent started.
    found: Option<ListeningPorts>,
    /// When the search began, or last found a port.
    since: Instant,
}

impl ListenerSearch {
    /// Whether the process is a frontend in its own network.
    pub(super) fn applies_to(assignment: &Assignment) -> bool {
        assignment.has_own_network() && assignment.job.is_none()
    }

    pub(super) fn begin(assignment: &Assignment, verdict: Verdict, now: Instant) -> Option<Self> {
        Self::applies_to(assignment).then(|| Self {
            probe: ProbeState::DueAt(now + MIN_PAUSE),
            found: (verdict == Verdict::Starting).then(ListeningPorts::default),
            since: now,
        })
    }

    pub(super) fn report(&self) -> Option<ListeningPorts> {
        self.found.clone()
    }

    pub(super) fn became_healthy(&mut self, assignment: &Assignment, now: Instant) {
        if assignment.wants_port {
            self.finish();
        } else if let ProbeState::DueAt(due) = &mut self.probe {
            *due = now;
        }
    }

    pub(super) fn observe(
        &mut self,
        ports: &BTreeSet<u16>,
        assignment: &Assignment,
        verdict: Verdict,
        now: Instant,
    ) {
        let found = self.found.get_or_insert_default();
        if found.is_final {
            return;
        }
        if !ports.is_subset(&found.numbers) {
            found.numbers.extend(ports.iter().take(MAX_PORTS));
            self.since = now;
        }
        let has_opened_all =
            assignment.health.kind != CheckKind::Uptime || now - self.since >= TIME_BETWEEN_PORTS;
        let has_started = verdict != Verdict::Starting
            && (assignment.wants_port || has_opened_all && !found.numbers.is_empty());
        if has_started || found.numbers.len() >= MAX_PORTS {
            return self.finish();
        }
        // A queue worker never listens, so the checks become rare.
        let pause = ((now - self.since) / 64).clamp(MIN_PAUSE, MAX_PAUSE);
        self.probe = ProbeState::DueAt(now + pause);
    }

    fn finish(&mut self) {
        self.found.get_or_insert_default().is_final = true;
        self.probe = ProbeState::Finished;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assignment::testing;

    /// Returns whether the search has ended after each look, which is a time in seconds and ports.
    fn ends(kind: CheckKind, verdict: Verdict, looks: &[(u64, &[u16])]) -> Vec<bool> {
        let assignment = Assignment {
            wants_port: false,
            health: testing::health(kind, ""),
            ..testing::assignment(1)
        };
        let start = Instant::now();
        let mut search = ListenerSearch {
            probe: ProbeState::InFlight,
            found: None,
            since: start,
        };
        let look = |(seconds, ports): &(u64, &[u16])| {
            let now = start + Duration::from_secs(*seconds);
            search.observe(&ports.iter().copied().collect(), &assignment, verdict, now);
            search.report().is_some_and(|it| it.is_final)
        };
        looks.iter().map(look).collect()
    }

    #[test]
    fn without_a_health_check_the_search_ends_a_minute_after_the_last_new_port() {
        let both: &[u16] = &[4369, 5672];
        let looks = [
            (1, &[][..]),
            (900, &[4369]),
            (950, both),
            (970, both),
            (1010, both),
        ];
        let ends = ends(CheckKind::Uptime, Verdict::Healthy, &looks);
        assert_eq!(ends, [false, false, false, false, true]);
    }

    #[test]
    fn with_a_health_check_the_search_ends_when_it_has_passed_and_a_port_is_open() {
        let looks = [(1, &[][..]), (2, &[80])];
        assert_eq!(
            ends(CheckKind::Command, Verdict::Starting, &looks),
            [false, false]
        );
        assert_eq!(
            ends(CheckKind::Command, Verdict::Healthy, &looks),
            [false, true]
        );
    }

    #[test]
    fn many_ports_end_the_search() {
        let ports = Vec::from_iter(1000..2000);
        assert_eq!(
            ends(CheckKind::Uptime, Verdict::Starting, &[(1, &ports)]),
            [true]
        );
    }
}
