//! Restricts the placement of a service to the nodes that can mount its volumes. The general
//! filters are the placement rules that apply to every service (`super::FILTERS`).

use std::{borrow::Cow, collections::BTreeSet};

use crate::{
    State, Time,
    cluster::node::{Lease, Node, Role},
    data::volume::{Kind, NFS_CLIENT_CAPABILITY, NFS_SERVER_CAPABILITY, SHARED_DIRECTORY, Volume},
    ids::{EnvironmentKey, ServiceName},
    manifest::{Manifest, Service},
    process::assignment::{PRIVILEGED_CAPABILITY, VOLUMES_CAPABILITY},
    state::replay::Old,
};

/// What the mounts of a service require of a node.
pub(super) struct VolumeNeeds<'a> {
    state: &'a State,
    has_mounts: bool,
    has_host_path: bool,
    is_agent: bool,
    keeps_files: bool,
    /// The node with the files that the new volumes start with.
    first_files: Option<&'a Node>,
    /// The volumes that the node must have, or mount from another node.
    required: Vec<&'a Volume>,
    /// The placement creates a shared volume, which belongs on an NFS server.
    needs_nfs: bool,
    /// The sum of the sizes of the volumes that the placement creates.
    pub(super) new_bytes: u64,
}

impl<'a> VolumeNeeds<'a> {
    pub(super) fn of(
        state: &'a State,
        key: &EnvironmentKey,
        manifest: Option<&Manifest>,
        name: &ServiceName,
    ) -> Self {
        let service = manifest.and_then(|manifest| manifest.services.get(name));
        let mut needs = Self {
            state,
            has_mounts: service.is_some_and(|service| !service.runtime.mounts.is_empty()),
            has_host_path: service.and_then(Service::host_path).is_some(),
            is_agent: service.is_some_and(|service| service.agent),
            keeps_files: service.is_some_and(Service::keeps_files),
            first_files: None,
            required: Vec::new(),
            needs_nfs: false,
            new_bytes: 0,
        };
        let (Some(manifest), Some(service)) = (manifest, service) else {
            return needs;
        };
        let mut creates_local = false;
        for (name, kind) in service.volumes().filter(|(_, kind)| *kind != Kind::PerNode) {
            match state.named_volume(key, name) {
                Some(volume) => needs.required.push(volume),
                None if ties_to_node(state, key, name, kind) => {
                    creates_local = true;
                    needs.new_bytes += manifest.volume_size(name).unwrap_or(0);
                }
                None => needs.needs_nfs = true,
            }
        }
        if creates_local {
            let colocated = colocated_volume(state, key, manifest, service);
            needs.required.extend(colocated);
            if needs.required.is_empty() {
                needs.first_files = state.node_with_first_files(key, name, service);
            }
        }
        needs
    }

    /// Ignores where some volumes are, because they are about to move.
    pub(super) fn without(mut self, moves: impl Fn(&Volume) -> bool) -> Self {
        self.required.retain(|volume| !moves(volume));
        self
    }

    /// Whether a drained node still takes the service, because a volume keeps it from running anywhere
    /// else. A crash or a deploy during the drain would otherwise leave it down.
    pub(super) fn outlasts_drain(&self, node: &Node, now: Time) -> bool {
        node.draining
            && !(node.leaving || node.drain_is_forced(now) || self.is_agent)
            && !self.state.replays(Old::DRAINS_STRAND_VOLUMES)
            && self.has_volume_on(node)
    }

    /// Whether the service has no alternative to a node, so that preferences must not exclude it.
    pub(super) fn is_tied_to(&self, node: &Node) -> bool {
        !self.state.replays(Old::QUARANTINES_STRAND_VOLUMES) && self.has_volume_on(node)
    }

    fn has_volume_on(&self, node: &Node) -> bool {
        self.required
            .iter()
            .any(|it| it.node == Some(node.id) && is_local(self.state, it))
    }

