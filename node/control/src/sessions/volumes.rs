//! The part of a worker's session that manages volumes. The leader sends orders, which list the
//! volumes to delete, to grow, to measure and to export over NFS, and commits what the worker
//! confirms.

use std::{sync::Arc, time::Duration};

use fleet_model::{
    Command, State, Time,
    cluster::node::Role,
    command::{KeptCommand, VolumeCommand},
    data::kept::Released,
    data::volume::{Volume, size},
    ids::{NodeId, VolumeId},
};
use fleet_proto::internal::{GrowVolume, VolumeOrders, WorkerVolumes};
use fleet_wire::Wire;
use tokio::sync::watch;

use crate::{context::Context, errors::CommandError};

/// The delay before a confirmation is proposed again if it could not be committed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The orders that were last sent to a worker.
#[derive(Default)]
pub(super) struct SentVolumes(Option<VolumeOrders>);

impl SentVolumes {
    /// Returns the orders of `node`, or `None` if they are unchanged.
    pub(super) fn update(&mut self, state: &State, node: NodeId) -> Option<VolumeOrders> {
        let exported = state.volumes_on(node).filter(|v| state.is_exported(v));
        let export: Vec<u64> = exported.map(|volume| volume.id.0).collect();
        let clients = state.nodes_with(Role::Worker);
        let clients = clients.filter(|_| !export.is_empty());
        let unreleased = state.kept_volumes_on(node).filter(|k| k.released.is_none());
        let orders = Some(VolumeOrders {
            release: unreleased.map(|k| (k.volume.id.0, k.revision)).collect(),
            delete: state.volumes_to_delete(node).map(|id| id.0).collect(),
            nfs_clients: clients.map(|client| client.host().to_owned()).collect(),
            export,
            mirrored: (state.volumes_on(node))
                .filter(|it| state.mirror_of(it.id).is_some())
                .map(|it| it.id.0)
                .collect(),
            labels: super::found::labels(state, node),
            take_over: super::found::take_overs(state, node),
            grow: state.volumes_on(node).filter_map(growth_order).collect(),
        });
        if self.0 == orders {
            return None;
        }
        self.0.clone_from(&orders);
        orders
    }
}

fn growth_order(volume: &Volume) -> Option<GrowVolume> {
    let size = volume.size.as_ref()?;
    let is_wanted = !matches!(size.growth()?, size::Growth::Failed { .. });
    is_wanted.then(|| GrowVolume {
        volume_id: volume.id.0,
        size_bytes: size.bytes,
        request: size.request,
        offline: volume.is_growing_offline(),
    })
}

pub(super) fn size_reports(encoded: &[impl AsRef<[u8]>]) -> Arc<[size::Report]> {
    decode(encoded).into()
}

/// Skips the reports of a newer worker that this version cannot decode.
fn decode<T: Wire>(encoded: &[impl AsRef<[u8]>]) -> Vec<T> {
    encoded
        .iter()
        .filter_map(|it| T::decode(it.as_ref()).ok())
        .collect()
}

/// Commits the deletions and releases that the worker reports, for as long as the session lasts.
pub(super) async fn record_reports(
    context: &Context,
    node: NodeId,
    mut reports: watch::Receiver<WorkerVolumes>,
) {
    while reports.changed().await.is_ok() {
        let commands = commands(&context.local_state(), node, &reports.borrow_and_update());
        for command in commands {
            match context.propose(&command).await {
                Ok(_) | Err(CommandError::Rejected(_)) => {}
                Err(error) => {
                    tracing::warn!(%error, %node, "cannot record a report about volumes");
                    tokio::time::sleep(RETRY_DELAY).await;
                    reports.mark_changed();
                    break;
                }
            }
        }
    }
    // The worker ended its stream. The task that receives its reports ends the session.
    std::future::pending().await
}

/// Returns the commands for those parts of a report that the state still waits for.
fn commands(state: &State, node: NodeId, report: &WorkerVolumes) -> Vec<Command> {
    let ordered = state.volumes_to_delete(node);
    let volumes: Vec<_> = ordered
        .filter(|id| report.deleted.contains(&id.0))
        .collect();
    let deleted = (!volumes.is_empty()).then_some(VolumeCommand::Deleted { node, volumes });
    let released = report.released.iter().filter_map(|it| {
        let kept = state.kept_volumes.get(&VolumeId(it.volume_id))?;
        let is_awaited = kept.volume.node == Some(node) && kept.released.is_none();
        is_awaited.then_some(Command::Kept(KeptCommand::Release {
            volume: kept.volume.id,
            expected_revision: it.revision,
            released: Released {
                last_write: Time(it.last_write_unix_ms),
                used_bytes: it.used_bytes,
            },
        }))
    });
    released
        .chain(deleted.map(Command::Volume))
        .chain(layers(state, node, report))
        .collect()
}

fn layers(state: &State, node: NodeId, report: &WorkerVolumes) -> Option<Command> {
    let (running, mut ended) = (decode(&report.running_layers), decode(&report.ended_layers));
    ended.retain(|it| !state.keeps_layer(node, it));
    let is_new = !ended.is_empty() || state.nodes.get(&node)?.layers != running;
    is_new.then_some(Command::Kept(KeptCommand::RecordLayers {
        node,
        running,
        ended,
    }))
}
