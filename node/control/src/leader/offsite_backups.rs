//! Uploads backups to the bucket. `fleet_model::rules::offsite` decides when, and with which blobs.
//!
//! An attempt can be interrupted anywhere. Its blobs are invisible until the backup object refers
//! to them, and the next attempt, on any leader, uploads only those that the bucket lacks.

use std::{collections::BTreeSet, fs::File, sync::Arc, time::Duration};

use fleet_blobs::receive::blocking;
use fleet_model::{
    State, Time,
    cluster::offsite::{Attempt, Offsite, Upload},
    command::OffsiteCommand,
    ids::Digest,
    rules::{archives, coverage, offsite},
    time::Millis,
};
use fleet_offsite::{Backup, Blob, Contents, Error, Listed, Repository};

use crate::{
    blobs::copies,
    context::{
        Context,
        periodic::{self, RETRY_DELAY},
    },
    errors::with_causes,
    offsite::{settings, summary},
};

/// The rest is pruned after the next backup.
const PRUNING_TIMEOUT: Duration = Duration::from_secs(600);
/// The number of gaps that the state and the event name.
const NAMED_GAPS: usize = 5;

pub(crate) async fn run(context: Arc<Context>) {
    periodic::run_when_due(context, |state, _| offsite::next_backup_at(state), take).await;
}

/// Takes a backup and commits the result. Returns the delay before the next check.
async fn take(context: &Context, state: State, now: Time) -> Duration {
    // Early in a restore, the state has the id, and so the directory, of the old cluster.
    let Some(offsite) = offsite::active(&state).filter(|_| context.is_own_cluster(&state)) else {
        return RETRY_DELAY;
    };
    let attempt = offsite::attempt(&state, now);
    let (mut leadership, mut states) = (context.consensus.leadership(), context.state.clone());
    let term = context.term();
    let has_changed =
        |new: &State| offsite::active(new).is_none_or(|it| it.revision != offsite.revision);
    let result = tokio::select! {
        result = Box::pin(back_up(context, &state, offsite, attempt.clone())) => Some(result),
        _ = leadership.wait_for(|it| !it.is_self || it.term != term) => None,
        _ = states.wait_for(has_changed) => None,
    };
    context.upload_progress.send_replace((0, 0));
    let command = match result {
        None => return Duration::ZERO,
        Some(Ok(upload)) => OffsiteCommand::Uploaded(upload),
        Some(Err(error)) => {
            tracing::warn!(%error, "an off-site backup failed");
            let hint = match error.is_damage() {
                true => "the bucket does not return what was written; check its lifecycle rules",
                false => error.hint(),
            };
            let (reason, hint) = (error.to_string(), hint.to_owned());
            OffsiteCommand::Failed {
                attempt,
                reason,
                hint,
            }
        }
    };
    let failure = "cannot record the result of an off-site backup";
    periodic::commit(context, &command.into(), failure).await
}

async fn back_up(
    context: &Context,
    state: &State,
    offsite: &Offsite,
    attempt: Attempt,
) -> Result<Upload, Error> {
    // Builds and snapshots can be deleted while their blobs wait for their turn.
    let _pause = context.blobs.pause_collection();
    let cluster_key = context.cluster_key();
    let repository = settings::repository(&cluster_key, state, &offsite.bucket)?;
    let (contents, uploaded_bytes) = upload_blobs(context, state, &repository).await?;
    let backup = Backup {
        contents,
        cluster_key,
        state: encode(context, state, attempt.at).await?,
    };
    let earliest = offsite
        .last
        .as_ref()
        .map(|last| last.name_time.plus(Millis(1)));
    let name_time = attempt.at.max(earliest.unwrap_or_default());
    let listed = repository
        .write_backup(&state.cluster.id, name_time.0, &backup)
        .await?;
    let pruning = prune(context, &repository, &listed, offsite.bucket.keep_days);
    let pruning_failure = match tokio::time::timeout(PRUNING_TIMEOUT, pruning).await {
        Ok(result) => result.err().map(|error| error.to_string()),
        Err(_) => Some("deleting them takes more than 10 minutes".to_owned()),
    };
    let digests: BTreeSet<_> = backup.contents.blobs.iter().map(|it| &it.digest).collect();
    let coverage = coverage::of(state, |digest| digests.contains(digest));
    Ok(Upload {
        attempt,
        name_time,
        total_bytes: summary::total_bytes(&listed, &backup.contents),
        uploaded_bytes: uploaded_bytes + listed.bytes,
        name: listed.name,
        missing_blobs: backup.contents.missing.len() as u64,
        gaps: name_gaps(coverage.gaps()),
        oldest_data: coverage.oldest_data(),
        pruning_failure,
    })
}

