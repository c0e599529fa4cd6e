//! Failures of frontends and resources, and the limits and delays for starting them again.

use std::fmt;

use fleet_wire::Wire;

use crate::{Cause, Time, cause, ids::ServiceName, time::Millis};

/// The number of consecutive failed starts of one frontend and its replacements after which a
/// release that is being started (status LOADING) becomes FAILED. It is above 1 because a single
/// failure may be caused by the machine.
pub const START_ATTEMPTS: u32 = 3;

/// A release that is still LOADING after this time is FAILED.
pub const LOAD_DEADLINE: Millis = Millis::seconds(600);

/// The count of consecutive failures is reset once a frontend has been healthy for this time.
pub const STABLE_AFTER: Millis = Millis::seconds(60);

/// Returns the delay before a failed frontend is replaced: 1 s, doubled with each consecutive
/// failure, up to 60 s.
#[must_use]
pub fn back_off(failures: u32) -> Millis {
    let doublings = failures.saturating_sub(1).min(6);
    Millis((1000_u64 << doublings).min(60_000))
}

/// The last failure of a frontend in a slot, or of the process of a resource.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Failure {
    #[wire(1)]
    pub at: Time,
    #[wire(2, unhashed)]
    pub reason: Cause,
    /// The last lines it wrote.
    #[wire(3)]
    pub output: Vec<String>,
}

impl Failure {
    /// Appends to `what` how the process ended, and its last output.
    pub(crate) fn explain(&self, what: &str) -> String {
        cause::with_output(format_args!("{what}: {}", self.reason), &self.output)
    }
}

/// The last start of a release's frontend on one node, if that failed or was far slower than on the
/// other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct BadStart {
    #[wire(1)]
    pub service: ServiceName,
    #[wire(2)]
    pub at: Time,
    /// The number of bad starts in a row.
    #[wire(3)]
    pub count: u32,
    /// How long it took; `None` if it failed.
    #[wire(4)]
    pub took: Option<Millis>,
}

impl BadStart {
    /// The node is avoided for 1, 4, 16 and then 64 minutes.
    #[must_use]
    pub fn avoided_until(&self) -> Time {
        self.at.plus(Millis::seconds(
            60 << (2 * self.count.saturating_sub(1).min(3)),
        ))
    }
}

/// Formats a number of consecutive failures.
pub(crate) struct Times(pub(crate) u32);

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 | 1 => f.write_str("once"),
            2 => f.write_str("twice in a row"),
            times => write!(f, "{times} times in a row"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_off_doubles_to_a_minute() {
        let spans: Vec<u64> = (1..=9).map(|n| back_off(n).0 / 1000).collect();
        assert_eq!(spans, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(back_off(u32::MAX), Millis::seconds(60));
    }
}
