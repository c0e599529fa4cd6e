//! Reconciles frontends with the desired counts. The goal is that each slot from 1 to the count has
//! a healthy or starting frontend, and that higher slots are empty.

mod draining;
mod filling;
mod healing;
mod restart;
mod scale_down;
mod steady;

use std::{cell::LazyCell, collections::BTreeSet};

use self::filling::Vacancy;
use super::{Draft, Observations, resources, withdrawal::shut_down};
use crate::{
    State, Time,
    app::environment::{Environment, Loaded, LoadedStatus},
    app::rollout::Rollout,
    command::{Action, Command},
    ids::{LoadedKey, ServiceName},
    placement::{self, Placer},
    process::frontend::{Desired, Frontend, Phase},
    process::health::{START_ATTEMPTS, back_off},
    rollout::rolling,
    rules::report::Reason,
    state::Group,
};

/// Adds the necessary starts and stops to `draft`, the plan that is being built.
pub(super) fn plan(state: &State, observations: &Observations, draft: &mut Draft) {
    let mut vacancies = Vec::<Vacancy<'_>>::new();
    draining::enforce_deadlines(state, draft);
    draining::withdraw_for_shutdowns(state, draft);
    let on_draining_nodes = draining::frontends(state, draft);
    let now = draft.now;
    let faults = healing::faults(observations, now);
    let with_faults = faults
        .keys()
        .filter_map(|id| Some(&state.frontends.get(id)?.loaded));
    let affected = with_faults.chain(on_draining_nodes.keys().copied());
    for (key, loaded) in steady::other_releases(state, affected.collect()) {
        let Some(environment) = state.environments.get(&key.environment) else {
            continue;
        };
        if !loaded.status.wants_frontends() {
            stop_all(state, key, loaded, draft);
            continue;
        }
        if state.is_paused() {
            draft.wait(key, loaded.since, Reason::Paused);
            continue;
        }
        let rollout = state.promotion_of(key);
        // A canary can last long, and the old release must replace lost frontends meanwhile.
        let shrinking = rollout
            .filter(|it| it.running_canary().is_none())
            .and_then(|rollout| rollout.shrinking_release())
            == Some(&key.release);
        // The next step of the rollout raises the count, so the frontends above it can stay.
        let is_regaining = |it: &Rollout| {
            rolling::counts_surplus(state, it) && !rolling::step(state, it).is_empty()
        };
        if !shrinking && rollout.is_some_and(is_regaining) {
            continue;
        }
        let reconciler = Reconciler {
            state,
            environment,
            key,
            loaded,
            on_draining_nodes: on_draining_nodes.get(key).map_or(&[], Vec::as_slice),
        };
        if rollout.is_none() {
            update_agent_counts(state, key, loaded, draft);
        }
        for service in loaded.desired.keys() {
            let mut missing = if shrinking {
                scale_down::plan(&reconciler, service, draft)
            } else {
                reconciler.reconcile(service, draft)
            };
            // New frontends wait until the manifest's release command has succeeded, for the
            // resources of their service, and for the end of a move's pause.
            let is_delayed = || {
                loaded.release_step.is_some()
                    || (loaded.status == LoadedStatus::Loading || environment.sleep.is_waking(now))
                        && state.awaited_service(key, service).is_some()
                    || resources::delays_frontends(state, key, loaded, service)
                    || state.move_blocks_service(key, service)
                    || waits_for_wake_up(environment, loaded, service)
            };
            if missing.is_empty() && rollout.is_none() && !is_delayed() {
                healing::plan(&reconciler, service, &faults, draft);
            }
            if missing.is_empty() && loaded.failures == 0 || is_delayed() {
                continue;
            }
            if let Some(rollout) = rollout {
                let planned = vacancies
                    .iter()
                    .rev()
                    .take_while(|it| it.key.environment == key.environment)
                    .filter(|it| it.service == service);
                let capacity = rolling::capacity(state, rollout, service) as usize;
                missing.truncate(capacity.saturating_sub(planned.map(|it| it.slots.len()).sum()));
            }
            vacancies.push(Vacancy {
                key,
                loaded,
                service,
                slots: missing,
            });
        }
    }
    filling::plan(state, observations, vacancies, draft);
}