/// Uploads the blobs that the bucket lacks. Also returns their size.
async fn upload_blobs(
    context: &Context,
    state: &State,
    repository: &Repository,
) -> Result<(Contents, u64), Error> {
    let cluster_id = &state.cluster.id;
    let stored = repository.stored_blobs(cluster_id).await?;
    // Not every service and every key can list them, and they do no harm to a backup.
    if let Err(error) = repository.abort_uploads(cluster_id).await {
        tracing::warn!(%error, "cannot abort the unfinished uploads in the bucket");
    }
    // A server that has crashed can have a truncated object.
    let is_stored = |digest: &Digest, size| stored.size(digest) > Some(size);
    let wanted = offsite::blobs(state);
    let needed = wanted
        .iter()
        .filter(|(digest, it)| !is_stored(digest, it.size));
    let progress = &context.upload_progress;
    progress.send_replace((0, needed.map(|(_, it)| it.size).sum()));
    let (mut contents, mut uploaded) = (Contents::default(), 0);
    for (digest, wanted) in wanted {
        let mut blob = Blob {
            digest: digest.clone(),
            size: wanted.size,
            description: wanted.description,
        };
        if !is_stored(digest, blob.size) {
            let Some(file) = open_blob(context, state, digest, wanted.is_lost).await? else {
                // The loss of a blob that the state knows of was reported when it happened.
                contents.missing.extend((!wanted.is_lost).then_some(blob));
                continue;
            };
            // The copies of an image layer can differ in size.
            blob.size = file.metadata().map_err(local)?.len();
            if !is_stored(digest, blob.size) {
                let count = |bytes| progress.send_modify(|(done, _)| *done += bytes);
                uploaded += blob.size;
                repository
                    .write_blob(cluster_id, digest, file, blob.size, count)
                    .await?;
            }
        }
        contents.blobs.push(blob);
    }
    Ok((contents, uploaded))
}

/// Returns a verified copy, from another control node if necessary. `None` if none has it.
async fn open_blob(
    context: &Context,
    state: &State,
    digest: &Digest,
    is_lost: bool,
) -> Result<Option<File>, Error> {
    let open = || {
        let (store, digest) = (context.blobs.clone(), digest.clone());
        blocking(move || store.open_verified(&digest))
    };
    let file = open().await.map_err(local)?;
    if file.is_some() || is_lost {
        return Ok(file);
    }
    if let Err(error) = Box::pin(copies::fetch(context, state, digest)).await {
        tracing::warn!(%error, %digest, "a blob is left out of an off-site backup");
        return Ok(None);
    }
    open().await.map_err(local)
}

/// Returns the state as a backup file.
async fn encode(context: &Context, state: &State, taken: Time) -> Result<Vec<u8>, Error> {
    let contents = context.backup_of(state.clone(), taken);
    let store = context.blobs.clone();
    let write = move || contents.write(&contents.header(), &store, Vec::new());
    let written = tokio::task::spawn_blocking(write).await;
    written.map_err(local)?.map_err(local)
}

async fn prune(
    context: &Context,
    repository: &Repository,
    newest: &Listed,
    keep_days: u32,
) -> Result<(), Error> {
    let expired = repository.delete_expired(newest, keep_days).await;
    let mut unused = repository.unused_blobs(newest).await?;
    // This node may have been deposed without noticing. A new leader relies on any blob that it has
    // seen in the bucket and that its state refers to.
    let state = context.quorum_read().await.map_err(local)?;
    offsite::blobs(&state)
        .keys()
        .for_each(|digest| unused.keep(digest));
    let blobs = repository.delete_blobs(unused).await;
    let is_needed = |it: &fleet_offsite::Archived| {
        archives::is_needed(&state, &it.directory, &it.name, Time(it.written_ms))
    };
    repository
        .prune_archived(&state.cluster.id, is_needed)
        .await
        .and(blobs)
        .and(expired)
}

fn name_gaps(mut gaps: Vec<String>) -> Option<String> {
    if gaps.len() > NAMED_GAPS {
        let more = gaps.drain(NAMED_GAPS..).count();
        gaps.push(format!("and {more} more"));
    }
    (!gaps.is_empty()).then(|| gaps.join(", "))
}

fn local(error: impl std::error::Error + 'static) -> Error {
    Error::Local(with_causes(&error))
}
