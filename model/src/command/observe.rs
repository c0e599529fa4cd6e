//! Applies the reports of workers about their frontends, jobs and resources.
//!
//! Failures are counted per slot, across the frontends that occupy it.

use std::collections::{BTreeSet, VecDeque};

use super::{
    Detail, Rejection,
    checks::find_node,
    fallback,
    frontend::{Report, record},
    job, planned_exit, resource, starts,
};
use crate::manifest::Completion;
use crate::{
    State,
    app::rollout,
    cluster::event,
    ids::{EnvironmentKey, NodeId},
    process::frontend::{Desired, Frontend, Observed, Phase},
    process::health::{Failure, START_ATTEMPTS},
    state::replay::Old,
};

impl Report {
    /// Leaves out the steps of a frontend's first start if a later report says that it is healthy.
    pub fn without_passed_steps(
        state: &State,
        reports: impl DoubleEndedIterator<Item = Self>,
    ) -> VecDeque<Self> {
        let (mut started, mut kept) = (BTreeSet::new(), VecDeque::new());
        for report in reports.rev() {
            if report.phase < Phase::Healthy && started.contains(&report.frontend) {
                continue;
            }
            let known = state.frontends.get(&report.frontend);
            if report.phase == Phase::Healthy
                && known.is_some_and(|it| it.observed.phase < Phase::Healthy)
            {
                started.insert(report.frontend);
            }
            kept.push_front(report);
        }
        kept
    }

    fn new_home_status<'a>(&self, state: &'a State, node: NodeId) -> Option<(&'a Frontend, u16)> {
        let status = self.home_status?;
        let frontend = state
            .frontends
            .get(&self.frontend)
            .filter(|it| it.node == node)?;
        let known = state
            .loaded
            .get(&frontend.loaded)?
            .home_statuses
            .get(&frontend.service);
        (known != Some(&status)).then_some((frontend, status))
    }

    /// Whether the report would change `state`. If not, it need not be committed.
    #[must_use]
    pub fn changes_state(&self, state: &State, node: NodeId) -> bool {
        let frontend = state.frontends.get(&self.frontend);
        frontend.is_some_and(|frontend| {
            frontend.node == node && observed(state, frontend, self.clone()).is_some()
        }) || self.new_home_status(state, node).is_some()
            || job::changed_by(state, node, self).is_some()
            || resource::changed_by(state, node, self).is_some()
    }
}

/// Applies a worker's reports. Reports about frontends that are not assigned to the node are
/// ignored; the leader sends the worker its current assignments anyway.
pub(super) fn observe(
    state: &mut State,
    node: NodeId,
    reports: Vec<Report>,
) -> Result<Detail, Rejection> {
    find_node(state, node)?;
    let (mut applied, mut stale) = (0, 0);
    let mut rerouted: BTreeSet<EnvironmentKey> = BTreeSet::new();
    for report in reports {
        let home = report
            .new_home_status(state, node)
            .map(|(it, status)| (it.clone(), status));
        if let Some((frontend, status)) = home
            && let Some(loaded) = state.loaded.get_mut(&frontend.loaded)
        {
            loaded.home_statuses.insert(frontend.service, status);
        }
        if let Some(job) = job::changed_by(state, node, &report).cloned() {
            job::observe(state, job, report);
            applied += 1;
            continue;
        }
        if let Some(resource) = resource::changed_by(state, node, &report).cloned() {
            resource::observe(state, resource, report);
            applied += 1;
            continue;
        }
        let current = state.frontends.get(&report.frontend);
        let next = current
            .filter(|f| f.node == node)
            .and_then(|current| Some((current.clone(), observed(state, current, report)?)));
        let Some((current, next)) = next else {
            stale += 1;
            continue;
        };
        applied += 1;
        let routing = state.versioned_routing(&next);
        if routing != state.versioned_routing(&current)
            || routing.is_some()
                && (next.observed.address != current.observed.address
                    || next.observed.ports != current.observed.ports)
        {
            rerouted.insert(current.loaded.environment.clone());
        }
        if current.is_stable(state.now) {
            fallback::remove_if_proved(state, &current.loaded, &current.service);
        }
        record_phase_change(state, &current, &next);
        state.put_frontend(next);
    }
    for environment in &rerouted {
        state.reroute(environment);
    }
    Ok(Detail::Batch { applied, stale })
}

