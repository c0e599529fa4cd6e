//! The autoscalers. Fleet's autoscaler runs the same code as the leader of a real cluster. The
//! Kubernetes (`hpa`) and Knative (`kpa`) ones are reimplemented from their published descriptions.
//! `fixed` and `oracle` are baselines that know the load in advance.

pub mod fixed;
pub mod fleet;
pub mod hpa;
pub mod kpa;
pub mod oracle;

use crate::metrics::{Report, Sample};

/// Decides the number of frontends.
pub trait Autoscaler {
    /// Returns the desired count. Called once per second, after the samples have arrived.
    fn desired_count(&mut self, view: &View<'_>) -> u32;
}

/// The input of an autoscaler.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// Seconds since the start of the simulation.
    pub now: u32,
    /// The current desired count.
    pub desired: u32,
    /// The starting and ready frontends, without those that are stopping.
    pub frontends: &'a [FrontendState],
    /// The samples of frontends' usage counters that arrived in this second.
    pub samples: &'a [Sample],
    /// The reports of ingresses that arrived in this second.
    pub reports: &'a [Report],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrontendState {
    pub id: u32,
    /// The second in which it was created.
    pub created: u32,
    /// The second in which it became ready.
    pub ready: Option<u32>,
}

impl View<'_> {
    pub fn ready(&self) -> impl Iterator<Item = &FrontendState> {
        self.frontends
            .iter()
            .filter(|frontend| frontend.ready.is_some())
    }
}
