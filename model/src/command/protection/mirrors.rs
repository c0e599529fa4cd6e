//! Creates mirrors, and lets them take over. Each step checks its own preconditions, so that no plan
//! or round, however late, can start a second writer or delete the last copy.

use std::collections::{BTreeMap, BTreeSet};

use fleet_wire::Wire;

use crate::{
    State, Time,
    cluster::{
        event,
        node::{LOST_AFTER, Lease},
    },
    command::{moves, resource, volume},
    data::{
        kept::{Doubt, Reason},
        mirror::{Item, MAX_LOSS, Mirror, Phase},
        moves::Space,
        volume::{Kind, Volume},
    },
    ids::{EnvironmentKey, NodeId, VolumeId},
    placement::{mirrors, moves::VolumeGroup},
    state::replay::Old,
};

const MAX_FORMER_NODES: usize = 6;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum MirrorStep {
    /// A round was completed in time.
    #[wire(1)]
    Copied,
    /// The rounds fail, or take too long.
    #[wire(2)]
    Lagging { reason: String },
    #[wire(3)]
    Close,
    /// The copies have become volumes. They have all writes before `until`; without it, they are damaged.
    #[wire(4)]
    Closed {
        #[wire(1)]
        until: Option<Time>,
    },
    #[wire(5)]
    Discard,
    /// Sets [`Mirror::is_unconfirmed`].
    #[wire(6)]
    Unconfirmed,
    /// Sets [`Mirror::is_broken`].
    #[wire(7)]
    Broken,
    /// Gives the mirror up without deleting complete copies, and begins the next on `successor`.
    #[wire(8)]
    Retire {
        #[wire(1)]
        successor: Option<NodeId>,
    },
    /// Begins a move of the sources to their copies.
    #[wire(9)]
    HandOver,
}

pub(super) fn begin(state: &mut State, volume: VolumeId, node: NodeId) -> Option<VolumeId> {
    let before = state.clone();
    let group = VolumeGroup::of(&before, before.volumes.get(&volume)?);
    let from = before.nodes.get(&group.volumes[0].node?)?;
    let is_due = |it: &&Volume| before.wants_mirror(it) && before.mirror_of(it.id).is_none();
    let refusal = group.refusal(before.nodes.get(&node)?, &Space::default());
    (from.id != node && refusal.is_none() && group.volumes.iter().all(is_due)).then_some(())?;
    let items = Vec::from_iter(group.volumes.iter().map(|source| Item {
        source: source.id,
        copy: moves::create_copy(state, source, node),
    }));
    let kept = group.bases_on(&before, node).unwrap_or_default();
    let (id, bases_until) = (
        items.first()?.copy,
        kept.first().map(|it| it.writes_until()),
    );
    let bases = BTreeMap::from_iter(
        items
            .iter()
            .zip(kept)
            .map(|(item, it)| (item.copy, it.volume.id)),
    );
    for base in bases.values() {
        state.kept_volumes.remove(base);
    }
    let mirror = Mirror {
        id,
        items,
        phase: bases_until.map_or(Phase::Filling, |_| Phase::Behind),
        failure: None,
        fenced_at: None,
        revision: 0,
        is_unconfirmed: false,
        is_broken: false,
        former_nodes: Vec::new(),
        bases,
        bases_until,
    };
    put(state, mirror);
    Some(id)
}

/// Returns `None` if the step does not fit the state.
pub(super) fn advance(state: &mut State, mut it: Mirror, step: MirrorStep) -> Option<()> {
    let is_source_lost = it.fenced_since(state).is_some();
    match (step, it.phase) {
        (MirrorStep::Copied, Phase::Filling | Phase::Behind) => {
            (it.phase, it.failure) = (Phase::Current, None);
            (it.is_unconfirmed, it.is_broken) = (false, false);
            delete_predecessors(state, &mut it);
            let source = state.volumes.get(&it.items.first()?.source)?;
            let (node, group) = (&it.node(state)?.name, VolumeGroup::of(state, source));
            let event = event::volume::mirrored(node, format!("node {node} mirrors {group}"));
            let (key, name) = (source.environment.clone(), source.name.clone());
            state.record_system(&key, name, event);
        }
        (MirrorStep::Copied, Phase::Current) if it.is_unconfirmed => it.is_unconfirmed = false,
        (MirrorStep::Unconfirmed, Phase::Current) => it.is_unconfirmed = true,
        (MirrorStep::Broken, Phase::Filling | Phase::Behind) => it.is_broken = true,
        (MirrorStep::HandOver, Phase::Current) if mirrors::fits(state, &it) => {
            moves::begin_handover(state, &it)?
        }
        (MirrorStep::Retire { successor }, phase) if !is_source_lost && phase != Phase::Retired => {
            return retire(state, it, successor);
        }
        // The rounds of a lost node fail too, but its users write no more.
        (MirrorStep::Lagging { reason }, phase) if !is_source_lost || it.is_closing() => {
            it.failure = Some(reason);
            if phase == Phase::Current {
                it.phase = Phase::Behind;
            }
        }
        (MirrorStep::Close, Phase::Current | Phase::Behind) if is_source_lost => {
            cancel_handover(state, &it);
            let was_current = it.phase == Phase::Current && !it.awaits_source(state);
            (it.phase, it.failure) = (Phase::Closing { was_current }, None);
        }
        (MirrorStep::Closed { until }, Phase::Closing { .. } | Phase::Retired) => {
            end(state, it, until);
            return Some(());
        }
        (MirrorStep::Discard, phase) if !is_source_lost || phase == Phase::Filling => {
            discard(state, &it);
            return Some(());
        }
        _ => return None,
    }
    put(state, it);
    Some(())
}

