//! The part of a worker's session that handles found volumes: it commits the directories that the
//! worker has reported, and derives the orders to take them over and to label all volumes.

use std::time::Duration;

use fleet_model::{
    Command, State,
    data::found::{Finding, Label, MAX_FINDINGS},
    data::volume::Directory,
    ids::{NodeId, VolumeId},
    rules::found,
};
use fleet_proto::internal::{FoundVolume, TakeOverVolume, VolumeDirectory, VolumeLabel};
use fleet_wire::Wire as _;

use crate::context::Context;

const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(super) fn labels(state: &State, node: NodeId) -> Vec<VolumeLabel> {
    let encode = |label: Label| VolumeLabel {
        volume_id: label.volume.id.0,
        label: label.encode().into(),
    };
    found::labels(state, node).map(encode).collect()
}

pub(super) fn take_overs(state: &State, node: NodeId) -> Vec<TakeOverVolume> {
    let kept = state.kept_volumes_on(node).map(|kept| &kept.volume);
    let volumes = state.volumes_on(node).chain(kept);
    let mut found: Vec<_> = volumes
        .filter_map(|volume| Some((volume.id, &volume.attachment.as_ref()?.from)))
        .collect();
    // A directory of this cluster can be in the place of one from another.
    found.sort_by_key(|(_, from)| from.cluster != state.cluster.id);
    let order = |(id, from): (VolumeId, &Directory)| TakeOverVolume {
        volume_id: id.0,
        from: Some(VolumeDirectory {
            cluster_id: from.cluster.clone(),
            volume_id: from.id.0,
        }),
    };
    found.into_iter().map(order).collect()
}

/// The directories of a worker that the state does not account for.
pub(super) struct Undecided {
    node: NodeId,
    findings: Vec<Finding>,
}

impl Undecided {
    /// Call this at the start of the session. Later, a volume that has been deleted since the hello
    /// would look like a found one.
    pub(super) fn new(state: &State, node: NodeId, reported: &[FoundVolume]) -> Self {
        let finding = |found: &FoundVolume| {
            let (directory, label) = (found.directory.as_ref()?, found.label.as_deref());
            let label = label.map(Label::decode);
            Some(Finding {
                directory: Directory {
                    cluster: directory.cluster_id.clone(),
                    id: VolumeId(directory.volume_id),
                },
                is_label_damaged: matches!(label, Some(Err(_))),
                label: label.and_then(Result::ok),
            })
        };
        let findings = reported.iter().filter_map(finding).collect();
        let findings = found::undecided(state, node, findings);
        Self { node, findings }
    }

    pub(super) async fn commit(&mut self, context: &Context) {
        let node = self.node;
        while !self.findings.is_empty() {
            let count = self.findings.len().min(MAX_FINDINGS);
            let findings = self.findings[..count].to_vec();
            let result = context.propose(&Command::Found { node, findings }).await;
            if let Err(error) = result {
                return tracing::warn!(%error, %node, "cannot record the volumes found on a node");
            }
            self.findings.drain(..count);
        }
    }

    /// Repeats [`Self::commit`] until it has succeeded. Never returns.
    pub(super) async fn retry(mut self, context: &Context) {
        while !self.findings.is_empty() {
            tokio::time::sleep(RETRY_DELAY).await;
            self.commit(context).await;
        }
        std::future::pending().await
    }
}
