//! Starts a new Raft log, with a higher log epoch: restores a backup, or recovers from the last
//! control node.
//!
//! Either command is the first of its log. A restore removes all former nodes, and a recovery the
//! other control nodes: they may have continued the old log, which must not mix with the new one.

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;

use super::{
    Code, Detail, Registration, Rejection, build, certificate, checks::find_node, node,
    system_actor,
};
use crate::{
    CauseKind, State,
    build::BuildStatus,
    cluster::{event, node::Role, trust::Trust},
    ids::{Digest, NodeId},
    maps::update,
    state::Origin,
    state::replay::Old,
};

/// A cluster restored from a backup.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ClusterRestore {
    /// Id of the new cluster.
    #[wire(1)]
    pub id: String,
    #[wire(2)]
    pub log_epoch: u64,
    /// Time of the last command in the backup.
    #[wire(3)]
    pub taken: crate::Time,
    /// The only node of the new cluster.
    #[wire(4)]
    pub first_node: Registration,
    /// The artefacts included in the backup.
    #[wire(5, with = binary_digests)]
    pub artefacts: BTreeSet<Digest>,
    /// The cluster begins paused, and loads its data by itself. A restore from a file does neither:
    /// the old machines often still exist then, with volumes that are newer than any snapshot.
    #[wire(20)]
    pub from_bucket: bool,
    /// The backup is the newest of its cluster, so the archives continue it. The user who chooses an
    /// earlier one wants the data of that time.
    #[wire(21)]
    pub with_archives: bool,
}

/// Encodes digests as 32 bytes instead of 64 digits, because one command contains thousands.
mod binary_digests {
    use fleet_wire::{Error, Field, Fields, Result, Value, Writer};

    use super::{BTreeSet, Digest};

    pub(super) fn write(digests: &BTreeSet<Digest>, number: u32, out: &mut Writer) {
        for hex in digests.iter().map(Digest::as_str) {
            let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap_or_default();
            let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
            bytes.write_present(number, out);
        }
    }

    pub(super) fn read(number: u32, fields: &Fields<'_>) -> Result<BTreeSet<Digest>> {
        let digest = |bytes: &Vec<u8>| {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            Digest::parse(&hex).ok_or_else(|| Error::invalid(hex))
        };
        Vec::read_field(number, fields)?
            .iter()
            .map(digest)
            .collect()
    }
}

/// A cluster recovered from one of its control nodes.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ClusterRecovery {
    #[wire(1)]
    pub log_epoch: u64,
    /// The node whose log the cluster continues.
    #[wire(2)]
    pub survivor: NodeId,
}

/// A recovery advances these counters by this amount: log indexes (the source of node, build and
/// release ids), frontend ids, incarnations, route versions and event numbers.
///
/// The lost nodes may have assigned numbers that the survivor never received, and a worker must not
/// see them reused. The gap covers almost three hours at 100 commands per second.
pub const RECOVERY_ID_GAP: u64 = 1_000_000;

pub(super) fn restore(state: &mut State, restored: ClusterRestore) -> Result<Detail, Rejection> {
    let ClusterRestore {
        id,
        log_epoch,
        taken,
        first_node,
        artefacts,
        from_bucket,
        with_archives,
    } = restored;
    refuse_if_epoch_has_begun(state, log_epoch)?;
    let origin = Origin {
        cluster: std::mem::replace(&mut state.cluster.id, id),
        index: state.index,
        taken,
        earlier: earlier_origins(state),
    };
    state.cluster.log_epoch = log_epoch;
    super::timer::skip_to_now(state);
    let message = format!(
        "cluster {} restored from a backup of cluster {}",
        state.cluster.name, origin.cluster
    );
    let event = event::cluster::restored(&origin.cluster, message);
    state.record(&system_actor(), None, state.cluster.id.clone(), event);
    state.cluster.origin = Some(origin);
    // The first node creates a new certificate authority. The old certificates are not trusted.
    state.trust = Trust::default();
    super::token::end_sign_ins(state);
    certificate::reset_after_restore(state);
    // The listed backups are on the nodes of the old cluster.
    state.backups.last = None;
    state.backups.retained.clear();
    let all_nodes: BTreeSet<NodeId> = state.nodes.keys().copied().collect();
    super::job::cancel_pending(state);
    node::forget(state, &all_nodes);
    distrust_resources(state);
    let first_node = node::register(state, first_node, &system_actor())?;
    for digest in &artefacts {
        build::record_copy(state, digest, first_node)?;
    }
    fail_builds_without_replicas(state);
    build::complete_all(state);
    state.cluster.paused = from_bucket;
    state.cluster.pending_data.clear();
    if from_bucket {
        super::pending_data::record_all(state, with_archives);
    }
    super::offsite::reset_after_restore(state);
    Ok(Detail::Node(first_node))
}