/// Uses the closed copies, or keeps them.
fn end(state: &mut State, mut it: Mirror, until: Option<Time>) {
    state.mirrors.remove(&it.id);
    delete_bases(state, &mut it);
    if let Some(handover) = until.and(it.handover(state)).cloned()
        && moves::complete_handover(state, handover)
    {
        return;
    }
    cancel_handover(state, &it);
    let was_current = it.phase == Phase::Closing { was_current: true };
    match until.filter(|until| was_current && may_take_over(state, &it, *until)) {
        Some(until) => take_over(state, &it, until),
        None if until.is_none()
            && it.phase == Phase::Retired
            && it.fenced_since(state).is_none() =>
        {
            discard(state, &it)
        }
        None => it.items.iter().for_each(|item| keep(state, item, until)),
    }
}

fn retire(state: &mut State, mut it: Mirror, successor: Option<NodeId>) -> Option<()> {
    let (source, mut former_nodes) = (
        it.items.first()?.source,
        std::mem::take(&mut it.former_nodes),
    );
    former_nodes.insert(0, it.node(state)?.id);
    former_nodes.truncate(MAX_FORMER_NODES);
    if it.phase == Phase::Filling {
        discard(state, &it);
    } else {
        cancel_handover(state, &it);
        (it.phase, it.failure) = (Phase::Retired, None);
        put(state, it);
    }
    if let Some(node) = successor {
        let id = begin(state, source, node)?;
        state.mirrors.get_mut(&id)?.former_nodes = former_nodes;
    }
    Some(())
}

fn cancel_handover(state: &mut State, mirror: &Mirror) {
    moves::fail_all(state, "its mirror was discarded", |it| {
        it.mirror == Some(mirror.id)
    });
}

/// Deletes what earlier mirrors have left, because this one is current.
fn delete_predecessors(state: &mut State, it: &mut Mirror) {
    if state.replays(Old::SIMPLE_MIRRORS) {
        return;
    }
    delete_bases(state, it);
    it.former_nodes.clear();
    let before = state.clone();
    let sources = it
        .items
        .iter()
        .filter_map(|it| before.volumes.get(&it.source));
    for kept in sources.flat_map(|it| before.outdated_copies(it)) {
        // The record of a copy on a lost node stays, so that the copy is recognised if it returns.
        if kept.reason == Reason::Standby && before.volume_outage(&kept.volume).is_none() {
            state.kept_volumes.remove(&kept.volume.id);
            state.order_deletion(&kept.volume);
        }
    }
}

/// After the first round, a node has only its record of a base.
fn delete_bases(state: &mut State, it: &mut Mirror) {
    let node = it.node(state).map(|it| it.id);
    it.bases_until = None;
    for base in std::mem::take(&mut it.bases).into_values() {
        state
            .discarded_volumes
            .extend(node.map(|node| (base, node)));
    }
}

fn may_take_over(state: &State, it: &Mirror, until: Time) -> bool {
    // Writers need a leader for their lease, and that leader would have recorded that the mirror is
    // behind. So time without a quorum does not count as lost writes.
    let was_watched = !state.replays(Old::SIMPLE_MIRRORS) && !it.is_unconfirmed;
    let is_fenced = |at: Time| at <= state.now && (was_watched || at.since(until) <= MAX_LOSS);
    let is_in_use = |item: &Item| {
        let source = state.volumes.get(&item.source);
        source.is_some_and(|it| state.is_movable(it) && it.nfs_directory.is_none())
    };
    // The disk of a removed node can return with another node, and its volumes are then in use again.
    let fenced_since = match it.source_node(state) {
        Some(node) => (node.lease == Lease::Lost).then_some(node.lease_since),
        None => it.fenced_at,
    };
    fenced_since.is_some_and(is_fenced) && it.items.iter().all(is_in_use)
}

