//! Blob replication: which control nodes should store a copy.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdSet;

use crate::{
    State, Time,
    build::{Blob, Build, BuildStatus, COPIES},
    cluster::node::{Lease, Node, Role},
    data::snapshot::Snapshot,
    ids::{Digest, NodeId},
    time::Millis,
};

/// How long only the nodes chosen by [`to_fetch`] fetch a missing copy. After that, every control
/// node that lacks it does, because a chosen node may have a full disk or hang undetected.
pub const FETCH_TIMEOUT: Millis = Millis::seconds(30);

/// A slow rate of copying, in bytes per millisecond. It extends [`FETCH_TIMEOUT`] for snapshots, so
/// that a large one does not end up on every node.
const SLOW_BYTES_PER_MS: u64 = 10_000;

/// Returns the number of replicas that a blob currently needs.
#[must_use]
pub fn required_replicas(state: &State) -> usize {
    COPIES.min(state.nodes_with(Role::Control).count()).max(1)
}

/// Returns the under-replicated blobs for which `node` is a preferred replica. All control nodes
/// rank the nodes alike: by node id, starting at an offset derived from the digest.
#[must_use]
pub fn to_fetch(state: &State, node: NodeId) -> BTreeSet<Digest> {
    let required = required_replicas(state);
    let is_preferred = |(digest, replicas): &(&Digest, &OrdSet<NodeId>)| {
        let shortfall = required.saturating_sub(replicas.len());
        let mut next = preferred_replicas(state, digest, replicas).take(shortfall);
        next.any(|next| next == node)
    };
    let selected = missing_on(state, node).filter(is_preferred);
    selected.map(|(digest, _)| digest.clone()).collect()
}

/// The under-replicated blobs that a control node lacks, with the time at which it noticed each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissingCopies(BTreeMap<Digest, Time>);

impl MissingCopies {
    /// Returns the blobs that `node` should fetch at `now`: [`to_fetch`], those that have been
    /// missing for [`FETCH_TIMEOUT`], and those that [`to_fetch`] assigns to a node with a full
    /// disk.
    pub fn blobs_to_fetch(
        &mut self,
        state: &State,
        node: NodeId,
        full_disks: &BTreeSet<NodeId>,
        now: Time,
    ) -> BTreeSet<Digest> {
        let mut due = to_fetch(state, node);
        let assigned_to_full_nodes: BTreeSet<_> = full_disks
            .iter()
            .flat_map(|full| to_fetch(state, *full))
            .collect();
        let before = std::mem::take(&mut self.0);
        let snapshot_sizes: BTreeMap<_, _> =
            of_snapshots(state).map(|b| (&b.digest, b.size)).collect();
        for (digest, _) in missing_on(state, node) {
            let transfer_ms = snapshot_sizes
                .get(digest)
                .map_or(0, |size| size / SLOW_BYTES_PER_MS);
            let since = before.get(digest).map_or(now, |since| now.min(*since));
            let is_late = now.since(since.plus(Millis(transfer_ms))) >= FETCH_TIMEOUT;
            if is_late || assigned_to_full_nodes.contains(digest) {
                due.insert(digest.clone());
            }
            self.0.insert(digest.clone(), since);
        }
        due
    }