/// A worker that its queue has started waits for the servers, which its jobs may call. A deploy
/// starts its own servers, and wakes nothing.
fn waits_for_wake_up(environment: &Environment, loaded: &Loaded, service: &ServiceName) -> bool {
    let spec = loaded.manifest.services.get(service);
    loaded.status == LoadedStatus::Active
        && spec.is_some_and(|it| environment.sleep.delays(service, it))
        && loaded.manifest.follows_queue_to_zero(service)
}

/// Sets the count of each service with `agent: true`, which runs one frontend per node like a
/// DaemonSet, to the number of eligible nodes.
fn update_agent_counts(state: &State, key: &LoadedKey, loaded: &Loaded, draft: &mut Draft) {
    let agents = loaded.manifest.services.iter().filter(|(_, s)| s.agent);
    for (name, _) in agents {
        let count = placement::agent_count(state, loaded, name);
        if loaded.desired.get(name) != Some(&count) {
            draft.commands.push(Command::Recount {
                loaded: key.clone(),
                expected_revision: loaded.revision,
                service: name.clone(),
                count,
            });
        }
    }
}

/// The loaded release that is being reconciled.
struct Reconciler<'a> {
    state: &'a State,
    environment: &'a Environment,
    key: &'a LoadedKey,
    loaded: &'a Loaded,
    on_draining_nodes: &'a [&'a Frontend],
}

