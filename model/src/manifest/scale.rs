//! The count, resources and autoscaling targets of a service.

use fleet_wire::Wire;

use crate::time::Millis;

/// The initial count and its bounds. Equal bounds disable autoscaling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Scale {
    #[wire(1)]
    pub count: u32,
    #[wire(2)]
    pub min: u32,
    #[wire(3)]
    pub max: u32,
}

/// The resources of one frontend. `None` means unspecified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct Resources {
    /// Thousandths of a core.
    #[wire(1)]
    pub cpu_millicores: Option<u32>,
    #[wire(2)]
    pub memory_bytes: Option<u64>,
}

/// The autoscaling targets per frontend (`scale.targets`, `scale.autoscale`). If any is set, they
/// replace the environment's policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct Targets {
    /// Percent of the requested CPU.
    #[wire(1)]
    pub cpu_percent: Option<u32>,
    /// Percent of the requested memory.
    #[wire(2)]
    pub memory_percent: Option<u32>,
    /// Requests per second.
    #[wire(300)]
    pub rps: Option<u32>,
    /// Requests in flight.
    #[wire(301)]
    pub concurrency: Option<u32>,
    /// The stabilization window for scaling down. `None` uses the environment's.
    #[wire(302)]
    pub cooldown: Option<Millis>,
}

impl Targets {
    /// Whether at least one target is set.
    #[must_use]
    pub fn any(&self) -> bool {
        let Self {
            cpu_percent,
            memory_percent,
            rps,
            concurrency,
            cooldown: _,
        } = self;
        [cpu_percent, memory_percent, rps, concurrency]
            .iter()
            .any(|target| target.is_some())
    }
}
