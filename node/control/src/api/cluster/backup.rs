//! Streams a backup to a client, and converts the backup schedule and the list of backups for the
//! API.
//!
//! A backup contains the replicated state and, optionally, the artefacts.

use std::sync::Arc;

use fleet_blobs::Object;
use fleet_model::{
    State,
    build::{Build, BuildStatus},
    cluster::backup::{DEFAULT_KEPT, Schedule},
    rules,
    time::Millis,
};
use fleet_proto::v1::{self, backup_response::Part};
use fleet_trust::hex;
use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{
    api::{instant, non_empty, or_empty, resolve},
    blobs::copies,
    context::Context,
    errors::failed_precondition,
    store::{backup::BackupContents, coverage, sink},
};

/// The number of messages buffered for a slow client.
const QUEUE_CAPACITY: usize = 8;

pub(super) type Parts = ReceiverStream<Result<v1::BackupResponse, Status>>;

/// Starts a backup of the current state, and streams it while it is written.
pub(super) async fn take(context: &Arc<Context>, with_artefacts: bool) -> Result<Parts, Status> {
    // Pause garbage collection, because builds can be deleted while their artefacts are being sent.
    let pause = with_artefacts.then(|| context.blobs.pause_collection());
    let state = context.quorum_read().await?;
    let artefacts = match with_artefacts {
        true => Some(fetch_artefacts(context, &state).await?),
        false => None,
    };
    let contents = BackupContents {
        artefacts,
        ..context.backup_of(state, context.now())
    };
    let (parts, stream) = mpsc::channel(QUEUE_CAPACITY);
    let store = context.blobs.clone();
    tokio::task::spawn_blocking(move || {
        let _pause = pause;
        let header = contents.header();
        let head = v1::BackupHead {
            cluster_id: header.cluster_id.clone(),
            index: header.index,
            taken: Some(instant(contents.taken)),
            state_hash: hex(&header.state_hash),
            artefacts: header.artefacts,
            artefact_bytes: header.artefact_bytes,
            coverage: Some(coverage::to_api(&contents.coverage())),
        };
        // The client can disconnect at any time.
        if parts.blocking_send(Ok(part(Part::Head(head)))).is_err() {
            return;
        }
        let (mut bytes, mut hash) = (0, Sha256::new());
        let out = sink::chunked(|chunk| {
            bytes += chunk.len() as u64;
            hash.update(&chunk);
            parts.blocking_send(Ok(part(Part::Chunk(chunk)))).is_ok()
        });
        let last = match contents.write(&header, &store, out).map(drop) {
            Ok(()) => {
                let sha256 = hex(&hash.finalize());
                Ok(part(Part::Tail(v1::BackupTail { bytes, sha256 })))
            }
            Err(error) => Err(Status::aborted(format!("{:#}", anyhow::Error::from(error)))),
        };
        let _ = parts.blocking_send(last);
    });
    Ok(ReceiverStream::new(stream))
}

/// Copies the blobs of all builds that have not failed and of all usable snapshots onto this node,
/// and returns the list.
async fn fetch_artefacts(context: &Context, state: &State) -> Result<Vec<Object>, Status> {
    let usable = |build: &&Build| !matches!(build.status, BuildStatus::Failed { .. });
    let blobs = state.builds.values().filter(usable).flat_map(Build::blobs);
    let blobs = blobs.map(|(digest, size, _)| (digest, size));
    let snapshots = state.snapshots.values().filter(|s| s.is_usable());
    let snapshots = snapshots.flat_map(|snapshot| snapshot.blobs());
    let mut objects: Vec<Object> = blobs
        .chain(snapshots.map(|blob| (&blob.digest, blob.size)))
        .map(|(digest, size)| Object {
            digest: digest.clone(),
            size,
        })
        .collect();
    objects.sort();
    objects.dedup_by(|a, b| a.digest == b.digest);
    for object in &mut objects {
        if !context.blobs.has(&object.digest) {
            let fetched = copies::fetch(context, state, &object.digest).await;
            fetched.map_err(|error| missing(object, &error))?;
        }
        // Use the size of the local copy, because copies of an image layer can differ in size.
        if let Ok(Some(size)) = context.blobs.size(&object.digest) {
            object.size = size;
        }
    }
    Ok(objects)
}

fn missing(object: &Object, error: &copies::CopyError) -> Status {
    let message = format!("artefact {} could not be fetched: {error}", object.digest);
    let hint = "a backup without --with-artefacts does not need it";
    failed_precondition("NO_ARTEFACT", message, hint)
}

fn part(part: Part) -> v1::BackupResponse {
    v1::BackupResponse { part: Some(part) }
}

pub(super) fn schedule(schedule: v1::BackupSchedule) -> Schedule {
    Schedule {
        every: Millis(schedule.every_ms),
        keep: match schedule.keep {
            0 => DEFAULT_KEPT,
            keep => keep,
        },
        directory: non_empty(schedule.directory),
    }
}

pub(super) fn list(state: &State) -> v1::ListBackupsResponse {
    let backups = &state.backups;
    let last = backups.last.as_ref();
    let to_api = |file: &fleet_model::cluster::backup::BackupFile| v1::TakenBackup {
        index: file.index,
        taken: Some(instant(file.at)),
        node_id: file.node.0,
        node: resolve::node_name(state, file.node),
        path: file.path.clone(),
        bytes: file.bytes,
        state_hash: file.hash.clone(),
    };
    v1::ListBackupsResponse {
        schedule: backups
            .schedule
            .as_ref()
            .map(|schedule| v1::BackupSchedule {
                every_ms: schedule.every.0,
                keep: schedule.keep,
                directory: schedule.directory.clone().unwrap_or_default(),
            }),
        next: backups
            .next_backup_at()
            .map(|at| instant(at.max(state.now))),
        failure: or_empty(last.and_then(|last| last.failure.as_ref())),
        backups: backups.retained.iter().map(to_api).collect(),
        coverage: Some(coverage::to_api(&rules::coverage::of(state, |_| false))),
        has_bucket: backups.offsite.is_some(),
    }
}