/// Their ids identify the volume directories that fleet 0.2.0 has left without a label.
fn earlier_origins(state: &State) -> Vec<Origin> {
    const MAX_ORIGINS: usize = 16;
    let origins = state.cluster.origins().take(MAX_ORIGINS);
    let origins = origins.filter(|_| !state.replays(Old::ONE_ORIGIN));
    let flat = |origin: &Origin| Origin {
        earlier: Vec::new(),
        ..origin.clone()
    };
    origins.map(flat).collect()
}

pub(super) fn recover(
    state: &mut State,
    recovered: &ClusterRecovery,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let ClusterRecovery {
        log_epoch,
        survivor,
    } = *recovered;
    refuse_if_epoch_has_begun(state, log_epoch)?;
    let name = find_node(state, survivor)?.name.clone();
    let others: BTreeSet<NodeId> = state
        .nodes_with(Role::Control)
        .map(|node| node.id)
        .filter(|id| *id != survivor)
        .collect();
    let names = Vec::from_iter(others.iter().map(|id| state.nodes[id].name.clone()));
    state.cluster.log_epoch = log_epoch;
    super::timer::skip_to_now(state);
    advance_counters(state);
    let message = format!(
        "the cluster was recovered from node {name} after losing its \
             quorum; removed: {}",
        if names.is_empty() {
            "no nodes".to_owned()
        } else {
            names.join(", ")
        }
    );
    let event = event::cluster::recovered(&name, message);
    state.record(actor, None, state.cluster.id.clone(), event);
    super::job::cancel_pending(state);
    super::moves::abandon_all(state);
    node::forget(state, &others);
    super::protection::mirrors::distrust_all(state);
    distrust_resources(state);
    fail_builds_without_replicas(state);
    build::complete_all(state);
    Ok(Detail::Node(survivor))
}

/// Advances the counters in the state. The log index is advanced when the new log is created.
fn advance_counters(state: &mut State) {
    state.route_version += RECOVERY_ID_GAP;
    state.next_id += RECOVERY_ID_GAP;
    state.next_event += RECOVERY_ID_GAP;
    update(&mut state.loaded, |loaded| {
        update(&mut loaded.slots, |slot| {
            slot.incarnation += RECOVERY_ID_GAP
        });
    });
}

/// Rejects an epoch that has already begun, for example when the command is repeated after a crash.
fn refuse_if_epoch_has_begun(state: &State, log_epoch: u64) -> Result<(), Rejection> {
    if state.cluster.id.is_empty() {
        return Err(Rejection::new(
            Code::NotInitialised,
            "there is no cluster in this log".to_owned(),
        ));
    }
    if log_epoch <= state.cluster.log_epoch {
        return Err(Rejection::stale("the log epoch"));
    }
    Ok(())
}

/// Marks builds as failed if any of their files is no longer stored on a node. An upload of the
/// same content restores them.
fn fail_builds_without_replicas(state: &mut State) {
    let mut lost = 0_usize;
    update(&mut state.builds, |build| {
        if build.copies() == 0 && !matches!(build.status, BuildStatus::Failed { .. }) {
            build::mark_failed(build, CauseKind::LostArtefact.into());
            (build.updated, build.revision) = (state.now, state.index);
            lost += 1;
        }
    });
    if lost > 0 {
        let message = format!("no copy is left of the artefacts of {lost} builds");
        let event = event::build::artefacts_lost(lost, message);
        state.record(&system_actor(), None, "artefacts", event);
    }
}

fn distrust_resources(state: &mut State) {
    for key in state.resources.clone().keys() {
        super::resource::distrust(state, key);
    }
}
