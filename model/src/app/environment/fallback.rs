//! What a release returns to if it does not start after a change that has no rollout.

use std::sync::Arc;

use fleet_wire::Wire;
use imbl::OrdMap;

use super::Scaling;
use crate::{Time, process::health::START_ATTEMPTS};

/// The configs and the size with which a service of a loaded release last worked. It exists from a
/// change of these until a frontend has been stable with the change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Fallback {
    /// The earlier content of each config that has changed.
    #[wire(1)]
    pub configs: OrdMap<String, Arc<str>>,
    /// The earlier values of `fleet scale`, if the CPU or memory has changed.
    #[wire(2)]
    pub size: Option<Scaling>,
    /// Frontends that were placed before this time have other settings than a new one gets.
    #[wire(3)]
    pub since: Time,
    /// The failures of frontends since the change.
    #[wire(4)]
    pub failures: u32,
    /// The log index of the last change of `since`.
    #[wire(5)]
    pub revision: u64,
    /// Describes the failure after which it came into use.
    #[wire(6, unhashed)]
    pub reason: String,
}

impl Fallback {
    /// Whether new frontends get the earlier configs. If those fail too, the cause is elsewhere, and
    /// may be what the change repairs. So the two versions take turns.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.failures / START_ATTEMPTS % 2 == 1
    }
}
