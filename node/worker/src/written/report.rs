//! Reports the writable layers that have data.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use fleet_model::{data::kept::KEPT_FOR, ids::FrontendId, written::Layer};
use fleet_proto::internal::WorkerVolumes;
use fleet_supervisor::Client;
use fleet_wire::Wire as _;
use rustix::time::{ClockId, clock_gettime};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{LABEL, WritableLayers, ended_in};
use crate::error::blocking;

/// The shortest pause between two scans.
const INTERVAL: Duration = Duration::from_secs(5);
/// The pause is at least this multiple of the CPU time of the last scan, which is 0.5 % of a core.
const PAUSE_FACTOR: u32 = 200;
/// For each list, so that both fit into one command.
const MAX_BYTES: usize = 128 << 10;
/// On a full disk, the leader has this long to record a layer.
const RECORDED_WITHIN: Duration = Duration::from_secs(60);

pub(crate) async fn report(
    layers: Arc<WritableLayers>,
    supervisor: Client,
    report: watch::Sender<WorkerVolumes>,
) {
    let (mut scanned, mut next_scan) = (BTreeMap::new(), Instant::now());
    while Arc::strong_count(&layers) > 1 {
        let own = layers.clone();
        let (running, ended, emptied);
        (running, ended, emptied, scanned, next_scan) = blocking(move || {
            let mut emptied = Vec::new();
            if next_scan <= Instant::now() {
                let start = cpu_time();
                emptied = own.empty_large_logs();
                scanned = own
                    .containers()
                    .filter_map(|id| Some((id, own.scan(id)?.0)))
                    .collect();
                next_scan =
                    Instant::now() + INTERVAL.max(cpu_time().saturating_sub(start) * PAUSE_FACTOR);
            }
            // In this order, a layer that moves meanwhile is in exactly one list.
            scanned.retain(|id, _| own.keeper(*id).join("upper").exists());
            let ended = own.unrecorded();
            scanned.retain(|_, layer: &mut Layer| ended.iter().all(|it| it.id != layer.id));
            (
                encode(largest(&scanned)),
                encode(ended),
                emptied,
                scanned,
                next_scan,
            )
        })
        .await;
        report.send_if_modified(|it| {
            let is_new = (&it.running_layers, &it.ended_layers) != (&running, &ended);
            (it.running_layers, it.ended_layers) = (running, ended);
            is_new
        });
        for log in emptied {
            log.announce(&supervisor).await;
        }
        let _ = timeout(INTERVAL, layers.kept.notified()).await;
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime)
        .try_into()
        .unwrap_or_default()
}

/// Returns one layer for each service and release. Sizes are rounded to 3 %, so that few writes cause a commit.
fn largest(all: &BTreeMap<FrontendId, Layer>) -> Vec<Layer> {
    let round = |it: &Layer| {
        let dropped_bits = it
            .changed_bytes
            .checked_ilog2()
            .unwrap_or(0)
            .saturating_sub(5);
        Layer {
            changed_bytes: it.changed_bytes >> dropped_bits << dropped_bits,
            ..it.clone()
        }
    };
    let (mut all, mut seen) = (
        Vec::from_iter(all.values().filter(|it| !it.is_of_job).map(round)),
        BTreeSet::new(),
    );
    all.sort_by_key(|it| Reverse((it.changed_bytes, it.paths.len())));
    all.retain(|it| seen.insert((it.release.clone(), it.service.clone())));
    all
}

fn encode(layers: Vec<Layer>) -> Vec<Bytes> {
    let mut total = 0;
    let encoded = layers.into_iter().map(|it| Bytes::from(it.encode()));
    Vec::from_iter(encoded.take_while(|it| {
        total += it.len();
        total <= MAX_BYTES
    }))
}

impl WritableLayers {
    /// Returns the ended layers that the leader has not taken over. The leader may be out of
    /// reach, so this also deletes them at the end of their period, or for a full disk.
    fn unrecorded(&self) -> Vec<Layer> {
        let root = self.ended_root();
        let mut all = Vec::from_iter(ended_in(&root).map(|it| it.0));
        all.sort_by_key(|it| it.id);
        all.retain(|layer| {
            let directory = root.join(layer.id.to_string());
            let age = directory
                .join(LABEL)
                .metadata()
                .ok()
                .and_then(|it| it.modified().ok()?.elapsed().ok());
            let is_full = fleet_images::space::measure(&root).is_ok_and(|it| it.shortage() > 0);
            let stays = age
                < Some(if is_full {
                    RECORDED_WITHIN
                } else {
                    KEPT_FOR.into()
                });
            if !stays {
                let result = fs::remove_dir_all(&directory);
                tracing::warn!(
                    ?layer,
                    ?result,
                    "deleting written files that the cluster has not recorded"
                );
            }
            stays
        });
        all
    }
}
