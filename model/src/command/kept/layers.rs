//! Records what the containers of a node have written, and keeps the layers of those that ended.

use std::{cmp::Reverse, sync::Arc};

use crate::{
    Rejection, State,
    command::checks::find_node,
    data::{
        kept::{KeptVolume, Reason},
        volume::{Attachment, Directory, Kind, Volume},
    },
    ids::{NodeId, VolumeId},
    written::{ENDED_LAYERS, Layer},
};

/// A service keeps this many of its newest layers, and as many of the largest older ones. A crash
/// loop thus cannot displace the layer with the data of months.
const LAYERS_PER_RULE: usize = 5;
/// The limit for the layers of a service, besides the newest two and the largest.
const MAX_BYTES: u64 = 1 << 30;

pub(super) fn record(
    state: &mut State,
    node: NodeId,
    (running, ended): (Vec<Layer>, Vec<Layer>),
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    find_node(state, node)?;
    for layer in ended {
        if !state.keeps_layer(node, &layer) {
            keep(state, node, &layer, actor)?;
        }
    }
    if let Some(node) = state.nodes.get_mut(&node) {
        node.layers = running;
    }
    Ok(())
}

impl State {
    /// Whether a layer of a node is among the kept data.
    #[must_use]
    pub fn keeps_layer(&self, node: NodeId, layer: &Layer) -> bool {
        let mut all = self.kept_layers();
        all.any(|(_, it, kept)| it.id == layer.id && kept.volume.node == Some(node))
    }
}

fn keep(state: &mut State, node: NodeId, layer: &Layer, actor: &Arc<str>) -> Result<(), Rejection> {
    let owner = state.environment_of_layer(layer).map(|it| it.key.clone());
    // The admins of a later app with the same name must not get the files. The worker expires them.
    let app = state.apps.get(&layer.environment.app);
    if owner.is_none() && app.is_some_and(|it| it.created > layer.environment_created) {
        return Ok(());
    }
    let key = owner.unwrap_or_else(|| layer.environment.clone());
    let (id, name) = (VolumeId(state.take_id()), format!("{}:/", layer.service));
    let from = Directory {
        cluster: format!("{}/{ENDED_LAYERS}", state.cluster.id),
        id: VolumeId(layer.id),
    };
    let volume = Volume {
        node: Some(node),
        node_name: find_node(state, node)?.name.clone(),
        attachment: Some(Attachment {
            from,
            index: state.index,
        }),
        ..Volume::new(id, &key, &name, Kind::Local, state.now)
    };
    state.put_kept(KeptVolume {
        layer: Some(layer.clone()),
        ..state.new_kept(volume, None, Reason::Written)
    });

    let peers = state.kept_layers().filter(|(owner, it, _)| {
        (*owner, &it.service, it.is_of_job) == (&key, &layer.service, layer.is_of_job)
    });
    let why = (
        "limit",
        "early, because newer and larger ones of its service are kept",
    );
    let ids = surplus(
        peers
            .map(|(_, it, kept)| (it.changed_bytes, kept))
            .collect(),
    );
    ids.into_iter()
        .try_for_each(|id| super::purge(state, id.0, why, actor))
}

/// `all` has the layers of a service with the size of their data, oldest first.
fn surplus(mut all: Vec<(u64, &KeptVolume)>) -> Vec<VolumeId> {
    let largest = all.iter().max_by_key(|it| it.0).map(|it| it.1.volume.id);
    all.reverse();
    if let Some(older) = all.get_mut(LAYERS_PER_RULE..) {
        older.sort_by_key(|it| Reverse(it.0));
    }
    let ranked = all.into_iter().map(|it| it.1).enumerate().skip(2);
    let mut bytes = 0;
    let ranked = ranked
        .filter(|(_, it)| Some(it.volume.id) != largest)
        .filter(|(rank, it)| {
            bytes = it
                .released
                .map_or(0, |it| it.used_bytes)
                .saturating_add(bytes);
            *rank >= 2 * LAYERS_PER_RULE || bytes > MAX_BYTES
        });
    ranked.map(|(_, it)| it.volume.id).collect()
}
