//! The last minute of each service's traffic, as its visitors have seen it.

use std::collections::{BTreeMap, VecDeque};

use imbl::OrdMap;

use crate::{
    State, Time,
    ids::{EnvironmentKey, ServiceName},
    maps::retain,
    time::Millis,
};

/// How much is kept, counted from the last request of a service.
pub const KEPT: Millis = Millis::seconds(60);

/// Answers to visitors. An attempt that the ingress has repeated is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub requests: u64,
    /// The answers with a status from 500 to 599, and the requests that a frontend has ignored.
    pub errors: u64,
    /// The requests that have waited in vain for an overloaded frontend.
    pub refused: u64,
}

impl Traffic {
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            errors: self.errors.saturating_add(other.errors),
            refused: self.refused.saturating_add(other.refused),
        }
    }
}

/// The seconds in which a service had traffic, oldest first.
#[derive(Clone, Debug, Default)]
pub struct Seconds(VecDeque<(Time, Traffic)>);

impl Seconds {
    #[must_use]
    pub fn last(&self) -> Option<(Time, Traffic)> {
        self.0.back().copied()
    }

    /// Sums the seconds that begin within `span` until `end`.
    #[must_use]
    pub fn over(&self, span: Millis, end: Time) -> Traffic {
        let within = self
            .0
            .iter()
            .filter(|(at, _)| *at <= end && end.since(*at) < span);
        within.fold(Traffic::default(), |sum, (_, it)| sum.plus(*it))
    }
}

/// A clone shares its memory.
#[derive(Clone, Debug, Default)]
pub struct Visits(OrdMap<EnvironmentKey, BTreeMap<ServiceName, Seconds>>);

impl Visits {
    pub fn record(
        &mut self,
        key: &EnvironmentKey,
        service: &ServiceName,
        at: Time,
        traffic: Traffic,
    ) {
        let services = self.0.entry(key.clone()).or_default();
        let seconds = &mut services.entry(service.clone()).or_default().0;
        match seconds.back_mut() {
            Some((second, sum)) if at.since(*second) < Millis::seconds(1) => {
                *sum = sum.plus(traffic)
            }
            _ => seconds.push_back((Time(at.0 / 1_000 * 1_000), traffic)),
        }
        while seconds
            .front()
            .is_some_and(|(second, _)| at.since(*second) > KEPT)
        {
            seconds.pop_front();
        }
    }

    pub fn of(
        &self,
        key: &EnvironmentKey,
    ) -> impl Iterator<Item = (&ServiceName, &Seconds)> + use<'_> {
        self.0.get(key).into_iter().flatten()
    }

    pub(super) fn forget(&mut self, state: &State) {
        retain(&mut self.0, |key, _| state.environments.contains_key(key));
    }
}
