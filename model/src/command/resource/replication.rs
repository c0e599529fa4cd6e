//! Changes the mode and the roles of a durable database.

use std::sync::Arc;

use fleet_wire::Wire;

use super::{process, put, record, record_as, standby};
use crate::{
    Cause, CauseKind, Rejection, State,
    cluster::{event, node::Lease},
    data::{
        kept::Reason,
        resource::{Resource, ResourceKey, replication::Failover},
        snapshot,
        volume::Kind,
    },
    ids::NodeId,
    maps::update,
    process::replication::{Member, Mode},
    rejection::Code,
    state::replay::Old,
    state::resource_status::Status,
};

const KEPT_FAILOVERS: usize = 10;

/// A decision of the planner. Each applies only in the modes that make it safe.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum ReplicationStep {
    #[wire(1)]
    PlaceStandby(NodeId),
    /// Gives up the standby's copy, so that a new one is made.
    #[wire(2)]
    ReplaceStandby { reason: Cause },
    #[wire(3)]
    Join,
    #[wire(4)]
    Confirm,
    /// Lets the primary continue without the standby.
    #[wire(5)]
    Release { reason: String },
    #[wire(6)]
    Switch,
    #[wire(7)]
    CancelSwitch,
    /// Swaps the roles. It is never undone.
    #[wire(8)]
    Promote { reason: String },
    /// The new primary accepts writes.
    #[wire(9)]
    Open,
    /// Restarts a process that has an earlier definition.
    #[wire(10)]
    Update(Member),
    /// Ends [`Mode::Comparing`] with the member that has the newer timeline.
    #[wire(11)]
    Choose(Member),
    #[wire(12)]
    Obstruct {
        #[wire(1)]
        obstacle: Option<String>,
    },
}

pub(super) fn apply(
    state: &mut State,
    mut resource: Resource,
    step: ReplicationStep,
) -> Option<()> {
    use ReplicationStep as Step;
    let (now, replication) = (state.now, &mut resource.replication);
    let planned = match (&step, replication.mode) {
        (Step::Promote { .. }, Mode::Switching) => resource.primary.node,
        (Step::ReplaceStandby { .. }, _) => (replication.standby.node)
            .filter(|id| state.nodes.get(id).is_some_and(|it| it.draining)),
        _ => None,
    };
    if !state.replays(Old::NO_STANDBY_HISTORY) {
        replication.exposed_by = planned.or(replication.exposed_by);
    }
    match (step, replication.mode) {
        (Step::PlaceStandby(node), _) => {
            return process::place(state, resource, Member::Standby, node);
        }
        (Step::ReplaceStandby { reason }, Mode::Alone) => {
            let event = event::resource::standby_replaced(
                &reason,
                format!("discards its standby: {reason}"),
            );
            record(state, &resource, event);
            let kept_as = match resource.standby_may_be_ahead(state) {
                true => Reason::FailedOver,
                false => Reason::Standby,
            };
            standby::retire(state, &mut resource, kept_as);
            resource.replication.avoids_disk =
                reason.kind == CauseKind::HungDisk && !state.replays(Old::NO_STANDBY_HISTORY);
        }
        (Step::Join, Mode::Alone) if replication.standby.volume.is_some() => {
            replication.enter(Mode::Joining, now)
        }
        (Step::Confirm, Mode::Joining) => confirm(state, &mut resource),
        (Step::Release { reason }, mode) if mode.waits() => {
            replication.enter(Mode::Alone, now);
            replication.switch_failed = mode == Mode::Switching;
            let message = format!("continues without its standby, and cannot fail over: {reason}");
            record(
                state,
                &resource,
                event::resource::unprotected(reason, message),
            );
        }
        (Step::Switch, Mode::InSync) => replication.enter(Mode::Switching, now),
        (Step::CancelSwitch, Mode::Switching) => {
            replication.enter(Mode::InSync, now);
            replication.switch_failed = true;
            let message = "keeps its primary, because the standby did not catch up in time";
            record(
                state,
                &resource,
                event::resource::switchover_failed(message),
            );
        }
        (Step::Promote { reason }, Mode::InSync | Mode::Switching) => {
            swap(state, &mut resource, reason)
        }
        (Step::Open, Mode::Promoting) => {
            replication.enter(Mode::Alone, now);
            if !resource.primary.is_outdated() {
                resource.fallback = None;
            }
            record(state, &resource, event::resource::ready("is ready"));
        }
        (Step::Update(member), mode) if mode.serves() => {
            if member == Member::Standby {
                replication.enter(Mode::Alone, now);
            }
            resource
                .instance_mut(member)
                .stop("its definition has changed");
        }
        (Step::Choose(member), Mode::Comparing) => {
            choose(state, &mut resource, member, "it has the newer timeline")
        }
        (Step::Obstruct { obstacle }, _) => replication.obstacle = obstacle,
        _ => return None,
    }
    put(state, resource);
    Some(())
}

fn confirm(state: &mut State, resource: &mut Resource) {
    resource.replication.enter(Mode::InSync, state.now);
    (
        resource.replication.standby.failures,
        resource.replication.exposed_by,
    ) = (0, None);
    for id in std::mem::take(&mut resource.replication.retired) {
        // The record of a copy on a lost node stays, so that the copy is recognised if it returns.
        let kept = state.kept_volumes.get(&id);
        if kept.is_some_and(|it| {
            it.reason == Reason::Standby && state.volume_outage(&it.volume).is_none()
        }) && let Some(kept) = state.kept_volumes.remove(&id)
        {
            state.order_deletion(&kept.volume);
        }
    }
    let node = resource.replication.standby.node_name(state);
    let event = event::resource::in_sync(node, format!("has a synchronous standby on node {node}"));
    record(state, resource, event);
}

