//! The rolling update: replaces the frontends of one release with those of another, a few at a
//! time.
//!
//! For a service with `count` frontends, every step keeps these [`bounds`] over both releases:
//! - At least `minimum` percent of `count`, rounded up, are healthy.
//! - At most `maximum` percent of `count`, rounded down, exist, including those that are starting
//!   or stopping.
//!
//! There are two exceptions, so that queue workers do not hold up a rollback. It stops the bad
//! workers at once, and with the default maximum, frontends that are slow to stop do not count.
//!
//! [`step`] returns the next changes and runs again after each one. New frontends start while the
//! maximum allows it. Old ones stop as new ones become healthy, except those that fit on
//! [`standby`]: they keep running without traffic, for a fast rollback. The healthy count falls
//! below `count` only if the maximum allows no surge, or the cluster has no [`room`] for one.
//!
//! Frontends that autoscaling adds ([`crate::app::rollout::AutoscaledCounts`]) raise the maximum but not
//! the minimum, and the update does not wait for them. A rollback swaps "old" and "new".

mod bounds;
pub(crate) mod room;

use std::collections::BTreeSet;

use imbl::OrdMap;

pub use self::bounds::{Bounds, bounds};
use crate::{
    State, Time,
    app::environment::Loaded,
    app::rollout::{Phase, Rollout},
    ids::{LoadedKey, ServiceName},
    manifest::Deployment,
    placement,
    rollout::standby,
    state::Group,
    state::replay::Old,
};

/// A new count for a service of one of the two releases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub loaded: LoadedKey,
    pub service: ServiceName,
    pub count: u32,
}

/// Returns the count changes that are possible now.
#[must_use]
pub fn step(state: &State, rollout: &Rollout) -> Vec<Change> {
    let Some(direction) = Direction::of(state, rollout) else {
        return Vec::new();
    };
    let mut changes = Vec::new();
    let target_is_healthy = direction.target_is_healthy(state);
    // The number of new frontends that are waiting for CPU or memory.
    let displaced = match direction.reverting || direction.from.target_counts.is_empty() {
        true => 0,
        false => standby::displaced(state, rollout),
    };
    for service in direction.services() {
        let bounds = direction.bounds(&service);
        let maximum = direction.maximum(&service);
        let (from, to) = (
            direction.from.counts(state, &service),
            direction.to.counts(state, &service),
        );
        let target = direction.to.target(&service);
        if target > 0 && to.desired == 0 && direction.awaits_dependency(state, &service) {
            continue;
        }
        let mut standby_count = direction.from.target(&service);
        if displaced > 0 {
            // Stop old frontends to free CPU and memory for new ones. Those already stopping are
            // included in `live`, so that no more are stopped than needed.
            standby_count = standby_count.min(from.live.saturating_sub(displaced));
        }
        if target > 0 {
            // The remaining old frontends must fit within the maximum.
            standby_count = standby_count.min(maximum.saturating_sub(target));
        }
        let existing = from.live_or_pending() + to.live_or_pending();
        let free = (maximum + direction.slow_to_stop(state, &service)).saturating_sub(existing);
        let count = target.min(to.desired.saturating_add(free));
        if count > to.desired {
            changes.extend(direction.to.change(&service, count));
        }
        let needed_for_traffic = if direction.blocks_successor(state, &service) {
            standby_count = 0;
            0
        } else if direction.stops_at_once(state, &service) {
            0
        } else if target == 0 {
            // The service exists only in the old release. It stops once the new release is
            // complete.
            if target_is_healthy { 0 } else { from.desired }
        } else {
            bounds.min_healthy().saturating_sub(to.healthy)
        };
        let count = from.desired.min(needed_for_traffic.max(standby_count));
        if count < from.desired {
            changes.extend(direction.from.change(&service, count));
        }
    }
    if changes.is_empty() {
        changes.extend(room::stop_first(state, &direction));
    }
    changes
}

/// Whether the new release is complete and healthy, and the old one has only its standby frontends.
/// Old frontends may still be stopping.
#[must_use]
pub fn replaced(state: &State, rollout: &Rollout) -> bool {
    let Some(direction) = Direction::of(state, rollout) else {
        return true;
    };
    let is_scaled_down = |service: &ServiceName| {
        let counts = direction.from.counts(state, service);
        let standby_count = direction.from.target(service);
        counts.desired <= standby_count && counts.should_run <= standby_count
    };
    direction.target_is_healthy(state) && direction.services().iter().all(is_scaled_down)
}

/// Whether [`replaced`] holds only because of frontends above the count, which are about to stop. A
/// release that is promoted while it is being unloaded has those.
#[must_use]
pub fn counts_surplus(state: &State, rollout: &Rollout) -> bool {
    let is_short = |Direction { to, .. }: Direction<'_>| {
        let mut required = to.required_counts.iter();
        required.any(|(service, count)| to.counts(state, service).desired < *count)
    };
    rollout.phase == Phase::Rolling
        && rollout.running_canary().is_none()
        && Direction::of(state, rollout).is_some_and(is_short)
        && replaced(state, rollout)
}

