//! Adjusts the stored times when the cluster's clock is set forward or back (a "step", as in NTP).
//! See docs/reference/operating.md.
//!
//! Times that are only displayed, such as those of events, stay as they were recorded.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Detail, system_actor};
use crate::{
    State, Time,
    app::{environment::Loaded, rollout::Phase},
    cluster::event,
    data::{restore, snapshot},
    maps::update,
    time::Millis,
};

/// Sets the cluster's time to `to`.
pub(super) fn set(state: &mut State, to: Time) -> Detail {
    let from = std::mem::replace(&mut state.now, to);
    let shift = Shift { from, to };
    shift_timeouts(state, shift);
    let direction = if to < from {
        shift_schedules(state, shift);
        move_future_builds_and_releases_back(state);
        super::timer::rewind_cursors(state);
        "back"
    } else {
        shift_build_deadlines(state, shift);
        "forward"
    };
    let size = from.distance(to).rounded();
    let message = format!("cluster time set {direction} by {size} to match the leader's clock");
    let event = event::cluster::clock_set(direction, size, message);
    state.record(&system_actor(), None, "clock", event);
    Detail::Done
}

#[derive(Clone, Copy)]
struct Shift {
    from: Time,
    to: Time,
}

impl Shift {
    /// Shifts each time so that its distance from the present is unchanged. Zero means "not set"
    /// and is not shifted.
    fn apply<'a>(self, times: impl IntoIterator<Item = &'a mut Time>) {
        let (forward, back) = (self.to.since(self.from), self.from.since(self.to));
        for time in times.into_iter().filter(|time| time.0 != 0) {
            *time = time.plus(forward).minus(back);
        }
    }
}

/// Shifts deadlines and the times from which a delay counts, so that the remaining durations are
/// unchanged. This applies to a step in either direction.
fn shift_timeouts(state: &mut State, shift: Shift) {
    shift.apply([&mut state.balance.not_before]);
    update(&mut state.nodes, |node| {
        shift.apply([&mut node.lease_since]);
        shift.apply(&mut node.drain_until);
        shift.apply(node.shutdown.as_mut().map(|it| &mut it.since));
        shift.apply(&mut node.unreachable_since);
        shift.apply(&mut node.returned_at);
        shift.apply(&mut node.rebooted_at);
        shift.apply(&mut node.purges_paused_until);
    });
    update(&mut state.kept_volumes, |kept| {
        shift.apply([&mut kept.until]);
    });
    update(&mut state.frontends, |frontend| {
        shift.apply([&mut frontend.placed_at, &mut frontend.desired_since]);
        shift.apply([&mut frontend.observed.since]);
        shift.apply(&mut frontend.observed.restarted_at);
    });
    for mut job in state.jobs.clone().active().cloned() {
        shift.apply([&mut job.created]);
        shift.apply(&mut job.started);
        state.jobs.put(job);
    }
    update(&mut state.resources, |resource| {
        for instance in resource.instances_mut() {
            shift.apply(instance.process.as_mut().map(|p| &mut p.observed.since));
            shift.apply(instance.last_failure.as_mut().map(|last| &mut last.at));
        }
        if resource.is_durable() {
            shift.apply([&mut resource.replication.since]);
        }
    });
    update(&mut state.loaded, |loaded| shift_loaded(loaded, shift));
    update(&mut state.environments, |it| {
        shift.apply([&mut it.sleep.since]);
        shift.apply(&mut it.sleep.woken_at);
        shift.apply(it.preview.as_mut().map(|it| &mut it.renewed));
    });
    update(&mut state.rollouts, |rollout| {
        shift.apply([&mut rollout.started, &mut rollout.since]);
        shift.apply([&mut rollout.deadline]);
        if let crate::app::rollout::Strategy::RollingUpdate(update) = &mut rollout.strategy {
            shift.apply(update.canary.as_mut().map(|it| &mut it.since));
        }
        if let Phase::Guarding { until, .. } = &mut rollout.phase {
            shift.apply([until]);
        }
    });
    update(&mut state.builds, |build| {
        shift.apply(build.step.as_mut().map(|step| &mut step.since));
    });
    update(&mut state.snapshots, |snapshot| {
        // The snapshots of a destroyed environment expire a fixed time after `orphaned`, the time
        // of its removal. A clock that is wrongly set forward must not delete them.
        shift.apply(&mut snapshot.orphaned);
        shift.apply(&mut snapshot.kept_until);
        if let snapshot::Status::Creating(transfer) = &mut snapshot.status {
            shift.apply([&mut transfer.since]);
        }
    });
    update(&mut state.restores, |restore| {
        if let restore::Status::Running(transfer) = &mut restore.status {
            shift.apply([&mut transfer.since]);
        }
    });
    update(&mut state.snapshot_histories, |history| {
        shift.apply(&mut history.retry_at);
        shift.apply(&mut history.initial_retry_at);
    });
    update(&mut state.moves, |it| {
        shift.apply([&mut it.since]);
        shift.apply(&mut it.delayed_since);
        shift.apply(&mut it.paused_at);
    });
    update(&mut state.mirrors, |it| shift.apply(&mut it.fenced_at));
    update(&mut state.acme_accounts, |account| {
        shift.apply([&mut account.window_start]);
    });
    update(&mut state.certificates, |certificate| {
        if let Some(managed) = certificate.managed.as_mut().map(Arc::make_mut) {
            shift.apply([&mut managed.not_before]);
            shift.apply(managed.order.as_mut().map(|order| &mut order.began));
        }
    });
}