/// Returns the updated frontend, or `None` if the report changes nothing or its transition is
/// invalid. Workers repeat their reports whenever they reconnect to the leader. A repetition must
/// not change `revision`, because planner commands that are based on the old revision would be
/// rejected.
fn observed(state: &State, current: &Frontend, report: Report) -> Option<Frontend> {
    let before = &current.observed;
    let same_phase = report.phase == before.phase;
    // Only the planner marks a frontend as lost.
    if report.phase == Phase::Lost || !same_phase && !before.phase.may_become(report.phase) {
        return None;
    }
    let observed = Observed {
        restarted_at: before
            .restart_time(report.pid, state.now)
            .filter(|_| !state.replays(Old::NO_RESTART_TIMES)),
        phase: report.phase,
        since: if same_phase { before.since } else { state.now },
        address: report.address.or_else(|| before.address.clone()),
        ports: match report.ports.is_empty() {
            true => before.ports.clone(),
            false => report.ports,
        },
        pid: report.pid.or(before.pid),
        listens: report.listens.or_else(|| before.listens.clone()),
        reason: report.reason,
        exit: report.exit.or_else(|| before.exit.clone()),
        served: match report.phase {
            Phase::Healthy => true,
            // Restarted after a reboot: an ingress with an older route table still sends to it.
            Phase::Starting => before.served || before.phase > Phase::Starting,
            _ => false,
        },
    };
    (observed != *before).then(|| Frontend {
        observed,
        revision: state.index,
        ..current.clone()
    })
}

/// Records a phase change as an event, and a failure in the frontend's slot.
fn record_phase_change(state: &mut State, before: &Frontend, after: &Frontend) {
    if before.observed.phase == after.observed.phase {
        return;
    }
    let name = after.name();
    if complete(state, after) {
        return record(
            state,
            after,
            event::frontend::stopped(format!("{name} has completed")),
        );
    }
    let is_routine = after.healthy() && state.follows_planned_exit(before);
    if is_routine || planned_exit::observe(state, before, after) {
        return;
    }
    let reason = &after.observed.reason;
    let is_killed = after
        .observed
        .exit
        .as_ref()
        .is_some_and(|it| it.signal == Some(9) && !it.out_of_memory);
    let is_out_of_memory = !state.replays(Old::NO_CAUSES_OF_FAILURES)
        && after
            .observed
            .exit
            .as_ref()
            .is_some_and(|it| it.out_of_memory);
    let event = match (after.observed.phase, after.desired) {
        (Phase::Healthy, _) => event::frontend::healthy(format!("{name} is healthy")),
        (Phase::Unhealthy, _) => {
            event::frontend::unhealthy(reason, format!("{name} is unhealthy: {reason}"))
        }
        (Phase::Starting, _)
            if matches!(before.observed.phase, Phase::Healthy | Phase::Unhealthy) =>
        {
            event::frontend::restarted(
                reason,
                format!("{name} leaves routing until it is restarted and healthy: {reason}"),
            )
        }
        (Phase::Failed, Desired::Stop) => {
            event::frontend::stopped(format!("{name} ended while being stopped"))
        }
        (Phase::Failed, _) if is_out_of_memory => {
            let rank = state.rank(&after.loaded, &after.service, after.slot);
            event::frontend::failed(
                reason.stored(),
                format!("{name} failed: {reason}; it has {rank}"),
            )
        }
        (Phase::Failed, _) => {
            event::frontend::failed(reason.stored(), format!("{name} failed: {reason}"))
        }
        // For example, a worker stops a singleton when the leader no longer confirms its
        // heartbeats.
        (Phase::Stopped, Desired::Run) if !reason.is_empty() => event::frontend::evicted(
            reason,
            format!("{name} was stopped by its worker: {reason}"),
        ),
        (Phase::Stopped, _) if is_killed => event::frontend::stopped(format!(
            "{name} was killed, because it did not exit within its termination.grace"
        )),
        (Phase::Stopped, _) => event::frontend::stopped(format!("{name} stopped")),
        _ => return,
    };
    record(state, after, event);
    if after.desired != Desired::Run {
        return;
    }
    // One bad node counts as one failure, however many frontends it has got.
    if starts::observe(state, before, after.observed.phase) {
        return;
    }
    // During a promotion, a new frontend that becomes unhealthy counts as a failure.
    let became_unhealthy =
        after.observed.phase == Phase::Unhealthy && is_being_promoted(state, after);
    if after.observed.phase == Phase::Failed || became_unhealthy {
        record_failure(state, before, after);
        fallback::record_failure(state, after);
    }
}