/// Whether the rollout is due to end, and with it the limit of [`capacity`].
#[must_use]
pub fn is_ending(state: &State, rollout: &Rollout, now: Time) -> bool {
    match rollout.phase {
        Phase::Guarding { until, .. } => until <= now,
        Phase::Reverting { .. } => replaced(state, rollout),
        _ => false,
    }
}

/// Returns how many more frontends of a service the maximum allows, over both releases. Placement
/// must check it in addition to [`step`], because lost frontends can return and failed ones are
/// replaced.
#[must_use]
pub fn capacity(state: &State, rollout: &Rollout, service: &ServiceName) -> u32 {
    let Some(direction) = Direction::of(state, rollout) else {
        return u32::MAX;
    };
    let live = |side: &Side<'_>| side.counts(state, service).live;
    let maximum = match direction.to.target(service) {
        // The service exists only in the old release, so no maximum applies.
        0 => return u32::MAX,
        _ => direction.maximum(service) + direction.slow_to_stop(state, service),
    };
    maximum.saturating_sub(live(&direction.from) + live(&direction.to))
}

/// Returns the healthy and required counts of the release that is taking over.
#[must_use]
pub fn progress(state: &State, rollout: &Rollout) -> (u32, u32) {
    let Some(direction) = Direction::of(state, rollout) else {
        return (0, 0);
    };
    let (mut healthy, mut wanted) = (0, 0);
    for (service, &required) in &direction.to.required_counts {
        healthy += direction.to.counts(state, service).healthy.min(required);
        wanted += required;
    }
    (healthy, wanted)
}

/// The current direction of a promotion, which a rollback reverses.
struct Direction<'a> {
    from: Side<'a>,
    to: Side<'a>,
    incoming_release: Option<&'a Loaded>,
    reverting: bool,
}

impl<'a> Direction<'a> {
    fn of(state: &'a State, rollout: &'a Rollout) -> Option<Self> {
        let update = rollout.rolling_update()?;
        let incoming = rollout.incoming_key();
        let outgoing = rollout.outgoing_key();
        // The `deployment` bounds are those of the promoted release, also in a rollback.
        let incoming_release = incoming.as_ref().and_then(|key| state.loaded.get(key));
        let empty = OrdMap::new;
        let reverting = matches!(rollout.phase, Phase::Reverting { .. });
        let (from, to) = if reverting {
            let before = update.incoming.clone().unwrap_or_default();
            (
                Side::of(state, incoming, before, &empty()),
                Side::of(
                    state,
                    outgoing,
                    update.outgoing.clone(),
                    &update.autoscaled.outgoing,
                ),
            )
        } else {
            (
                Side::of(state, outgoing, standby::counts(update), &empty()),
                Side::of(
                    state,
                    incoming,
                    update.targets.clone(),
                    &update.autoscaled.targets,
                ),
            )
        };
        Some(Self {
            from,
            to,
            incoming_release,
            reverting,
        })
    }

    fn services(&self) -> BTreeSet<ServiceName> {
        let mut services = BTreeSet::new();
        for side in [&self.from, &self.to] {
            let desired = side.loaded.iter().flat_map(|loaded| loaded.desired.keys());
            services.extend(desired.chain(side.target_counts.keys()).cloned());
        }
        services
    }

    /// Returns the bounds without the frontends that autoscaling added, so that a full cluster does
    /// not block the update.
    fn bounds(&self, service: &ServiceName) -> Bounds {
        self.bounds_of(service, self.to.required(service))
    }

    /// Returns the maximum including the frontends that autoscaling added.
    fn maximum(&self, service: &ServiceName) -> u32 {
        self.bounds_of(service, self.to.target(service)).maximum
    }

    fn deployment(&self, service: &ServiceName) -> Deployment {
        let spec = |loaded: &Loaded| {
            let service = loaded.manifest.services.get(service);
            service.map(|service| service.deployment)
        };
        self.incoming_release
            .and_then(spec)
            .or_else(|| self.from.loaded.and_then(spec))
            .unwrap_or_default()
    }

    fn bounds_of(&self, service: &ServiceName, count: u32) -> Bounds {
        let bounds = bounds(self.deployment(service), count);
        // The bounds were validated only for the promotion's count. With a smaller count they can
        // round to no surge, which would block the rollback.
        if self.reverting && !bounds.allow_replacement() {
            return Bounds {
                maximum: count + 1,
                ..bounds
            };
        }
        bounds
    }

    /// Returns how many frontends do not count against the maximum. A user who has lowered that
    /// has a reason, such as a limit of database connections.
    fn slow_to_stop(&self, state: &State, service: &ServiceName) -> u32 {
        if state.replays(Old::NO_SLOW_STOPS)
            || self.deployment(service).maximum < Deployment::default().maximum
        {
            return 0;
        }
        let keys = self.from.key.iter().chain(&self.to.key).filter(|key| {
            let group = state.group(key, service);
            group.is_some_and(|it| it.live() > it.live_wanted())
                && !placement::stops_first(state, key, service)
        });
        keys.flat_map(|key| state.frontends_of(key))
            .filter(|it| it.service == *service && it.is_slow_to_stop(state.now))
            .count() as u32
    }

