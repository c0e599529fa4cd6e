//! Creates a paused cluster from a backup in a bucket.
//!
//! The blobs go straight into this node's store, where they survive an interruption. The node
//! becomes a member only when it has them all.

mod download;

use std::sync::Arc;

use fleet_control::store::backup::Backup;
use fleet_local::config::{FirstStart, Node, write_atomic};
use fleet_model::rules::coverage;
use fleet_offsite::{Listed, Repository};
use fleet_proto::v1::{
    BucketRestoreRequest, BucketRestoreResponse, BucketRestoreResult, InitResponse,
};
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::Status;

use self::download::Download;
use super::{
    Agent,
    init::{check_can_create_cluster, create_cluster},
    membership::{MembershipError, already_member, check_name},
    restore::{blocking, write_log},
};

pub(super) type Responses = mpsc::Sender<Result<BucketRestoreResponse, Status>>;

/// Returns the new node and the result, of whose `founded` only the cluster id is set. Sends its
/// progress to `responses`, and stops the download if the client disconnects.
pub(super) async fn restore(
    agent: &Agent,
    request: BucketRestoreRequest,
    responses: &Responses,
) -> Result<(Arc<Node>, BucketRestoreResult), MembershipError> {
    check_name(&request.name)?;
    let source = request.source.unwrap_or_default();
    let repository = Repository::open(&source)?;
    let _lock = agent.membership_lock.lock().await;
    let member = agent.node.borrow().clone();
    if let Some(node) = member {
        let result = repeat(&node, &repository, &source.backup).await?;
        return Ok((node, result));
    }
    check_can_create_cluster(agent).await?;
    let mut result = BucketRestoreResult::default();
    let fetch = Box::pin(fetch(
        agent,
        &repository,
        &source.backup,
        &mut result,
        responses,
    ));
    let (backup, stored) = tokio::select! {
        fetched = fetch => fetched?,
        () = responses.closed() => return Err(MembershipError::Interrupted),
    };
    let (identity, mut restored) =
        write_log(agent, &request.name, backup, stored.cluster_key.clone()).await?;
    restored.artefacts = stored.artefacts;
    restored.founded = Some(InitResponse {
        cluster_id: identity.cluster_id.clone(),
        ..InitResponse::default()
    });
    result.restored = Some(restored);
    let path = agent.paths.restore_result();
    write_atomic(&path, &result.encode_to_vec(), 0o600).map_err(MembershipError::FirstStart)?;
    let first_start = FirstStart::Recovery {
        log_epoch: identity.log_epoch,
        from_bucket: true,
        with_archives: stored.is_last,
    };
    let node = create_cluster(agent, identity, &stored.cluster_key, first_start)?;
    Ok((node, result))
}

/// Returns the result of the call that created the cluster of `node`, if this call means the same
/// backup. Otherwise the machine of an old rehearsal would pass for a restore of the newest data.
async fn repeat(
    node: &Node,
    repository: &Repository,
    wanted: &str,
) -> Result<BucketRestoreResult, MembershipError> {
    let bytes = std::fs::read(node.paths().restore_result()).unwrap_or_default();
    let earlier = BucketRestoreResult::decode(&bytes[..]).unwrap_or_default();
    let founded = earlier.restored.as_ref().and_then(|it| it.founded.as_ref());
    if founded.is_none_or(|founded| founded.cluster_id != node.identity.cluster_id) {
        return Err(already_member(node));
    }
    let selected = repository.find(wanted).await?.to_string();
    if selected != earlier.selected && selected != earlier.backup {
        let restored = earlier.backup;
        return Err(MembershipError::OtherBackup { restored, selected });
    }
    Ok(BucketRestoreResult {
        repeated: true,
        ..earlier
    })
}

/// What a backup has besides its state.
struct Stored {
    cluster_key: fleet_trust::ClusterKey,
    /// The number of its blobs that are now on this node.
    artefacts: u64,
    /// The user has selected the last backup of its cluster.
    is_last: bool,
}

/// Reads a backup and downloads its blobs. Records in `result` which one it is, and any damage.
async fn fetch(
    agent: &Agent,
    repository: &Repository,
    wanted: &str,
    result: &mut BucketRestoreResult,
    responses: &Responses,
) -> Result<(Backup, Stored), MembershipError> {
    let selected = repository.find(wanted).await?;
    let is_last = repository.is_last(&selected).await?;
    let (listed, read) = read_newest_intact(repository, selected, result).await?;
    let fleet_offsite::Backup {
        contents,
        cluster_key,
        state,
    } = read;
    let backup = blocking(move || Ok(Backup::from_bytes(state)?)).await?;
    let download = Download::new(agent, repository, &listed, &contents.blobs)?;
    download.check_space(agent, &backup.state)?;
    let damaged = download.run(responses).await?;

    let all: std::collections::BTreeSet<_> = contents.blobs.iter().map(|it| &it.digest).collect();
    let intended = coverage::of(&backup.state, |digest| all.contains(digest));
    let is_intact = |digest: &_| all.contains(digest) && !damaged.contains_key(digest);
    result.degraded |= coverage::of(&backup.state, is_intact) != intended;
    let artefacts = (all.len() - damaged.len()) as u64;
    result.damage.extend(damaged.into_values());
    let stored = Stored {
        cluster_key,
        artefacts,
        is_last,
    };
    Ok((backup, stored))
}

/// Reads a backup or, if that is damaged, the last intact one before it.
async fn read_newest_intact(
    repository: &Repository,
    mut listed: Listed,
    result: &mut BucketRestoreResult,
) -> Result<(Listed, fleet_offsite::Backup), fleet_offsite::Error> {
    result.selected = listed.to_string();
    loop {
        let error = match repository.read_backup(&listed).await {
            Ok(backup) => {
                result.backup = listed.to_string();
                return Ok((listed, backup));
            }
            Err(error) if error.is_damage() => error,
            Err(error) => return Err(error),
        };
        let is_earlier = |other: &Listed| {
            (&other.cluster_id, other.key_id()) == (&listed.cluster_id, listed.key_id())
                && other.taken_ms < listed.taken_ms
        };
        let earlier = repository.list().await?.into_iter().rfind(is_earlier);
        result.damage.push(error.to_string());
        result.degraded = true;
        listed = earlier.ok_or(error)?;
    }
}
