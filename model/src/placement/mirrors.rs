//! Chooses the node of a mirror, and decides when a mirror no longer fits its data, or takes it over in a
//! shutdown.

use super::moves::VolumeGroup;
use crate::{
    State,
    cluster::node::{Lease, Node},
    data::{
        kept::KeptVolume,
        mirror::{Mirror, Phase},
        moves::Space,
        volume::Volume,
    },
    ids::NodeId,
    rules::report::Refusal,
    state::replay::Old,
};

impl<'a> VolumeGroup<'a> {
    /// Returns a [base](bases) for each volume, if a node has them from one instant.
    pub(crate) fn bases_on(&self, state: &'a State, node: NodeId) -> Option<Vec<&'a KeptVolume>> {
        let is_ready = |it: &&KeptVolume| it.volume.node == Some(node) && it.released.is_some();
        let all = self
            .volumes
            .iter()
            .map(|it| bases(state, it).filter(is_ready).last());
        let all: Vec<_> = all.collect::<Option<_>>()?;
        all.iter()
            .all(|it| it.writes_until() == all[0].writes_until())
            .then_some(all)
    }

    /// Prefers a node with a [base](bases), then another zone, then free memory, and then the fewest volumes.
    ///
    /// # Errors
    /// How many nodes each rule rejected, if none is left.
    pub(crate) fn choose_mirror(
        &self,
        state: &'a State,
        except: Option<NodeId>,
        space: &Space,
    ) -> Result<&'a Node, Vec<Refusal>> {
        let source = self.volumes[0].node;
        let zone = source.and_then(|id| state.nodes.get(&id)?.zone());
        let others = state.nodes.values();
        let others = others.filter(|it| ![source, except].contains(&Some(it.id)));
        let has_base = |node: &Node| self.bases_on(state, node.id).is_some();
        let would_crowd = self.crowding();
        let rank = |it: &Node| {
            let is_same_zone = zone.is_some() && it.zone() == zone;
            (
                !has_base(it),
                is_same_zone,
                would_crowd(it),
                state.volumes_on(it.id).count(),
            )
        };
        // A base already takes the space that its copy needs.
        let unknown = Space::default();
        let refusal = |it: &Node| self.refusal(it, if has_base(it) { &unknown } else { space });
        super::choice::choose(others, refusal, rank)
    }
}

/// Returns the kept copies from which a mirror can begin, so that it receives only what differs.
pub(crate) fn bases<'a>(
    state: &'a State,
    volume: &'a Volume,
) -> impl Iterator<Item = &'a KeptVolume> {
    state.outdated_copies(volume).filter(|it| {
        !state.replays(Old::SIMPLE_MIRRORS)
            && it.volume.node != volume.node
            && it.volume.size.is_some() == volume.size.is_some()
    })
}

/// Whether the node of a volume is shutting down, and the node of its mirror could continue with it.
/// A shutdown tries that once.
pub(crate) fn awaits_handover(state: &State, volume: &Volume) -> bool {
    let since = volume
        .node
        .and_then(|id| state.nodes.get(&id)?.handover_since());
    let is_due = |since| {
        state
            .move_of(volume.id)
            .is_none_or(|it| it.switched || !it.is_undecided() && it.since < since)
    };
    since.is_some_and(is_due) && state.wants_mirror(volume) && {
        let (group, space) = (VolumeGroup::of(state, volume), Space::default());
        match state.mirror_of(volume.id).and_then(|it| it.node(state)) {
            Some(node) => group.refusal(node, &space).is_none(),
            None => {
                let mut nodes =
                    bases(state, volume).filter_map(|it| state.nodes.get(&it.volume.node?));
                nodes.any(|it| group.refusal(it, &space).is_none())
            }
        }
    }
}

/// Returns the data whose mirror is leaving a drained node, until its successor is current.
pub(crate) fn leaving(state: &State, node: NodeId) -> impl Iterator<Item = &Volume> {
    let all = state.mirrors.values().filter(|it| it.can_copy(state));
    all.filter_map(move |it| {
        let source = state.volumes.get(&it.items.first()?.source)?;
        let has_other_node = || {
            VolumeGroup::of(state, source)
                .choose_mirror(state, Some(node), &Space::default())
                .is_ok()
        };
        let is_leaving = match it.node(state)?.id == node {
            true => {
                it.node(state)
                    .is_some_and(|it| it.is_drained_by_user() && !it.drain_is_forced(state.now))
                    && has_other_node()
            }
            false => it.former_nodes.contains(&node) && it.failure.is_none(),
        };
        is_leaving.then_some(source)
    })
}

/// Returns the data that may soon continue on the node of its mirror.
pub(super) fn arriving(state: &State, node: NodeId) -> impl Iterator<Item = VolumeGroup<'_>> {
    state.volumes_on(node).filter_map(move |copy| {
        let it = state.mirrors.get(&copy.id)?;
        matches!(
            it.phase,
            Phase::Current | Phase::Closing { was_current: true }
        )
        .then_some(())?;
        let is_steady = |it: &Node| it.lease == Lease::Ready && it.shutdown.is_none();
        let source = state.volumes.get(&it.items.first()?.source)?;
        (!it.source_node(state).is_some_and(is_steady)).then(|| VolumeGroup::of(state, source))
    })
}

/// Whether a mirror has exactly the volumes that should have one, and can have their size.
pub(crate) fn fits(state: &State, mirror: &Mirror) -> bool {
    let node = mirror.source_node(state).map(|it| it.id);
    let size = |volume: &Volume| volume.size.as_ref().map(|it| it.bytes);
    let can_grow = !state.replays(Old::SIMPLE_MIRRORS);
    mirror.items.iter().all(|item| {
        let pair = (state.volumes.get(&item.source)).zip(state.volumes.get(&item.copy));
        pair.is_some_and(|(source, copy)| {
            let group = VolumeGroup::of(state, source).volumes;
            state.wants_mirror(source)
                && source.node == node
                && source.node != copy.node
                && group.iter().all(|it| mirror.has_source(it.id))
                && size(copy)
                    .is_none_or(|copy| size(source).is_some_and(|it| can_grow || it <= copy))
        })
    })
}
