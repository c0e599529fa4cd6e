//! The managed processes that serve sockets of the supervisor. Each is named `NAME-N`, and is
//! replaced by one with a higher number while it finishes its connections.

use std::time::Duration;

use fleet_supervisor::{Phase, ProcessInfo};

#[derive(Clone, Copy)]
pub(super) struct Proxy {
    /// The subcommand of `fleetd`.
    pub(super) name: &'static str,
    /// The time to finish its connections when the node stops or leaves.
    pub(super) grace: Duration,
    /// The time to finish them after it was replaced.
    pub(super) retire_grace: Duration,
}

impl Proxy {
    /// The times are its own limits of 30 s and one hour, plus a margin.
    pub(super) const INGRESS: Self = Self {
        name: "ingress",
        grace: Duration::from_secs(35),
        retire_grace: Duration::from_secs(62 * 60),
    };
    /// Connections to databases usually last until the next deploy.
    pub(super) const GATEWAY: Self = Self {
        name: "gateway",
        grace: Duration::from_secs(5),
        retire_grace: Duration::from_secs(30 * 24 * 3600),
    };

    pub(super) fn is_any(process: &ProcessInfo) -> bool {
        Self::INGRESS
            .number(process)
            .or(Self::GATEWAY.number(process))
            .is_some()
    }

    /// Returns `None` for a process of another kind.
    pub(super) fn number(self, process: &ProcessInfo) -> Option<u64> {
        let suffix = process.id.as_str().strip_prefix(self.name)?;
        suffix.strip_prefix('-')?.parse().ok()
    }

    /// Returns `None` for a process of another kind.
    pub(super) fn grace_of(self, process: &ProcessInfo) -> Option<Duration> {
        self.number(process).map(|_| self.grace)
    }

    /// Returns the newest one that is alive and not stopping.
    pub(super) fn serving(self, processes: &[ProcessInfo]) -> Option<&ProcessInfo> {
        let alive = processes
            .iter()
            .filter(|it| self.number(it).is_some() && it.is_alive());
        let active = alive.filter(|it| !matches!(it.phase, Phase::Stopping | Phase::Clearing));
        active.max_by_key(|it| self.number(it))
    }

    pub(super) fn next_number(self, processes: &[ProcessInfo]) -> u64 {
        let numbers = processes.iter().filter_map(|it| self.number(it));
        numbers.max().unwrap_or_default() + 1
    }
}
