//! Creates, binds, finds and discards volumes.

use super::State;
use crate::{
    Time,
    cluster::node::Lease,
    data::mirror::Phase,
    data::snapshot::SourceKind,
    data::volume::{Kind, NFS_SERVER_CAPABILITY, Volume},
    ids::{EnvironmentKey, NodeId, VolumeId},
    time::Millis,
};

/// A lost node often returns within this time, after a reboot or a restart of its agent.
const SHORT_OUTAGE: Millis = Millis::seconds(300);

impl State {
    /// Returns the [`Kind::Local`] or [`Kind::Shared`] volume that has or had this name.
    #[must_use]
    pub fn named_volume(&self, environment: &EnvironmentKey, name: &str) -> Option<&Volume> {
        let name = self.current_name(environment, SourceKind::Volume, name);
        self.volumes_of(environment)
            .find(|it| matches!(it.kind, Kind::Local | Kind::Shared) && it.name == name)
    }

    /// Returns the [`Kind::PerNode`] volume with this name on a node. Such volumes belong to agent
    /// services, which run one frontend on each node.
    pub(crate) fn agent_volume(
        &self,
        environment: &EnvironmentKey,
        name: &str,
        node: NodeId,
    ) -> Option<&Volume> {
        let name = self.current_name(environment, SourceKind::Volume, name);
        self.volumes_on(node).find(|volume| {
            volume.kind == Kind::PerNode
                && (&volume.environment, volume.name.as_str()) == (environment, name)
        })
    }

    /// Returns the volumes that the worker of a node must delete once no process uses them.
    pub fn volumes_to_delete(&self, node: NodeId) -> impl Iterator<Item = VolumeId> {
        let discarded = self.discarded_volumes.iter();
        discarded.filter_map(move |(id, on)| (*on == node).then_some(*id))
    }

    /// Returns why the data of a volume is unavailable, if its node is lost or was removed. The
    /// text follows the name of the volume or resource: "has its only copy on node b, which …".
    #[must_use]
    pub fn volume_outage(&self, volume: &Volume) -> Option<String> {
        let problem = match self.nodes.get(&volume.node?) {
            None => "was removed",
            Some(node) if node.lease == Lease::Lost && node.shutdown.is_some() => {
                return Some(format!(
                    "has its newest data on node {}, which was shut down",
                    node.name
                ));
            }
            Some(node) if node.lease == Lease::Lost => "is lost",
            Some(_) => return None,
        };
        let node = &volume.node_name;
        let phase = self.mirror_of(volume.id).map(|it| it.phase);
        Some(match phase {
            Some(Phase::Current | Phase::Closing { was_current: true }) => {
                format!("waits for its mirror to take over from node {node}, which {problem}")
            }
            _ => format!("has its only copy on node {node}, which {problem}"),
        })
    }

    /// Returns until when a node is expected back, if it is lost. Before that time, no hint may
    /// advise to continue without its data.
    #[must_use]
    pub fn expected_back(&self, node: NodeId) -> Option<Time> {
        let node = self.nodes.get(&node)?;
        (node.lease == Lease::Lost).then(|| node.lease_since.plus(SHORT_OUTAGE))
    }

    /// Returns the directory in which a volume's node stores its volumes, if the volume can be
    /// exported with NFS now.
    pub(crate) fn export_directory(&self, volume: &Volume) -> Option<&String> {
        let node = self.nodes.get(&volume.node?)?;
        let server = node.capability(NFS_SERVER_CAPABILITY)?;
        // `enforced` means that the node has the capability, and `detail` is the directory.
        (volume.kind == Kind::Shared && server.enforced).then_some(&server.detail)
    }

    /// Creates an empty volume that is not bound to a node.
    pub(crate) fn create_volume(
        &mut self,
        environment: &EnvironmentKey,
        name: &str,
        kind: Kind,
    ) -> VolumeId {
        // Volumes share the id counter of frontends. A recovery of the cluster, which can lose
        // recent changes, advances that counter, so a new volume never gets the id of an old
        // directory on a worker.
        let id = VolumeId(self.take_id());
        let volume = Volume::new(id, environment, name, kind, self.now);
        self.volumes.insert(id, volume);
        id
    }

    /// Binds a volume to a node, unless it is already bound.
    pub(crate) fn bind_volume(&mut self, id: VolumeId, node: NodeId) {
        if let (Some(volume), Some(node)) = (self.volumes.get_mut(&id), self.nodes.get(&node))
            && volume.node.is_none()
        {
            volume.node = Some(node.id);
            volume.node_name.clone_from(&node.name);
            self.note_unenforceable_size(id);
        }
    }

    /// Removes a volume from the state, and orders its node to delete the data.
    pub(crate) fn discard_volume(&mut self, id: VolumeId) {
        if let Some(volume) = self.volumes.remove(&id) {
            self.order_deletion(&volume);
        }
    }

    /// Orders the node of a volume that the state no longer has to delete the data.
    pub(crate) fn order_deletion(&mut self, volume: &Volume) {
        if let Some(node) = volume.node.filter(|node| self.nodes.contains_key(node)) {
            self.discarded_volumes.insert(volume.id, node);
        }
    }
}
