//! Creates mirrors, and lets them take over. Each step checks its own preconditions, so that no plan
//! or round, however late, can start a second writer or delete the last copy.

use std::collections::BTreeSet;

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
        mirror::{Item, MAX_LOSS, MIRROR_CAPABILITY, Mirror, Phase},
        moves::Space,
        volume::{Kind, Volume},
    },
    ids::{EnvironmentKey, NodeId, VolumeId},
    placement::moves::VolumeGroup,
};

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
}

pub(super) fn begin(state: &mut State, volume: VolumeId, node: NodeId) -> Option<()> {
    let before = state.clone();
    let group = VolumeGroup::of(&before, before.volumes.get(&volume)?);
    let from = before.nodes.get(&group.volumes[0].node?)?;
    let is_due = |it: &&Volume| before.wants_mirror(it) && before.mirror_of(it.id).is_none();
    let refusal = group.mirror_refusal(before.nodes.get(&node)?, &Space::default());
    let can_send = from.id != node && from.supports(MIRROR_CAPABILITY);
    (can_send && refusal.is_none() && group.volumes.iter().all(is_due)).then_some(())?;
    let items = Vec::from_iter(group.volumes.iter().map(|source| Item {
        source: source.id,
        copy: moves::create_copy(state, source, node),
    }));
    let mirror = Mirror {
        id: items.first()?.copy,
        items,
        phase: Phase::Filling,
        failure: None,
        fenced_at: None,
        revision: 0,
    };
    put(state, mirror);
    Some(())
}

/// Returns `None` if the step does not fit the state.
pub(super) fn advance(state: &mut State, mut it: Mirror, step: MirrorStep) -> Option<()> {
    let is_source_lost = it.fenced_since(state).is_some();
    match (step, it.phase) {
        (MirrorStep::Copied, Phase::Filling | Phase::Behind) => {
            (it.phase, it.failure) = (Phase::Current, None);
            let source = state.volumes.get(&it.items.first()?.source)?;
            let (node, group) = (&it.node(state)?.name, VolumeGroup::of(state, source));
            let event = event::volume::mirrored(node, format!("node {node} mirrors {group}"));
            let (key, name) = (source.environment.clone(), source.name.clone());
            state.record_system(&key, name, event);
        }
        // The rounds of a lost node fail too, but its users write no more.
        (MirrorStep::Lagging { reason }, phase) if !is_source_lost || it.is_closing() => {
            it.failure = Some(reason);
            if phase == Phase::Current {
                it.phase = Phase::Behind;
            }
        }
        (MirrorStep::Close, Phase::Current | Phase::Behind) if is_source_lost => {
            let was_current = it.phase == Phase::Current;
            (it.phase, it.failure) = (Phase::Closing { was_current }, None);
        }
        (MirrorStep::Closed { until }, Phase::Closing { was_current }) => {
            state.mirrors.remove(&it.id);
            match until.filter(|until| was_current && may_take_over(state, &it, *until)) {
                Some(until) => take_over(state, &it, until),
                None => it.items.iter().for_each(|item| keep(state, item, until)),
            }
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

fn may_take_over(state: &State, it: &Mirror, until: Time) -> bool {
    let is_fenced = |at: Time| at <= state.now && at.since(until) <= MAX_LOSS;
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
            Some(key) => resource::take_over(state, &key, item.copy),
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
