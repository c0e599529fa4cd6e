//! Chooses the node of a mirror, and decides when a mirror no longer fits its data.

use super::moves::VolumeGroup;
use crate::{
    State,
    cluster::node::Node,
    data::{
        mirror::{MIRROR_CAPABILITY, Mirror},
        moves::Space,
        volume::Volume,
    },
    ids::NodeId,
    rules::report::Refusal,
};

impl<'a> VolumeGroup<'a> {
    /// Returns why a node could not continue with a mirror of the data.
    pub(crate) fn mirror_refusal(&self, node: &Node, space: &Space) -> Option<super::choice::Why> {
        self.refusal(node, space).or_else(|| {
            (!node.supports(MIRROR_CAPABILITY)).then(|| "need a newer fleetd for mirrors".into())
        })
    }

    /// Prefers another zone, and then the fewest volumes.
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
        let rank = |it: &Node| {
            let is_same_zone = zone.is_some() && it.zone() == zone;
            (is_same_zone, state.volumes_on(it.id).count())
        };
        super::choice::choose(others, |it| self.mirror_refusal(it, space), rank)
    }
}

/// Whether a mirror has exactly the volumes that should have one, in their size.
pub(crate) fn fits(state: &State, mirror: &Mirror) -> bool {
    let node = mirror.source_node(state).map(|it| it.id);
    let size = |volume: &Volume| volume.size.as_ref().map(|it| it.bytes);
    mirror.items.iter().all(|item| {
        let pair = (state.volumes.get(&item.source)).zip(state.volumes.get(&item.copy));
        pair.is_some_and(|(source, copy)| {
            let group = VolumeGroup::of(state, source).volumes;
            state.wants_mirror(source)
                && source.node == node
                && source.node != copy.node
                && group.iter().all(|it| mirror.has_source(it.id))
                && size(copy).is_none_or(|copy| size(source).is_some_and(|it| it <= copy))
        })
    })
}
