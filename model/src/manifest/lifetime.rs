//! When the frontends of a service start and end, in relation to other services and releases.

use std::collections::BTreeMap;

use fleet_wire::{Wire, with};

use crate::ids::ServiceName;

/// `stateful`, `dependsOn` and `completion`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Lifetime {
    /// The service has one frontend in its environment, which the next release takes over unless
    /// its definition has changed. With `None`, a VOLUME of the image can make it stateful.
    #[wire(1)]
    pub stateful: Option<bool>,
    /// What the first frontends of a release wait for. It has no cycle.
    #[wire(2)]
    pub depends_on: BTreeMap<ServiceName, Condition>,
    #[wire(3, with = with::omit_default)]
    pub completion: Completion,
}

/// The state that another service must have reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Condition {
    #[wire(1)]
    Started,
    #[wire(2)]
    Healthy,
    #[wire(3)]
    Completed,
}

/// What the exit status 0 means.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub enum Completion {
    /// A failure, like any other exit.
    #[default]
    #[wire(0)]
    Never,
    /// The service is done for this release.
    #[wire(1)]
    Allowed,
    /// The same, and the rollout waits for it. Any other exit fails the release.
    #[wire(2)]
    Required,
}