fn swap(state: &mut State, resource: &mut Resource, reason: String) {
    let replication = &mut resource.replication;
    let (old, new) = (&mut replication.standby, &mut resource.primary);
    std::mem::swap(old, new);
    old.stop("it is no longer the primary");
    for (instance, kind) in [(&*old, Kind::Standby), (&*new, Kind::Resource)] {
        if let Some(volume) = instance.volume.and_then(|id| state.volumes.get_mut(&id)) {
            volume.kind = kind;
        }
    }
    // A snapshot that is being taken continues with the new primary.
    if let Some((volume, node)) = new.volume.zip(new.node) {
        update(&mut state.snapshots, |it| {
            let is_running = matches!(it.status, snapshot::Status::Creating(_));
            let sources = it.parts.iter_mut().map(|part| &mut part.source);
            for source in sources.filter(|it| is_running && Some(it.volume) == old.volume) {
                (source.volume, source.node) = (volume, node);
            }
        });
    }
    let [from, to] = [old, new].map(|it| it.node_name(state).to_owned());
    let message = format!("has its primary on node {to} instead of {from}: {reason}");
    let event = match replication.mode {
        Mode::Switching => event::resource::switched_over(&from, &to, message),
        _ => event::resource::failed_over(&from, &to, &reason, message),
    };
    replication.enter(Mode::Promoting, state.now);
    let all = &mut replication.failovers;
    all.push(Failover {
        at: state.now,
        from,
        to,
        reason,
    });
    all.drain(..all.len().saturating_sub(KEPT_FAILOVERS));
    record(state, resource, event);
}

/// Continues with one copy, which is not known to have every commit. The other is kept unchanged.
fn choose(state: &mut State, resource: &mut Resource, member: Member, reason: &str) {
    if member == Member::Standby {
        swap(state, resource, reason.to_owned());
    }
    standby::retire(state, resource, Reason::Replaced);
    resource.replication.retired.clear();
    resource.replication.exposed_by = None;
    resource.replication.enter(Mode::Promoting, state.now);
    resource.archives.is_open = false;
    // Before its server starts, a standby waits for a primary.
    if resource.primary.healthy_process().is_none() {
        resource.primary.stop("it becomes the primary");
    }
}

/// Makes the standby the primary, at the request of a user.
pub(super) fn switch_over(
    state: &mut State,
    key: &ResourceKey,
    force: bool,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    let mut resource = state.resource(key)?.clone();
    let (name, replication) = (&key.name, &resource.replication);
    let refuse = |problem: &str, hint: &str| {
        Err(Rejection::new(Code::NotReady, format!("resource {name} {problem}")).hint(hint))
    };
    let is_there = |member| {
        let instance = resource.instance(member);
        let node = instance
            .data_node(state)
            .and_then(|id| state.nodes.get(&id));
        instance.address.is_some() && node.is_some_and(|node| node.lease == Lease::Ready)
    };
    let runs = |member| resource.instance(member).status(state) == Status::Running;
    let see = format!("see fleet resources info {name}");
    let is_ready = resource.is_ready(state);
    let member = match replication.mode {
        _ if !resource.is_durable() => {
            return refuse(
                "has no standby",
                "PostgreSQL gets one with `durable: true` in its options, and MariaDB with fleet cluster protect",
            );
        }
        _ if resource.is_sealed => return refuse("is being upgraded", "try again afterwards"),
        Mode::Comparing
            if is_there(Member::Primary) && (runs(Member::Primary) || !runs(Member::Standby)) =>
        {
            Member::Primary
        }
        _ if !is_there(Member::Standby) => {
            return refuse("has no complete standby on a node that responds", &see);
        }
        Mode::Switching => return Ok(()),
        Mode::InSync if is_ready => {
            resource.replication.enter(Mode::Switching, state.now);
            record_as(
                state,
                &resource,
                actor,
                event::resource::restarting("switches over to its standby"),
            );
            put(state, resource);
            return Ok(());
        }
        Mode::Promoting if runs(Member::Primary) => {
            return refuse("is changing its primary", &see);
        }
        _ if is_ready => return refuse("is running, and its standby is not in sync yet", &see),
        _ => Member::Standby,
    };
    if !force {
        let loss = resource.loss_by_force(state);
        return refuse(
            &format!("cannot switch over safely: {loss}"),
            "bring the other server back; if that is impossible, switch its machine off and add --force",
        );
    }
    choose(state, &mut resource, member, &format!("forced by {actor}"));
    put(state, resource);
    Ok(())
}

/// Called when the state may be older than the data of a resource.
pub(in crate::command) fn distrust(state: &mut State, key: &ResourceKey) {
    let Some(resource) = state.resources.get_mut(key) else {
        return;
    };
    resource.archives.is_open = false;
    if resource.replication.standby.volume.is_some() {
        // Workers may have seen later epochs.
        resource.replication.epoch += 1 << 20;
        resource.replication.enter(Mode::Comparing, state.now);
        resource.revision = state.index;
    }
}