impl Reconciler<'_> {
    fn desired_count(&self, service: &ServiceName) -> u32 {
        self.loaded.desired.get(service).copied().unwrap_or(0)
    }

    /// Returns the frontends in a slot that have the desired state `Run`. `group` indexes the
    /// frontends of one service of one release by slot.
    fn occupants(&self, group: &Group, slot: u32) -> Vec<&Frontend> {
        self.state.frontends_in(group, slot).collect()
    }

    /// Returns the slot whose frontend is being moved for rebalancing.
    fn moving_slot(&self, service: &ServiceName) -> Option<u32> {
        let moving = self.state.balance.moving?;
        let frontend = self.state.frontends.get(&moving)?;
        let of_service = frontend.loaded == *self.key && frontend.service == *service;
        (of_service && self.state.is_moving(frontend)).then_some(frontend.slot)
    }

    /// Returns the slots with a frontend on a draining node.
    fn slots_on_draining_nodes<'b>(
        &'b self,
        service: &'b ServiceName,
    ) -> impl Iterator<Item = u32> + 'b {
        self.on_draining_nodes
            .iter()
            .filter(move |f| f.service == *service)
            .filter(|f| f.desired == Desired::Run)
            .map(|f| f.slot)
    }

    /// Reconciles a service and returns the slots that need a new frontend. It skips slots with one
    /// healthy or starting frontend that is not being replaced.
    fn reconcile(&self, service: &ServiceName, draft: &mut Draft) -> Vec<u32> {
        let desired = self.desired_count(service);
        let empty = Group::default();
        let group = self.state.group(self.key, service).unwrap_or(&empty);
        let restart_slot = restart::current_slot(self, service, group, draft);
        let mut surplus = Surplus::of(group, desired);
        let mut missing = Vec::new();
        let mut slots: BTreeSet<u32> = group
            .unsettled()
            .chain(group.vacant(desired))
            .chain(restart_slot.map(|restart_slot| restart_slot.slot))
            .chain(self.moving_slot(service))
            .collect();
        let spec = self.loaded.manifest.services.get(service);
        let (singleton, agent) = spec.map_or((false, false), |s| (s.runs_alone(), s.agent));
        if agent {
            let on_draining_nodes = draining::stop_agents(self, service, draft);
            surplus = Surplus::of(group, desired + on_draining_nodes);
        } else {
            slots.extend(self.slots_on_draining_nodes(service));
        }
        for slot in slots.into_iter().filter(|slot| *slot <= desired) {
            let occupants = self.occupants(group, slot);
            let restarting = restart_slot.filter(|restart_slot| restart_slot.slot == slot);
            if let Some(restart_slot) = restarting.filter(|restart_slot| restart_slot.stop_first) {
                restart_slot.stop_outdated(&occupants, draft);
                continue;
            }
            // A singleton must never run twice, so its replacement waits until it has stopped.
            let must_wait =
                singleton && draining::stop_singleton(self, service, slot, &occupants, draft);
            if reconcile_slot(self, &occupants, restarting, &mut surplus, draft)
                && !must_wait
                && backoff_ended(self.key, self.loaded, service, slot, draft)
            {
                missing.push(slot);
            }
        }
        // Empty the slots above the count, highest first. A frontend that must stay to carry load
        // substitutes for an empty slot, which then gets no new frontend.
        let mut substitutes = 0;
        for slot in group.slots_above(desired).rev() {
            for frontend in self.occupants(group, slot).into_iter().rev() {
                if surplus.allows(frontend, || 0) {
                    shut_down(frontend, "the service was scaled down", draft);
                } else if self.may_stay(service, frontend) {
                    substitutes += 1;
                }
            }
        }
        missing.truncate(missing.len().saturating_sub(substitutes));
        missing
    }

    /// Returns the number of slots that will not have a healthy frontend soon: their frontend is
    /// unhealthy and is not replaced automatically, or its replacement keeps failing or has no
    /// node.
    fn stuck_slots(&self, service: &ServiceName, now: Time) -> u32 {
        let Some(group) = self.state.group(self.key, service) else {
            return 0;
        };
        let can_place = LazyCell::new(|| {
            let rollout = self.state.promotion_of(self.key);
            rollout
                .filter(|rollout| !rolling::is_ending(self.state, rollout, now))
                .is_none_or(|rollout| rolling::capacity(self.state, rollout, service) > 0)
                && Placer::of(self.state, now).place(self.key, service).is_ok()
        });
        let fails = |slot: u32| {
            let history = self.loaded.slots.get(&(service.clone(), slot));
            history.is_some_and(|history| history.failures >= START_ATTEMPTS)
        };
        let is_stuck = |slot: &u32| {
            let best = self
                .occupants(group, *slot)
                .iter()
                .map(|f| f.observed.phase)
                .min();
            match best {
                Some(phase) if phase <= Phase::Healthy => false,
                Some(Phase::Unhealthy) if !self.environment.settings.recycling => true,
                _ => fails(*slot) || !*can_place,
            }
        };
        let unsettled = group
            .unsettled()
            .take_while(|slot| *slot <= self.desired_count(service));
        let slots = unsettled.chain(group.vacant(self.desired_count(service)));
        slots.filter(is_stuck).count() as u32
    }

    /// Whether a frontend above the count may keep running: its node is not draining, and it need
    /// not be restarted.
    fn may_stay(&self, service: &ServiceName, frontend: &Frontend) -> bool {
        let restarted = self.loaded.restarts.get(service);
        !placement::must_leave(self.state, frontend)
            && restarted.is_none_or(|since| frontend.placed_at >= *since)
    }
}

/// Stops all frontends of a release that is unloading or has failed.
fn stop_all(state: &State, key: &LoadedKey, loaded: &Loaded, draft: &mut Draft) {
    let why = if loaded.status == LoadedStatus::Unloading {
        "its release is unloaded"
    } else {
        "its release failed to load"
    };
    for frontend in state
        .frontends_of(key)
        .filter(|f| f.desired == Desired::Run)
    {
        shut_down(frontend, why, draft);
    }
}

/// The number of healthy frontends above the count; negative if there are too few. Only that many
/// healthy frontends may be removed from routing. The surplus covers the whole service: if a slot
/// has two healthy frontends and another has none, both keep running.
struct Surplus(i64);

