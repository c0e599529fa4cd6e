//! Deletes volumes and exports them over NFS as the leader requests, and reports the volumes of
//! this node.

mod copy;
mod found;
mod kept;
mod mirror;
mod pipe;
mod service;
mod sizes;
mod status;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use fleet_local::config::Identity;
use fleet_model::ids::VolumeId;
use fleet_proto::internal::{
    GrowVolume, VolumeStatus, WorkerVolumes, node_volumes_server::NodeVolumesServer,
};
use tokio::{sync::watch, time::timeout};

use crate::{
    error::{VolumeError, blocking, error_chain},
    nfs::{self, server::Exports},
    runtime::Runtime,
    volume_store::{self, Store},
};

/// The interval for retrying deletions and noticing new and missing volumes.
const INTERVAL: Duration = Duration::from_secs(2);

/// The shortest interval between two measurements of a volume's size.
const MIN_MEASURE_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between two measurements is at least this multiple of the duration of the last
/// measurement, so that measuring a volume takes at most 0.5 % of the time.
const MEASURE_INTERVAL_FACTOR: u32 = 200;

/// The channels between the worker's session with the leader and the tasks that manage volumes. The
/// tasks end when all clones of this struct are dropped.
#[derive(Clone, Default)]
pub(crate) struct Volumes {
    /// The volumes to delete.
    pub(crate) deletions: watch::Sender<Vec<u64>>,
    pub(crate) growths: watch::Sender<Vec<GrowVolume>>,
    /// The kept volumes to measure, each with its revision.
    pub(crate) releases: watch::Sender<BTreeMap<u64, u64>>,
    pub(crate) exports: watch::Sender<Exports>,
    exported: watch::Sender<Option<Vec<u64>>>,
    pub(crate) found: found::Found,
    pub(crate) fences: watch::Sender<crate::runtime::mirrors::Fences>,
    pub(crate) report: watch::Sender<WorkerVolumes>,
}

impl Volumes {
    pub(crate) fn start(runtime: Arc<Runtime>, node: &Identity) -> Self {
        let volumes = Self {
            found: found::Found::start(runtime.volumes()),
            fences: runtime.fences.clone(),
            ..Self::default()
        };
        let (deletions, report) = (&volumes.deletions, &volumes.report);
        tokio::spawn(measure(
            runtime.volumes(),
            deletions.subscribe(),
            report.clone(),
        ));
        let (file, exports) = (nfs::server::exports_file(node), volumes.exports.subscribe());
        tokio::spawn(nfs::server::serve(
            runtime.volumes(),
            file,
            exports,
            volumes.exported.clone(),
        ));
        let growths = volumes.growths.subscribe();
        tokio::spawn(sizes::run(runtime.clone(), growths, report.clone()));
        let releases = volumes.releases.subscribe();
        tokio::spawn(kept::release(runtime.clone(), releases, report.clone()));
        tokio::spawn(crate::written::report(
            runtime.layers.clone(),
            runtime.supervisor.clone(),
            report.clone(),
        ));
        tokio::spawn(delete(runtime, deletions.subscribe(), report.clone()));
        volumes
    }

    pub(crate) fn service(&self, runtime: Arc<Runtime>) -> NodeVolumesServer<service::Service> {
        let exported = self.exported.subscribe();
        NodeVolumesServer::new(service::Service { runtime, exported })
    }
}

async fn delete(
    runtime: Arc<Runtime>,
    mut deletions: watch::Receiver<Vec<u64>>,
    report: watch::Sender<WorkerVolumes>,
) {
    let store = runtime.volumes();
    if let Err(error) = blocking(move || store.remove_leftovers()).await {
        tracing::warn!(%error, "cannot remove the temporary files of volumes");
    }
    let mut deleted = BTreeSet::new();
    loop {
        let requested = deletions.borrow_and_update().clone();
        deleted.retain(|id| requested.contains(id));
        for id in requested {
            if deleted.contains(&id) {
                continue;
            }
            match runtime.delete_volume(VolumeId(id)).await {
                Ok(()) => {
                    tracing::info!(volume = id, "deleted a volume");
                    deleted.insert(id);
                }
                Err(VolumeError::InUse { .. }) => {}
                Err(error) => {
                    tracing::warn!(volume = id, error = %error_chain(&error), "cannot delete a volume")
                }
            }
        }
        // In one report with the deletions, so that the leader never deletes more for a shortage
        // that they have ended.
        let store = runtime.volumes();
        let disk = blocking(move || fleet_images::space::measure(store.root())).await;
        let shortage = disk.map_or(0, |disk| disk.shortage());
        report.send_if_modified(|it| {
            update(&mut it.deleted, deleted.iter().copied().collect())
                | update(&mut it.shortage_bytes, shortage)
        });
        if let Ok(Err(_closed)) = timeout(INTERVAL, deletions.changed()).await {
            return;
        }
    }
}

async fn measure(
    store: Arc<Store>,
    mut deletions: watch::Receiver<Vec<u64>>,
    report: watch::Sender<WorkerVolumes>,
) {
    let mut meter = DiskUsageMeter {
        store,
        readings: BTreeMap::new(),
    };
    loop {
        let volumes;
        (volumes, meter) = blocking(move || (meter.statuses(), meter)).await;
        report.send_if_modified(|it| update(&mut it.volumes, volumes));
        if let Ok(Err(_closed)) = timeout(INTERVAL, deletions.changed()).await {
            return;
        }
    }
}

/// Returns whether the value has changed.
fn update<T: PartialEq>(value: &mut T, new: T) -> bool {
    std::mem::replace(value, new) != *value
}

struct DiskUsageMeter {
    store: Arc<Store>,
    /// The bytes that each volume uses, and when to measure it again.
    readings: BTreeMap<VolumeId, (Option<u64>, Instant)>,
}

impl DiskUsageMeter {
    fn statuses(&mut self) -> Vec<VolumeStatus> {
        let ids = self.store.list();
        self.readings.retain(|id, _| ids.contains(id));
        ids.into_iter().map(|id| self.status(id)).collect()
    }

    fn status(&mut self, id: VolumeId) -> VolumeStatus {
        let (directory, start) = (self.store.find(id), Instant::now());
        let (used_bytes, measure_at) = self.readings.entry(id).or_insert((None, start));
        match &directory {
            Ok(_) if start < *measure_at => {}
            Ok(directory) => {
                *used_bytes = volume_store::used_bytes(directory);
                if let Some(Err(error)) = self
                    .store
                    .file_system(id)
                    .map(|it| it.restore_reservation())
                {
                    tracing::debug!(volume = id.0, %error, "cannot reserve the space of a volume again");
                }
                *measure_at =
                    start + (start.elapsed() * MEASURE_INTERVAL_FACTOR).max(MIN_MEASURE_INTERVAL);
            }
            Err(_) => *used_bytes = None,
        }
        VolumeStatus {
            volume_id: id.0,
            used_bytes: *used_bytes,
            missing: matches!(directory, Err(VolumeError::Missing { .. })),
        }
    }
}
