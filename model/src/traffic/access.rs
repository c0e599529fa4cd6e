//! Access control for environments: named IP whitelists and request limits.

use std::collections::BTreeSet;

use fleet_wire::{Wire, with};

pub use crate::builtin::ALLOW_ALL;
use crate::{Time, network::Network};

/// The maximum number of rules in one whitelist.
pub const MAX_RULES: usize = 50;

/// The maximum number of whitelists. It bounds the size of the route table, which contains all
/// whitelists in use.
pub const MAX_WHITELISTS: usize = 1_000;

/// The maximum value of a rate, burst or in-flight limit. A larger value is probably a typo.
pub const MAX_LIMIT: u32 = 1_000_000;

/// The networks whose clients may reach an environment.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Whitelist {
    #[wire(1)]
    pub name: String,
    /// An empty set denies all clients.
    #[wire(2)]
    pub rules: BTreeSet<Network>,
    #[wire(3)]
    pub read_only: bool,
    #[wire(4)]
    pub created: Time,
}

impl Whitelist {
    /// Returns the built-in whitelist [`ALLOW_ALL`].
    #[must_use]
    pub fn allow_all() -> Self {
        let all = ["0.0.0.0/0", "::/0"];
        Self {
            name: ALLOW_ALL.to_owned(),
            rules: all.iter().filter_map(|text| text.parse().ok()).collect(),
            read_only: true,
            created: Time::default(),
        }
    }
}

/// Concurrency and rate limits; `None` means unlimited. Each ingress counts separately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct Limit {
    /// The maximum number of requests in flight.
    #[wire(1)]
    pub in_flight: Option<u32>,
    #[wire(2)]
    pub rate: Option<Rate>,
}

/// A token bucket: the sustained rate and the burst size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Rate {
    #[wire(1)]
    pub per_second: u32,
    /// At least 1.
    #[wire(2)]
    pub burst: u32,
}

/// The request limits of an environment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct RequestLimits {
    /// The limit for all clients together.
    #[wire(500, with = with::omit_default)]
    pub all: Limit,
    /// The limit per client address. IPv6 clients are grouped by /64, the prefix of one subscriber.
    #[wire(501, with = with::omit_default)]
    pub per_address: Limit,
    /// The maximum size of a request body, in bytes.
    #[wire(502, with = with::zero_is_none)]
    pub max_body_bytes: Option<u64>,
}
