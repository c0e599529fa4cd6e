//! Copies the blobs of a backup from the bucket into the store of this node.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    sync::Arc,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use fleet_blobs::{Digest, MAX_ARTEFACT_BYTES, Store, store::Upload};
use fleet_model::{State, cluster::node::Role};
use fleet_offsite::{Blob, Listed, Repository};
use fleet_proto::v1::{
    BucketRestoreProgress, BucketRestoreResponse, bucket_restore_response::Part,
};
use fleet_supervisor::disk::create_private_dir;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;
use tonic::Status;

use crate::{Agent, membership::MembershipError, restore::blocking};

/// Hides the latency of the many small layers of images.
const CONCURRENT_BLOBS: usize = 4;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Download<'a> {
    repository: &'a Repository,
    backup: &'a Listed,
    store: Store,
    /// The blobs that no earlier attempt has stored.
    blobs: Vec<Blob>,
    done_bytes: Arc<AtomicU64>,
}

impl<'a> Download<'a> {
    pub(super) fn new(
        agent: &Agent,
        repository: &'a Repository,
        backup: &'a Listed,
        blobs: &[Blob],
    ) -> Result<Self, MembershipError> {
        // Private from the start, because the blobs contain the dumps of databases.
        let directory = agent.paths.blobs();
        create_private_dir(&directory).map_err(MembershipError::FirstStart)?;
        let store = Store::open(&directory, MAX_ARTEFACT_BYTES)?;
        let blobs = blobs.iter().filter(|blob| !store.has(&blob.digest));
        Ok(Self {
            repository,
            backup,
            blobs: blobs.cloned().collect(),
            store,
            done_bytes: Arc::default(),
        })
    }

    fn total_bytes(&self) -> u64 {
        self.blobs.iter().map(|blob| blob.size).sum()
    }

    /// A worker also loads the data. Only its compressed size is known, which is a lower bound.
    pub(super) fn check_space(&self, agent: &Agent, state: &State) -> Result<(), MembershipError> {
        let data = match agent.settings.roles.has(Role::Worker) {
            true => compressed_data_bytes(state),
            false => 0,
        };
        Ok(self.store.ensure_space(self.total_bytes() + data)?)
    }

    /// Returns the blobs that are missing or damaged in the bucket, with a sentence about each. They
    /// do not end the restore, because another attempt would find the same.
    pub(super) async fn run(
        self,
        responses: &mpsc::Sender<Result<BucketRestoreResponse, Status>>,
    ) -> Result<BTreeMap<Digest, String>, MembershipError> {
        let copies = stream::iter(self.blobs.clone()).map(|blob| self.copy(blob));
        let damaged = copies.buffer_unordered(CONCURRENT_BLOBS);
        let damaged = damaged.try_filter_map(async |damage| Ok(damage));
        let mut damaged = std::pin::pin!(damaged.try_collect());
        let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
        loop {
            // A client that is behind gets a later report instead.
            let _ = responses.try_send(Ok(self.progress()));
            tokio::select! {
                damaged = &mut damaged => return damaged,
                _ = ticks.tick() => {}
            }
        }
    }

    fn progress(&self) -> BucketRestoreResponse {
        let part = Some(Part::Progress(BucketRestoreProgress {
            backup: self.backup.to_string(),
            total_bytes: self.total_bytes(),
            done_bytes: self.done_bytes.load(Ordering::Relaxed),
        }));
        BucketRestoreResponse { part }
    }

    async fn copy(&self, blob: Blob) -> Result<Option<(Digest, String)>, MembershipError> {
        let mut upload = self.store.begin_upload()?;
        upload.raise_size_limit(blob.size);
        let done_bytes = self.done_bytes.clone();
        let (cluster, sink) = (&self.backup.cluster_id, Sink { upload, done_bytes });
        match self.repository.read_blob(cluster, &blob.digest, sink).await {
            Ok(sink) => blocking(move || Ok(sink.upload.finish(Some(&blob.digest))?)).await?,
            Err(error) if error.is_damage() => {
                return Ok(Some((
                    blob.digest,
                    format!("{}: {error}", blob.description),
                )));
            }
            Err(error) => return Err(error.into()),
        };
        Ok(None)
    }
}

fn compressed_data_bytes(state: &State) -> u64 {
    let keys = state.environments.keys();
    let sources = keys.flat_map(|key| {
        state
            .snapshot_sources(key)
            .into_iter()
            .map(move |s| (key, s.name))
    });
    let size = |(key, name)| {
        let part = state.last_good_snapshot(key, &name)?.part(&name)?;
        Some(part.data.as_ref()?.blob.size)
    };
    sources.filter_map(size).sum()
}

struct Sink {
    upload: Upload,
    done_bytes: Arc<AtomicU64>,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.upload.write(bytes);
        written.map_err(|error| io::Error::other(format!("{:#}", anyhow::Error::from(error))))?;
        self.done_bytes
            .fetch_add(bytes.len() as u64, Ordering::Relaxed);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