fn take_over(state: &mut State, it: &Mirror, until: Time) {
    for item in &it.items {
        let Some(source) = state.volumes.get(&item.source).cloned() else {
            continue;
        };
        let owner = state.resource_with_volume(&source).map(|it| it.key.clone());
        let Some(copy) = moves::inherit(state, &source, item.copy) else {
            continue;
        };
        let (from, to) = (&source.node_name, &copy.node_name);
        let message = format!(
            "{} continues from its mirror on node {to}, with the writes until {}, because node {from} is lost",
            source.source_name(),
            until.utc()
        );
        let event = event::volume::failed_over(from, to, until.0, message);
        state.record_system(&source.environment, &source.name, event);
        match owner {
            Some(key) => resource::replace_volume(state, &key, item.copy, Reason::FailedOver),
            None => volume::adopt(state, item.copy, source.kind, Reason::FailedOver),
        }
        if let Some(kept) = state.kept_volumes.get_mut(&item.source) {
            kept.snapshot_taken = Some(until);
        }
    }
}

/// Makes a copy a kept volume. While its source is lost, the hints name it if it is the newest data.
fn keep(state: &mut State, item: &Item, until: Option<Time>) {
    let described = match state.volumes.get(&item.source) {
        Some(source) => {
            let owner = state.resource_with_volume(source);
            let stored = owner.map(|it| (it.definition.clone(), it.password.clone()));
            Some((source.clone(), stored))
        }
        None => (state.kept_volumes.get(&item.source))
            .map(|it| (it.volume.clone(), it.resource.clone())),
    };
    let Some((source, stored)) = described else {
        return state.discard_volume(item.copy);
    };
    let Some(copy) = state.volumes.remove(&item.copy) else {
        return;
    };
    let copy = Volume {
        kind: source.kind,
        name: source.name,
        ..copy
    };
    let reason = until.map_or(Reason::Found, |_| Reason::Standby);
    let mut kept = state.new_kept(copy, stored, reason);
    kept.doubt = until.is_none().then_some(Doubt::Incomplete);
    kept.complete_until = until;
    state.put_kept(kept);
}

fn discard(state: &mut State, it: &Mirror) {
    cancel_handover(state, it);
    delete_bases(state, &mut it.clone());
    state.mirrors.remove(&it.id);
    for item in &it.items {
        let copy = state.volumes.get(&item.copy);
        if copy.is_some_and(|it| it.kind == Kind::Temporary) {
            state.discard_volume(item.copy);
        }
    }
}

fn put(state: &mut State, mut it: Mirror) {
    it.revision = state.index;
    state.mirrors.insert(it.id, it);
}

/// The writers on a node that returns start again, and no leader watches a mirror that is closing.
pub(in crate::command) fn node_returned(state: &mut State, node: NodeId) {
    for it in state.mirrors.clone().values().filter(|it| it.is_closing()) {
        if !state.replays(Old::SIMPLE_MIRRORS)
            && it.source_node(state).is_some_and(|it| it.id == node)
        {
            put(
                state,
                Mirror {
                    is_unconfirmed: true,
                    ..it.clone()
                },
            );
        }
    }
}

/// Called before nodes are removed.
pub(in crate::command) fn forget_nodes(state: &mut State, nodes: &BTreeSet<NodeId>) {
    for mut it in state.mirrors.clone().values().cloned() {
        let source = it.source_node(state).filter(|it| nodes.contains(&it.id));
        if it.node(state).is_none_or(|it| nodes.contains(&it.id)) {
            discard(state, &it);
        } else if let Some(node) = source {
            it.fenced_at = Some(match node.lease {
                Lease::Lost => node.lease_since,
                _ => state.now.plus(LOST_AFTER),
            });
            put(state, it);
        }
    }
}

/// Called after a recovery has removed the lost nodes. A mirror may have taken over in the part of
/// the log that is lost, so no round may overwrite it.
pub(in crate::command) fn distrust_all(state: &mut State) {
    let before = state.clone();
    for it in before.mirrors.values().filter(|it| it.fenced_at.is_none()) {
        cancel_handover(state, it);
        delete_bases(state, &mut it.clone());
        for item in &it.items {
            moves::keep_copy(state, item.source, item.copy);
        }
        discard(state, it);
    }
}

pub(in crate::command) fn forget_environment(state: &mut State, key: &EnvironmentKey) {
    let before = state.clone();
    for it in before.mirrors.values() {
        if (before.volumes.get(&it.id)).is_some_and(|copy| copy.environment == *key) {
            discard(state, it);
        }
    }
}