impl Surplus {
    fn of(group: &Group, desired: u32) -> Self {
        Self(i64::from(group.healthy()) - i64::from(desired))
    }

    /// Whether the frontend may be withdrawn from the route table. `stuck` returns the number of
    /// slots that will not get a healthy frontend soon; the withdrawal does not wait for those.
    fn allows(&mut self, frontend: &Frontend, stuck: impl FnOnce() -> u32) -> bool {
        if !frontend.healthy() {
            return true;
        }
        let allowed = self.0 > 0 || self.0 + i64::from(stuck()) > 0;
        self.0 -= i64::from(allowed);
        allowed
    }
}

/// Reconciles one slot and returns whether it needs a new frontend.
fn reconcile_slot(
    reconciler: &Reconciler<'_>,
    occupants: &[&Frontend],
    restarting: Option<restart::RestartSlot>,
    surplus: &mut Surplus,
    draft: &mut Draft,
) -> bool {
    // With the setting `recycling`, unhealthy frontends are replaced automatically.
    let recycling = reconciler.environment.settings.recycling;
    // A frontend that is drained, moved or restarted serves until its replacement is healthy.
    let being_replaced = |f: &Frontend| {
        placement::must_leave(reconciler.state, f)
            || reconciler.state.is_moving(f)
            || restarting.is_some_and(|restart_slot| restart_slot.outdated(f))
    };
    // A frontend whose replacement is healthy may stop even if the service is short of healthy
    // frontends, as long as only stuck slots (see `stuck_slots`) cause the shortage.
    let now = draft.now;
    let stuck = |f: &Frontend| {
        // A rollout counts on each healthy frontend for its minimum.
        let state = reconciler.state;
        let is_needed =
            || state.is_rolling(&f.loaded.environment) && !placement::must_leave(state, f);
        if being_replaced(f) && !is_needed() {
            reconciler.stuck_slots(&f.service, now)
        } else {
            0
        }
    };
    // Keep the best frontend. In order of priority: healthy, not being replaced, not unhealthy,
    // placed last (highest `incarnation`).
    let best = occupants
        .iter()
        .filter(|f| f.holds_slot())
        .max_by_key(|f| {
            (
                f.healthy(),
                !being_replaced(f),
                f.observed.phase != Phase::Unhealthy,
                f.incarnation,
            )
        })
        .copied();
    for frontend in occupants.iter().copied() {
        match frontend.observed.phase {
            phase if phase.has_ended() => draft.step(frontend, Action::Forget),
            Phase::Unhealthy if recycling => {
                shut_down(frontend, "it is unhealthy and recycling is ON", draft);
            }
            _ if best.is_some_and(|b| b.id != frontend.id && b.healthy() && !being_replaced(b))
                && surplus.allows(frontend, || stuck(frontend)) =>
            {
                shut_down(frontend, "its replacement is healthy", draft);
            }
            _ => {}
        }
    }
    match best {
        None => true,
        Some(b) if b.observed.phase == Phase::Unhealthy && recycling => true,
        Some(b) => {
            being_replaced(b)
                && !occupants
                    .iter()
                    .any(|f| f.holds_slot() && !being_replaced(f))
        }
    }
}

/// Whether the backoff after a slot's last failure has ended. If not, reports the remaining time.
fn backoff_ended(
    key: &LoadedKey,
    loaded: &Loaded,
    service: &ServiceName,
    slot: u32,
    draft: &mut Draft,
) -> bool {
    let history = loaded.slots.get(&(service.clone(), slot));
    let Some((history, failure)) = history.and_then(|h| Some((h, h.last_failure.as_ref()?))) else {
        return true;
    };
    let until = failure.at.plus(back_off(history.failures));
    if draft.has_come(until) {
        return true;
    }
    let reason = Reason::BackOff {
        service: service.clone(),
        slot,
        failures: history.failures,
        remaining: until.since(draft.now),
        last: failure.reason.clone(),
    };
    draft.wait(key, failure.at, reason);
    false
}
