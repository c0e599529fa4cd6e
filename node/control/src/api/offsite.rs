//! `fleet.v1.Offsite`: backups in a bucket.

pub(super) mod drills;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use fleet_model::{
    State,
    cluster::offsite::{Bucket, DEFAULT_KEEP_DAYS, Offsite, Upload},
    command::{DrillCommand, OffsiteCommand},
    rules::archives,
    rules::offsite,
    status,
    time::Millis,
};
use fleet_offsite::{Error, Listed, RecoveryKey, Repository};
use fleet_proto::v1::{self, offsite_server};
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tonic::{Request, Status};

use super::{Api, Reply, instant, message, or_empty, reply, request_id, strings};
use crate::{
    context::Context,
    errors::{failed_precondition, leader_changed},
    offsite::{settings, summary},
};

/// The time limit of the calls to the bucket that a client waits for.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(30);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

#[tonic::async_trait]
impl offsite_server::Offsite for Api {
    async fn get_bucket(
        &self,
        call: Request<v1::GetBucketRequest>,
    ) -> Reply<v1::GetBucketResponse> {
        let state = self.read(message(call).stale).await?;
        let Some(offsite) = &state.backups.offsite else {
            return reply(v1::GetBucketResponse::default());
        };
        let recovery_key = settings::recovery_key(&self.cluster_key(), &state);
        let now = self.now();
        reply(v1::GetBucketResponse {
            location: Some(settings::location_to_api(&offsite.bucket.location)),
            access_key_id: offsite.bucket.access_key_id.clone(),
            keep_days: offsite.bucket.keep_days,
            recovery_key_id: or_empty(recovery_key.map(|(key, _)| key.id())),
            last: offsite.last.as_ref().map(|last| v1::BucketBackup {
                cluster_id: state.cluster.id.clone(),
                name: last.name.clone(),
                taken: Some(instant(last.attempt.at)),
                bytes: last.total_bytes,
            }),
            next: offsite::next_backup_at(&state).map(|at| instant(at.max(now))),
            problem: or_empty(status::offsite::problem(&state, now).map(|it| it.detail)),
            notes: status::offsite::advice(&state)
                .into_iter()
                .map(|it| it.detail)
                .collect(),
            drills: Some(drills::summary(offsite)),
        })
    }

    async fn set_bucket(
        &self,
        call: Request<v1::SetBucketRequest>,
    ) -> Reply<v1::SetBucketResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let state = self.quorum_read().await?;
        let (command, repository) = prepare(self.cluster()?, &state, &request, &id.0)?;
        // The command is rejected in a paused cluster, which must not write even a test object.
        let refusal = match state.is_paused() {
            true => None,
            false => within_timeout(repository.probe(&state.cluster.id)).await?,
        };
        let outcome = self.commit(&id, command.into()).await?;
        // From the state, because the outcome may be that of an earlier attempt with another key.
        let after = self.quorum_read().await?;
        let stored = settings::recovery_key(&self.cluster_key(), &after);
        let created = stored.filter(|(_, creator)| **creator == *id.0);
        reply(v1::SetBucketResponse {
            recovery_key: or_empty(created.map(|(key, _)| key.reveal())),
            request: outcome.index,
            deletion_failure: or_empty(refusal),
            warning: archives::loss_warning(&state, &after),
            is_versioned: repository.is_versioned(),
        })
    }

    async fn remove_bucket(
        &self,
        call: Request<v1::RemoveBucketRequest>,
    ) -> Reply<v1::RemoveBucketResponse> {
        let id = request_id(&message(call).request_id)?;
        let before = self.quorum_read().await?;
        if before.backups.offsite.is_some() {
            self.commit(&id, OffsiteCommand::TurnOff.into()).await?;
        }
        reply(v1::RemoveBucketResponse {
            warning: archives::loss_warning(&before, &self.read_after_commit().await),
        })
    }

    async fn request_backup(
        &self,
        call: Request<v1::RequestBackupRequest>,
    ) -> Reply<v1::RequestBackupResponse> {
        let v1::RequestBackupRequest {
            request_id: id,
            with_snapshots,
        } = message(call);
        let id = request_id(&id)?;
        configured(&self.quorum_read().await?)?;
        let command = OffsiteCommand::Request { with_snapshots };
        let request = self.commit(&id, command.into()).await?.index;
        reply(v1::RequestBackupResponse { request })
    }

    type WatchBackupStream = BoxStream<'static, Result<v1::WatchBackupResponse, Status>>;

    async fn watch_backup(
        &self,
        call: Request<v1::WatchBackupRequest>,
    ) -> Reply<Self::WatchBackupStream> {
        let request = message(call);
        let next = move |context: Option<Arc<Context>>| async move {
            let Some(context) = context else {
                return Ok(None);
            };
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let response = Box::pin(progress(&context, request.request)).await?;
            let context = response.backup.is_none().then_some(context);
            Ok(Some((response, context)))
        };
        reply(stream::try_unfold(Some(self.cluster()?.clone()), next).boxed())
    }

    async fn begin_drill(&self, call: Request<v1::BeginDrillRequest>) -> Reply<v1::Drills> {
        self.change_drills(&message(call).request_id, DrillCommand::Begin)
            .await
    }

    async fn schedule_drills(&self, call: Request<v1::ScheduleDrillsRequest>) -> Reply<v1::Drills> {
        let request = message(call);
        let every = request.every_ms.map(Millis);
        self.change_drills(&request.request_id, DrillCommand::Schedule { every })
            .await
    }

    async fn get_drills(&self, call: Request<v1::GetDrillsRequest>) -> Reply<v1::Drills> {
        let state = self.read(message(call).stale).await?;
        reply(drills::with_data(&state, configured(&state)?))
    }

    async fn list_bucket(
        &self,
        _call: Request<v1::ListBucketRequest>,
    ) -> Reply<v1::ListBucketResponse> {
        let repository = repository(self.cluster()?, &self.quorum_read().await?)?;
        let backups = within_timeout(repository.list()).await?;
        let backups = backups.iter().map(summary::listed_to_api).collect();
        reply(v1::ListBucketResponse { backups })
    }
}

