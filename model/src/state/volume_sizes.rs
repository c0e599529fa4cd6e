//! Records the sizes that users request for volumes.

use super::State;
use crate::{
    data::volume::{
        Kind, Volume,
        size::{Growth, Limit, SIZES_CAPABILITY, Size},
    },
    ids::VolumeId,
    state::replay::Old,
};

impl State {
    /// Whether a job that is on a node mounts the volume.
    pub(crate) fn has_jobs_on(&self, volume: &Volume) -> bool {
        let mut jobs = self.jobs_mounting(&volume.environment, &volume.name);
        volume.kind.is_of_services() && jobs.next().is_some()
    }

    /// Requests a size for a volume, or with `None` no longer does. An enforced size never shrinks.
    /// Does nothing for shared volumes and those of agent services.
    pub(crate) fn request_size(&mut self, id: VolumeId, bytes: Option<u64>) {
        let (request, is_supported) = (self.index, !self.replays(Old::NO_VOLUME_SIZES));
        let volume = self.volumes.get_mut(&id).filter(|_| is_supported);
        let Some(volume) = volume.filter(|v| !matches!(v.kind, Kind::Shared | Kind::PerNode))
        else {
            return;
        };
        let before = volume.size.take();
        let bytes = bytes
            .unwrap_or(0)
            .max(before.as_ref().map_or(0, Size::minimum));
        let mut limit = before.map_or(Limit::Pending, |size| size.limit);
        if let Limit::Enforced {
            bytes: enforced,
            growth,
        } = &mut limit
            && *growth != Some(Growth::Offline)
        {
            *growth = (*enforced < bytes).then_some(Growth::Online);
        }
        volume.size = (bytes > 0).then_some(Size {
            bytes,
            limit,
            request,
        });
        self.note_unenforceable_size(id);
        let owner = self
            .resources
            .values()
            .find(|it| it.primary.volume == Some(id));
        if let Some(standby) = owner.and_then(|it| it.replication.standby.volume) {
            self.request_size(standby, Some(bytes));
        }
    }

    /// Records at once that the node of a volume cannot enforce its size.
    pub(super) fn note_unenforceable_size(&mut self, id: VolumeId) {
        let volume = self.volumes.get(&id);
        let is_pending = |v: &&Volume| v.size.as_ref().is_some_and(|s| s.limit == Limit::Pending);
        let node = volume.filter(is_pending).and_then(|volume| volume.node);
        let Some(node) = node.and_then(|node| self.nodes.get(&node)) else {
            return;
        };
        let why = match node.capability(SIZES_CAPABILITY) {
            Some(capability) if capability.enforced => return,
            Some(capability) => format!("on node {}, {}", node.name, capability.detail),
            None => format!("node {} has not reported that it can", node.name),
        };
        if let Some(size) = self.volumes.get_mut(&id).and_then(|v| v.size.as_mut()) {
            let needed_bytes = 0;
            size.limit = Limit::Absent { why, needed_bytes };
        }
    }
}