    /// Whether no blob is missing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns the blobs that `node` stores according to the state. Some may be missing from its disk.
#[must_use]
pub fn stored_on(state: &State, node: NodeId) -> BTreeSet<Digest> {
    let stored = needed_blobs(state).filter(|(_, replicas)| replicas.contains(&node));
    stored.map(|(digest, _)| digest.clone()).collect()
}

/// Describes the builds and snapshots with a blob whose only replica is `node`.
pub fn only_on(state: &State, node: NodeId) -> impl Iterator<Item = String> {
    let failed = |build: &Build| matches!(build.status, BuildStatus::Failed { .. });
    let is_only = move |replicas: &OrdSet<NodeId>| replicas.len() == 1 && replicas.contains(&node);
    let builds = state.builds.values().filter(move |build| !failed(build));
    let builds = builds.filter(move |build| build.blobs().any(|(.., replicas)| is_only(replicas)));
    let snapshots = state.snapshots.values();
    let snapshots = snapshots.filter(move |s| s.blobs().any(|blob| is_only(&blob.replicas)));
    let builds = builds.map(|build| format!("release {}", build.name));
    builds.chain(snapshots.map(|snapshot| format!("snapshot {}", snapshot.name)))
}

/// Returns the blobs of all snapshots, except blobs without a replica.
pub fn of_snapshots(state: &State) -> impl Iterator<Item = &Blob> {
    let blobs = state.snapshots.values().flat_map(Snapshot::blobs);
    blobs.filter(|blob| !blob.replicas.is_empty())
}

/// Returns every blob of a build or snapshot, with its size and replicas.
fn all_blobs(state: &State) -> impl Iterator<Item = (&Digest, u64, &OrdSet<NodeId>)> {
    let snapshots = state.snapshots.values().flat_map(Snapshot::blobs);
    let builds = state.builds.values().flat_map(Build::blobs);
    builds.chain(snapshots.map(Blob::parts))
}

/// Returns the under-replicated blobs that `node` lacks, with their replicas.
fn missing_on(state: &State, node: NodeId) -> impl Iterator<Item = (&Digest, &OrdSet<NodeId>)> {
    let required = required_replicas(state);
    needed_blobs(state)
        .filter(move |(_, replicas)| replicas.len() < required && !replicas.contains(&node))
}

/// Returns the blobs that are still needed, with their replicas.
fn needed_blobs(state: &State) -> impl Iterator<Item = (&Digest, &OrdSet<NodeId>)> {
    let builds = state.builds.values().flat_map(|build| {
        let failed = matches!(build.status, BuildStatus::Failed { .. });
        // A failed build needs only its log.
        let blobs = build
            .blobs()
            .skip(if failed { build.content().count() } else { 0 });
        blobs.map(|(digest, _, replicas)| (digest, replicas))
    });
    builds.chain(of_snapshots(state).map(|blob| (&blob.digest, &blob.replicas)))
}

/// Returns the size and replicas of a blob, if a build or snapshot refers to it.
#[must_use]
pub fn size_and_replicas<'a>(
    state: &'a State,
    digest: &Digest,
) -> Option<(u64, &'a OrdSet<NodeId>)> {
    all_blobs(state)
        .filter(|(other, ..)| *other == digest)
        .map(|(_, size, replicas)| (size, replicas))
        .next()
}

/// The image layers that the cluster has, so that a new build need not transfer them.
#[must_use]
pub fn layers(state: &State) -> BTreeMap<&Digest, &Blob> {
    let all = state.builds.values().flat_map(|build| &build.layers);
    let stored = all.filter(|layer| !layer.replicas.is_empty());
    stored.map(|layer| (&layer.digest, layer)).collect()
}

/// The [`layers`] that `node` can obtain: from its own disk (`on_disk`) or from another reachable
/// node.
#[must_use]
pub fn available_layers(
    state: &State,
    node: NodeId,
    on_disk: impl Fn(&Digest) -> bool,
) -> BTreeSet<&Digest> {
    let reachable = |replica: &Node| {
        replica.id != node
            && replica.unreachable_since.is_none()
            && !matches!(replica.lease, Lease::Suspect | Lease::Lost)
    };
    let available = layers(state).into_iter().filter(|(digest, layer)| {
        let mut replicas = layer.replicas.iter().filter_map(|id| state.nodes.get(id));
        replicas.any(reachable) || on_disk(digest)
    });
    available.map(|(digest, _)| digest).collect()
}

/// Returns the blobs of builds and snapshots that no node is known to store.
#[must_use]
pub fn without_replica(state: &State) -> BTreeSet<Digest> {
    let lost = all_blobs(state).filter(|(.., replicas)| replicas.is_empty());
    lost.map(|(digest, ..)| digest.clone()).collect()
}

/// Returns every blob that a build or snapshot refers to.
#[must_use]
pub fn referenced(state: &State) -> BTreeSet<Digest> {
    all_blobs(state)
        .map(|(digest, ..)| digest.clone())
        .collect()
}

fn preferred_replicas<'a>(
    state: &'a State,
    digest: &Digest,
    replicas: &'a OrdSet<NodeId>,
) -> impl Iterator<Item = NodeId> + use<'a> {
    let nodes: Vec<&Node> = state.nodes_with(Role::Control).collect();
    let start = offset_of(digest) % nodes.len().max(1);
    let (before, after) = nodes.split_at(start);
    let mut order: Vec<&Node> = after.iter().chain(before).copied().collect();
    // Nodes that are leaving, unreachable or lost come last.
    order.sort_by_key(|node| {
        node.leaving || node.unreachable_since.is_some() || node.lease == Lease::Lost
    });
    let order = order.into_iter().map(|node| node.id);
    order.filter(|node| !replicas.contains(node))
}

/// Spreads blobs over nodes. The first bytes of a sha256 are uniformly distributed.
fn offset_of(digest: &Digest) -> usize {
    usize::from_str_radix(&digest.as_str()[..7], 16).unwrap_or(0)
}