    /// Whether it is a queue worker of a release that is rolled back. Jobs can wait for a good one.
    fn stops_at_once(&self, state: &State, service: &ServiceName) -> bool {
        let is_worker = |key| state.accepts_connections(key, service) == Some(false);
        self.reverting
            && self.to.loaded.is_some()
            && !state.replays(Old::ONE_KIND_OF_SERVICE)
            && self.from.key.as_ref().is_some_and(is_worker)
    }

    fn awaits_dependency(&self, state: &State, service: &ServiceName) -> bool {
        let key = self.to.key.as_ref().filter(|_| !self.reverting);
        key.is_some_and(|key| state.awaited_service(key, service).is_some())
    }

    /// Whether a stateful service is due to start and needs the data of this old service.
    fn blocks_successor(&self, state: &State, service: &ServiceName) -> bool {
        let (Some(key), Some(new), Some(old)) = (&self.to.key, self.to.loaded, self.from.loaded)
        else {
            return false;
        };
        new.manifest.stateful_services().any(|name| {
            state.is_successor(key, (&new.manifest, name), (&old.manifest, service))
                && !self.awaits_dependency(state, name)
        })
    }

    fn target_is_healthy(&self, state: &State) -> bool {
        self.to
            .target_counts
            .keys()
            .all(|service| self.to.counts(state, service).healthy >= self.to.required(service))
    }
}

/// One of the two releases, with its target counts.
struct Side<'a> {
    key: Option<LoadedKey>,
    loaded: Option<&'a Loaded>,
    /// The counts at the end of the update. For the release that is being replaced, these are its
    /// standby frontends or, in a rollback, its counts before the promotion.
    target_counts: OrdMap<ServiceName, u32>,
    /// The counts that the update waits for and keeps healthy: without what autoscaling added, and
    /// without the frontends of agent services on unavailable nodes.
    required_counts: OrdMap<ServiceName, u32>,
}

impl<'a> Side<'a> {
    fn of(
        state: &'a State,
        key: Option<LoadedKey>,
        target_counts: OrdMap<ServiceName, u32>,
        autoscaled: &OrdMap<ServiceName, u32>,
    ) -> Self {
        let loaded = key.as_ref().and_then(|key| state.loaded.get(key));
        let required = |(name, target): (&ServiceName, &u32)| {
            let initial = target.saturating_sub(autoscaled.get(name).copied().unwrap_or(0));
            let awaited = |loaded| placement::awaited_count(state, loaded, name, initial);
            (name.clone(), loaded.map_or(initial, awaited))
        };
        let required_counts = target_counts.iter().map(required).collect();
        Self {
            key,
            loaded,
            target_counts,
            required_counts,
        }
    }

    fn target(&self, service: &ServiceName) -> u32 {
        self.target_counts.get(service).copied().unwrap_or(0)
    }

    fn required(&self, service: &ServiceName) -> u32 {
        self.required_counts.get(service).copied().unwrap_or(0)
    }

    fn counts(&self, state: &State, service: &ServiceName) -> Counts {
        let desired = self.loaded.and_then(|loaded| loaded.desired.get(service));
        let group = self.key.as_ref().and_then(|key| state.group(key, service));
        Counts {
            desired: desired.copied().unwrap_or(0),
            live: group.map_or(0, Group::live),
            should_run: group.map_or(0, Group::live_wanted),
            healthy: self
                .key
                .as_ref()
                .map_or(0, |key| state.ready_count(key, service)),
        }
    }

    fn change(&self, service: &ServiceName, count: u32) -> Option<Change> {
        Some(Change {
            loaded: self.key.clone()?,
            service: service.clone(),
            count,
        })
    }
}

/// Frontends of a service of one release.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    desired: u32,
    /// Not ended and not lost.
    live: u32,
    /// Live, and neither removed from the route table nor stopping.
    should_run: u32,
    healthy: u32,
}

impl Counts {
    /// Returns the number of frontends that are live or about to be placed.
    fn live_or_pending(self) -> u32 {
        self.live + self.desired.saturating_sub(self.should_run)
    }
}

/// Returns the target counts of a promotion. Each service keeps the count of the outgoing release,
/// within its new scaling limits, so that a deploy does not undo autoscaling. New services use
/// `initial_counts`.
#[must_use]
pub fn targets(
    incoming: &Loaded,
    outgoing: Option<&Loaded>,
    settings: &crate::app::environment::Settings,
    initial_counts: &OrdMap<ServiceName, u32>,
) -> OrdMap<ServiceName, u32> {
    let count = |service: &ServiceName, initial_count: u32| {
        let outgoing_count = outgoing.and_then(|outgoing| outgoing.desired.get(service));
        let bounds = incoming.bounds(service, settings);
        bounds.clamp(outgoing_count.copied().unwrap_or(initial_count))
    };
    initial_counts
        .iter()
        .map(|(service, initial_count)| (service.clone(), count(service, *initial_count)))
        .collect()
}