    /// Returns why a worker cannot run the service, as a phrase that follows a number of nodes: "3
    /// do not allow its host paths". Returns `None` for a node that is not a worker or has never
    /// connected, because the general filters reject it.
    pub(super) fn refusal(&self, node: &Node) -> Option<Cow<'static, str>> {
        if !self.has_mounts || !node.has(Role::Worker) || node.lease == Lease::New {
            return None;
        }
        let mut required = self.required.iter();
        if let Some(why) = required.find_map(|volume| self.mount_refusal(volume, node)) {
            return Some(why.into());
        }
        if let Some(Node { name, .. }) = self.first_files.filter(|it| it.id != node.id) {
            return Some(
                format!("do not have the files for its new volume (they are on node {name})")
                    .into(),
            );
        }
        let has_nfs = || node.supports(NFS_CLIENT_CAPABILITY) && nfs_server(self.state).is_some();
        let why = if !node.supports(VOLUMES_CAPABILITY) {
            "cannot store volumes"
        } else if self.keeps_files && node.predates_kept_files() {
            "need a newer fleetd for keepFiles"
        } else if self.has_host_path && !node.supports(PRIVILEGED_CAPABILITY) {
            "do not allow its host paths"
        } else if self.needs_nfs && !has_nfs() {
            "cannot use NFS for its shared volume"
        } else {
            return None;
        };
        Some(why.into())
    }

    fn mount_refusal(&self, volume: &Volume, node: &Node) -> Option<String> {
        let (name, node_name) = (&volume.name, &volume.node_name);
        let is_exported = self.state.export_directory(volume).is_some();
        if let Some(outage) = self.state.volume_outage(volume) {
            // For the node that has the volume, the general filters report that it does not
            // respond.
            let why = format!("do not have volume {name} (it {outage})");
            (volume.node != Some(node.id)).then_some(why)
        } else if volume.is_growing() {
            Some(format!("cannot mount volume {name} until it has grown"))
        } else if is_exported {
            let why = format!("have no NFS client to mount volume {name} from node {node_name}");
            (!node.supports(NFS_CLIENT_CAPABILITY)).then_some(why)
        } else if volume.nfs_directory.is_some() {
            Some(format!(
                "cannot mount volume {name} (the NFS server of node {node_name} is not running)"
            ))
        } else {
            let why = format!("do not have volume {name} (it is on node {node_name})");
            (volume.node != Some(node.id)).then_some(why)
        }
    }
}

/// Returns the node for a new shared volume whose first user is not on an NFS server.
pub(crate) fn nfs_server(state: &State) -> Option<&Node> {
    state.nodes_with(Role::Worker).find(|node| {
        node.lease == Lease::Ready && !node.draining && node.supports(NFS_SERVER_CAPABILITY)
    })
}

/// Whether all users of a volume, which need not exist yet, must run on one node.
pub(crate) fn ties_to_node(state: &State, key: &EnvironmentKey, name: &str, kind: Kind) -> bool {
    match (kind, state.named_volume(key, name)) {
        (Kind::PerNode, _) => false,
        (_, Some(volume)) => is_local(state, volume),
        // The volume that `fleet env nfs` adds always needs NFS. Other shared volumes stay on one
        // node if there is no NFS server.
        (Kind::Shared, None) => name != SHARED_DIRECTORY && nfs_server(state).is_none(),
        (_, None) => true,
    }
}

fn is_local(state: &State, volume: &Volume) -> bool {
    volume.nfs_directory.is_none() && state.export_directory(volume).is_none()
}

/// Returns an existing volume on whose node the new volumes of a service must be created. Two
/// volumes must share a node if one service mounts both, because that service could otherwise run
/// nowhere. This rule is applied transitively.
fn colocated_volume<'a>(
    state: &'a State,
    key: &EnvironmentKey,
    manifest: &Manifest,
    service: &Service,
) -> Option<&'a Volume> {
    let node_local_volumes = |service| -> BTreeSet<&str> {
        let volumes = Service::volumes(service);
        let volumes = volumes.filter(|(name, kind)| ties_to_node(state, key, name, *kind));
        volumes.map(|(name, _)| name).collect()
    };
    let mut others: Vec<_> = manifest.services.values().map(node_local_volumes).collect();
    let mut group = node_local_volumes(service);
    loop {
        if let Some(volume) = group.iter().find_map(|name| state.named_volume(key, name)) {
            return Some(volume);
        }
        let linked = others.iter().position(|names| !names.is_disjoint(&group))?;
        group.extend(others.swap_remove(linked));
    }
}