fn shift_loaded(loaded: &mut Loaded, shift: Shift) {
    shift.apply([&mut loaded.loaded, &mut loaded.since]);
    update(&mut loaded.restarts, |since| shift.apply([since]));
    update(&mut loaded.fallbacks, |it| shift.apply([&mut it.since]));
    update(&mut loaded.bad_starts, |it| shift.apply([&mut it.at]));
    update(&mut loaded.slots, |slot| {
        shift.apply(slot.last_failure.as_mut().map(|failure| &mut failure.at));
        shift.apply(&mut slot.planned_exit_at);
    });
    update(&mut loaded.scaling, |history| {
        shift.apply(&mut history.grew);
        shift.apply(&mut history.shrank);
        shift.apply(history.queueing.as_mut().map(|it| &mut it.since));
        shift.apply(&mut history.manually_set_at);
        shift.apply(
            history
                .decisions
                .iter_mut()
                .map(|decision| &mut decision.at),
        );
    });
}

/// Shifts the creation time of running builds, because their deadline counts from it.
fn shift_build_deadlines(state: &mut State, shift: Shift) {
    update(&mut state.builds, |build| {
        if build.pending_step().is_some() {
            shift.apply([&mut build.created, &mut build.updated]);
        }
    });
}

/// Shifts expiries and schedules, but only when the clock is set back. A step forward may be time
/// that really passed, while the machine was suspended, and must not extend the life of a token or
/// a key.
fn shift_schedules(state: &mut State, shift: Shift) {
    update(&mut state.trust.tokens, |token| {
        shift.apply([&mut token.created, &mut token.expires]);
    });
    shift.apply(
        state
            .tls
            .tickets
            .keys
            .iter_mut()
            .map(|key| &mut key.created),
    );
    shift.apply(state.backups.last.as_mut().map(|last| &mut last.at));
    if let Some(offsite) = &mut state.backups.offsite {
        shift.apply([&mut offsite.since, &mut offsite.snapshots_requested]);
        shift.apply(
            offsite
                .drills
                .began
                .iter_mut()
                .chain(&mut offsite.drills.step_began),
        );
        shift.apply(offsite.last.as_mut().map(|last| &mut last.attempt.at));
        shift.apply(offsite.failure.as_mut().map(|failure| &mut failure.at));
    }
    // Times in the future would suspend the daily snapshots.
    update(&mut state.snapshot_histories, |history| {
        history.last_automated = history.last_automated.min(shift.to);
    });
    update(&mut state.volumes, |volume| {
        volume.created = volume.created.min(shift.to);
    });
    update(&mut state.environments, |environment| {
        // The cutoff for deleted logs must not be in the future, where it would hide new lines.
        let deleted = &mut environment.settings.logs.deleted_until;
        update(deleted, |until| *until = shift.to.min(*until));
    });
    update(&mut state.certificates, |certificate| {
        // Renewal is never scheduled before `uploaded`, so a future value would delay it.
        certificate.uploaded = certificate.uploaded.min(shift.to);
        // Each expiry warning is given only once. Forget those that only the wrong clock made due,
        // so that they are given again at the right time.
        if let Some(warned) = certificate.last_warning_days.take() {
            certificate.last_warning_days =
                certificate.warning(shift.to).map(|due| due.max(warned));
        }
    });
}

/// Rollbacks and the deletion of old releases sort builds and releases by time, and new ones must
/// sort last. So this moves the times that are now in the future to just before the present, and
/// keeps their order.
fn move_future_builds_and_releases_back(state: &mut State) {
    let mut times = BTreeSet::new();
    times.extend(state.builds.values().map(|build| build.created));
    for release in state.releases.values() {
        times.insert(release.created);
        times.extend(release.known_good_at);
    }
    let mut moved = BTreeMap::new();
    let mut next = state.now;
    for time in times.into_iter().rev() {
        next = time.min(next.minus(Millis(1)));
        moved.insert(time, next);
    }
    let moved = |time| moved.get(&time).copied().unwrap_or(time);
    update(&mut state.builds, |build| {
        let duration = build.updated.since(build.created);
        build.created = moved(build.created);
        build.updated = build.created.plus(duration).min(state.now);
    });
    update(&mut state.releases, |release| {
        release.created = moved(release.created);
        release.known_good_at = release.known_good_at.map(moved);
    });
}