impl Api {
    async fn change_drills(&self, id: &str, command: DrillCommand) -> Reply<v1::Drills> {
        self.commit_request(id, OffsiteCommand::Drill(command))
            .await?;
        let state = self.read_after_commit().await;
        reply(drills::with_data(&state, configured(&state)?))
    }
}

/// Merges a request into the stored settings. Also returns a client with the result.
fn prepare(
    context: &Context,
    state: &State,
    request: &v1::SetBucketRequest,
    request_id: &str,
) -> Result<(OffsiteCommand, Repository), Status> {
    let cluster_key = context.cluster_key();
    let stored = || configured(state).map(|offsite| &offsite.bucket);
    let location = match &request.location {
        Some(location) => location.clone(),
        None => settings::location_to_api(&stored()?.location),
    };
    let keys = match &request.keys {
        Some(keys) => keys.clone(),
        None => settings::keys(&cluster_key, stored()?)?,
    };
    let client = fleet_offsite::Bucket::new(&location, &keys)?;
    let previous = state.backups.sealed_recovery_key.clone();
    let kept = settings::recovery_key(&cluster_key, state).zip(previous.clone());
    let (recovery_key, sealed) = match kept.filter(|_| !request.new_recovery_key) {
        Some(((key, _), sealed)) => (key, sealed),
        None => {
            let key = RecoveryKey::generate();
            let sealed = settings::seal_recovery_key(&cluster_key, &key, request_id);
            (key, sealed.into())
        }
    };
    let keep_days = stored().map_or(DEFAULT_KEEP_DAYS, |bucket| bucket.keep_days);
    let command = OffsiteCommand::SetBucket {
        bucket: Bucket {
            location: settings::location_from_api(location),
            sealed_secret_key: settings::seal_secret_key(&cluster_key, &keys).into(),
            access_key_id: keys.access_key_id,
            keep_days: request.keep_days.unwrap_or(keep_days),
        },
        recovery_key: sealed,
        previous_recovery_key: previous,
        with_snapshots: request.with_snapshots,
    };
    Ok((command, Repository::new(client, recovery_key)))
}

async fn progress(context: &Context, request: u64) -> Result<v1::WatchBackupResponse, Status> {
    let state = context.quorum_read().await?;
    let offsite = configured(&state)?;
    if let Some(last) = offsite
        .last
        .as_ref()
        .filter(|it| it.attempt.request >= request)
    {
        return Ok(v1::WatchBackupResponse {
            uploaded_bytes: last.uploaded_bytes,
            needed_bytes: last.uploaded_bytes,
            backup: Some(describe(context, &state, last).await?),
            snapshots_requested: Some(instant(offsite.snapshots_requested)),
            awaited: Vec::new(),
        });
    }
    if let Some(failure) = offsite.failure.as_ref().filter(|it| it.request >= request) {
        let message = format!(
            "the backup failed, and will be repeated: {}",
            failure.reason
        );
        return Err(failed_precondition("BACKUP_FAILED", message, &failure.hint));
    }
    if !context.is_leader() {
        return Err(leader_changed());
    }
    let (uploaded_bytes, needed_bytes) = *context.upload_progress.borrow();
    Ok(v1::WatchBackupResponse {
        awaited: strings(offsite::awaited(&state)),
        uploaded_bytes,
        needed_bytes,
        ..v1::WatchBackupResponse::default()
    })
}

async fn describe(
    context: &Context,
    state: &State,
    upload: &Upload,
) -> Result<v1::BackupSummary, Status> {
    let listed = Listed {
        cluster_id: state.cluster.id.clone(),
        name: upload.name.clone(),
        taken_ms: upload.name_time.0,
        bytes: 0,
    };
    let opened = summary::Opened::read(&repository(context, state)?, listed).await?;
    let mut summary = opened.summary(&BTreeMap::new(), |it| {
        Some(it.archives.all.last()?.period()?.1)
    });
    summary
        .backup
        .iter_mut()
        .for_each(|backup| backup.bytes = upload.total_bytes);
    Ok(summary)
}

fn configured(state: &State) -> Result<&Offsite, Status> {
    state.backups.offsite.as_ref().ok_or_else(|| {
        let hint = "set one up: fleet cluster backup bucket s3://BUCKET/PREFIX";
        failed_precondition("NO_BUCKET", "the cluster has no bucket for backups", hint)
    })
}

fn repository(context: &Context, state: &State) -> Result<Repository, Status> {
    let (key, bucket) = (context.cluster_key(), &configured(state)?.bucket);
    Ok(settings::repository(&key, state, bucket)?)
}

async fn within_timeout<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let result = tokio::time::timeout(BUCKET_TIMEOUT, Box::pin(call)).await;
    result.map_err(|_| Error::Unreachable("it did not respond in time".to_owned()))?
}
