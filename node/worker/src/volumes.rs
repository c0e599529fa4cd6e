//! Executes the leader's orders to delete and export volumes, and reports the volumes of this node.

pub(crate) mod service;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use fleet_local::config::Identity;
use fleet_model::ids::VolumeId;
use fleet_proto::internal::{VolumeStatus, WorkerVolumes};
use tokio::{sync::watch, time::timeout};

use crate::{
    error::{VolumeError, blocking, chain},
    nfs::{self, server::Exports},
    runtime::Runtime,
    volume_store::Store,
};

/// The interval for retrying deletions and noticing new and missing volumes.
const INTERVAL: Duration = Duration::from_secs(2);

/// A volume is measured again after [`MEASURE_PAUSE`] times the duration of the last measurement, so
/// that a large one costs no more than a small one, but not sooner than this.
const MIN_MEASURE_INTERVAL: Duration = Duration::from_secs(10);
const MEASURE_PAUSE: u32 = 200;

/// The session's connection to the tasks that manage volumes. They end when it is dropped.
#[derive(Clone, Default)]
pub(crate) struct Volumes {
    /// The volumes to delete.
    pub(crate) orders: watch::Sender<Vec<u64>>,
    pub(crate) exports: watch::Sender<Exports>,
    pub(crate) report: watch::Sender<WorkerVolumes>,
}

impl Volumes {
    pub(crate) fn start(runtime: Arc<Runtime>, node: &Identity) -> Self {
        let volumes = Self::default();
        let (orders, report) = (&volumes.orders, &volumes.report);
        tokio::spawn(measure(
            runtime.volumes(),
            orders.subscribe(),
            report.clone(),
        ));
        let (file, exports) = (nfs::server::file_of(node), volumes.exports.subscribe());
        tokio::spawn(nfs::server::serve(runtime.volumes(), file, exports));
        tokio::spawn(delete(runtime, orders.subscribe(), report.clone()));
        volumes
    }
}

async fn delete(
    runtime: Arc<Runtime>,
    mut orders: watch::Receiver<Vec<u64>>,
    report: watch::Sender<WorkerVolumes>,
) {
    let store = runtime.volumes();
    if let Err(error) = blocking(move || store.remove_leftovers()).await {
        tracing::warn!(%error, "cannot remove the temporary files of volumes");
    }
    let mut deleted = BTreeSet::new();
    loop {
        let ordered = orders.borrow_and_update().clone();
        deleted.retain(|id| ordered.contains(id));
        for id in ordered {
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
                    tracing::warn!(volume = id, error = %chain(&error), "cannot delete a volume")
                }
            }
        }
        report.send_if_modified(|it| update(&mut it.deleted, deleted.iter().copied().collect()));
        if let Ok(Err(_closed)) = timeout(INTERVAL, orders.changed()).await {
            return;
        }
    }
}

async fn measure(
    store: Arc<Store>,
    mut orders: watch::Receiver<Vec<u64>>,
    report: watch::Sender<WorkerVolumes>,
) {
    let mut meter = Meter {
        store,
        readings: BTreeMap::new(),
    };
    loop {
        let volumes;
        (volumes, meter) = blocking(move || (meter.statuses(), meter)).await;
        report.send_if_modified(|it| update(&mut it.volumes, volumes));
        if let Ok(Err(_closed)) = timeout(INTERVAL, orders.changed()).await {
            return;
        }
    }
}

/// Returns whether the value has changed.
fn update<T: PartialEq>(value: &mut T, new: T) -> bool {
    std::mem::replace(value, new) != *value
}

struct Meter {
    store: Arc<Store>,
    /// The bytes that each volume uses, and when to measure it again.
    readings: BTreeMap<VolumeId, (Option<u64>, Instant)>,
}

impl Meter {
    fn statuses(&mut self) -> Vec<VolumeStatus> {
        let ids = self.store.list();
        self.readings.retain(|id, _| ids.contains(id));
        ids.into_iter().map(|id| self.status(id)).collect()
    }

    fn status(&mut self, id: VolumeId) -> VolumeStatus {
        let (directory, start) = (self.store.open(id), Instant::now());
        let (used_bytes, due) = self.readings.entry(id).or_insert((None, start));
        match &directory {
            Ok(_) if start < *due => {}
            Ok(directory) => {
                *used_bytes = fleet_images::tree::used_bytes(directory).ok();
                *due = start + (start.elapsed() * MEASURE_PAUSE).max(MIN_MEASURE_INTERVAL);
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
