//! `fleetd verify-backup`: reads a whole backup from a bucket, and stores nothing. It is a process
//! of its own, so it needs no cluster, no running daemon and no root. Its protocol is in
//! `internal/verify.proto`.

mod archive;

use std::{
    collections::BTreeMap,
    io::{self, Read as _, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use fleet_offsite::{Error, Repository};
use fleet_proto::{
    internal::{VerifyError, VerifyProgress},
    v1,
};
use futures::future::BoxFuture;
use prost::Message as _;
use tonic::Status;

use super::{settings, summary::Opened};
use crate::store::sink::Sink;

pub const COMMAND: &str = fleet_proto::VERIFY_BACKUP;

const MAX_INPUT_BYTES: u64 = 1 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// # Errors
/// If the standard streams fail. That also ends the work when `fleet` has been killed.
pub fn run() -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async {
        let mut input = Vec::new();
        io::stdin().take(MAX_INPUT_BYTES).read_to_end(&mut input)?;
        let source = v1::BackupSource::decode(&input[..])?;
        let (read, total) = (Arc::new(AtomicU64::new(0)), AtomicU64::new(0));
        let mut work = Box::pin(verify(&source, &read, &total));
        loop {
            let result = tokio::time::timeout(PROGRESS_INTERVAL, &mut work)
                .await
                .ok();
            let mut progress = VerifyProgress {
                read_bytes: read.load(Ordering::Relaxed),
                total_bytes: total.load(Ordering::Relaxed),
                ..VerifyProgress::default()
            };
            let has_ended = result.is_some();
            match result.transpose() {
                Ok(backup) => progress.backup = backup,
                Err(error) => progress.error = Some(to_message(&error.into())),
            }
            send(&progress)?;
            if has_ended {
                return Ok(());
            }
        }
    })
}

async fn verify(
    source: &v1::BackupSource,
    read: &Arc<AtomicU64>,
    total: &AtomicU64,
) -> Result<v1::BackupSummary, Error> {
    let repository = Repository::open(source)?;
    let listed = repository.find(&source.backup).await?;
    let backup = Opened::read(&repository, listed.clone()).await?;
    // Every backup has this secret, and the same key encrypts the certificates and passwords.
    if settings::recovery_key(&backup.cluster_key, &backup.state).is_none() {
        return Err(Error::Damaged {
            object: listed.to_string(),
            cause: "its cluster key does not decrypt its state".to_owned(),
        });
    }
    let blobs = &backup.contents.blobs;
    // A restore of an earlier backup reads no archive, and the cluster may have deleted parts of it.
    let (is_last, mut archives) = (repository.is_last(&listed).await?, Vec::new());
    for resource in backup.state.resources.values().filter(|_| is_last) {
        for archive in resource
            .archives
            .all
            .iter()
            .filter(|it| it.period().is_some())
        {
            archives.push((
                &resource.key,
                archive::Stored::list(&repository, archive).await?,
            ));
        }
    }
    let sizes = blobs.iter().map(|blob| blob.size);
    total.store(
        sizes.chain(archives.iter().map(|(_, it)| it.bytes())).sum(),
        Ordering::Relaxed,
    );
    let mut unreadable = BTreeMap::new();
    for blob in blobs {
        let read = read.clone();
        let count = Sink(move |bytes: &[u8]| {
            read.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            io::Result::Ok(())
        });
        match repository
            .read_blob(&listed.cluster_id, &blob.digest, count)
            .await
        {
            Ok(_) => {}
            Err(error) if error.is_damage() => {
                unreadable.insert(blob.digest.clone(), error);
            }
            Err(error) => return Err(error),
        }
    }
    let (mut archived, mut faults) = (BTreeMap::new(), Vec::new());
    for (key, stored) in archives {
        let progress = |bytes| _ = read.fetch_add(bytes, Ordering::Relaxed);
        let result = stored.check(&repository, progress).await?;
        archived.insert(key, result.as_ref().ok().copied());
        let found = result.err().into_iter().flatten();
        faults.extend(found.map(|it| {
            format!(
                "archive of resource {} of {}: {it}",
                key.name, key.environment
            )
        }));
    }
    let mut summary = backup.summary(&unreadable, |it| *archived.get(&it.key)?);
    summary.faults.extend(faults);
    Ok(summary)
}

fn to_message(status: &Status) -> VerifyError {
    VerifyError {
        code: status.code().into(),
        message: status.message().to_owned(),
        details: status.details().to_vec().into(),
    }
}

fn send(progress: &VerifyProgress) -> anyhow::Result<()> {
    let (message, mut out) = (progress.encode_to_vec(), io::stdout().lock());
    out.write_all(&u32::try_from(message.len())?.to_be_bytes())?;
    out.write_all(&message)?;
    Ok(out.flush()?)
}