/// Whether the frontend belongs to a release that is being promoted.
fn is_being_promoted(state: &State, frontend: &Frontend) -> bool {
    let rollout = state.rollouts.get(&frontend.loaded.environment);
    rollout.is_some_and(|rollout| {
        matches!(
            rollout.phase,
            rollout::Phase::Rolling | rollout::Phase::Guarding { .. }
        ) && rollout.incoming.as_ref() == Some(&frontend.loaded.release)
    })
}

fn record_failure(state: &mut State, before: &Frontend, after: &Frontend) {
    let now = state.now;
    let was_stable = before.is_stable(now);
    // A worker that exits when its queue is empty must not wait long for the next job.
    let is_idle =
        planned_exit::may_be_planned(state, after) && !state.is_rolling(&after.loaded.environment);
    let most = if is_idle { START_ATTEMPTS } else { u32::MAX };
    let Some(loaded) = state.loaded.get_mut(&after.loaded) else {
        return;
    };
    let slot = loaded
        .slots
        .entry((after.service.clone(), after.slot))
        .or_default();
    let before = slot.failures;
    slot.failures = if was_stable {
        1
    } else {
        before.saturating_add(1).min(most)
    };
    loaded.failures = loaded.failures.saturating_sub(before) + slot.failures;
    let reason = &after.observed.reason;
    slot.last_failure = Some(Failure {
        at: now,
        reason: match after.observed.phase {
            Phase::Unhealthy => format!("it was healthy and became unhealthy: {reason}").into(),
            _ => reason.clone(),
        },
        output: after
            .observed
            .exit
            .as_ref()
            .map(|exit| exit.output.clone())
            .unwrap_or_default(),
    });
}

/// Marks a service as done if its only frontend has exited with 0 and may do so.
fn complete(state: &mut State, frontend: &Frontend) -> bool {
    let (key, service) = (&frontend.loaded, &frontend.service);
    if !frontend.has_succeeded() {
        return false;
    }
    let Some(loaded) = state.loaded.get_mut(key) else {
        return false;
    };
    let spec = loaded.manifest.services.get(service);
    if spec.is_none_or(|it| it.runtime.lifetime.completion == Completion::Never)
        || loaded.desired.get(service) != Some(&1)
    {
        return false;
    }
    loaded.completed.insert(service.clone());
    loaded.desired.insert(service.clone(), 0);
    loaded.revision = state.index;
    if let Some(rollout) = state.rollouts.get_mut(&key.environment)
        && let rollout::Strategy::RollingUpdate(update) = &mut rollout.strategy
    {
        let sides = [
            (
                &rollout.incoming,
                &mut update.targets,
                &mut update.autoscaled.targets,
            ),
            (
                &rollout.outgoing,
                &mut update.outgoing,
                &mut update.autoscaled.outgoing,
            ),
        ];
        for (_, counts, autoscaled) in sides
            .into_iter()
            .filter(|it| it.0.as_ref() == Some(&key.release))
        {
            counts.insert(service.clone(), 0);
            autoscaled.remove(service);
        }
        if let Some(counts) = update
            .incoming
            .as_mut()
            .filter(|_| rollout.incoming.as_ref() == Some(&key.release))
        {
            counts.insert(service.clone(), 0);
        }
    }
    true
}
