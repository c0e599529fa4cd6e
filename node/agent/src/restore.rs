//! Creates a cluster from a backup, on a machine that is not a cluster member.

use std::{os::unix::fs::OpenOptionsExt as _, path::Path, sync::Arc};

use fleet_control::{
    recovery,
    store::{backup::Backup, coverage},
};
use fleet_local::{
    config::{FirstStart, Identity, Node},
    trust::{PURPOSES, read_or_generate_cluster_key},
};
use fleet_model::State;
use fleet_proto::v1::{RestoreRequest, RestoreResponse, restore_request::Part};
use fleet_trust::ClusterKey;
use tokio::io::AsyncWriteExt as _;
use tonic::{Status, Streaming};

use super::{
    Agent,
    init::{check_can_create_cluster, create_cluster, new_cluster_id},
    membership::{MembershipError, check_name},
};

const REVIVED_ACCESS: &str = "all users must sign in again, but users, API tokens and SSH keys that were \
    removed after the backup are back; check: fleet user list, fleet token list, fleet key list";

pub(super) struct RestoredCluster {
    pub(super) node: Arc<Node>,
    /// Without `founded`.
    pub(super) response: RestoreResponse,
}

/// Receives and verifies a backup, and creates a cluster from it with this node as the only member.
/// The node's identity, which makes it a member, is written only after the backup is verified.
pub(super) async fn restore(
    agent: &Agent,
    parts: Streaming<RestoreRequest>,
) -> Result<RestoredCluster, MembershipError> {
    let _lock = agent.membership_lock.lock().await;
    check_can_create_cluster(agent).await?;
    let file = agent.paths.restore_upload();
    let received = receive(&file, parts).await;
    let result = match received {
        Ok(name) => restore_file(agent, &file, &name).await,
        Err(status) => Err(MembershipError::Refused(Box::new(status))),
    };
    // If this fails, the next restore overwrites the file.
    let _ = std::fs::remove_file(&file);
    result
}

/// Writes the uploaded backup to `path`, and returns the requested node name.
async fn receive(path: &Path, mut parts: Streaming<RestoreRequest>) -> Result<String, Status> {
    let failed = |error: std::io::Error| {
        Status::internal(format!("failed writing {}: {error}", path.display()))
    };
    let name = match parts.message().await?.and_then(|part| part.part) {
        Some(Part::Head(head)) => head.name,
        _ => {
            return Err(Status::invalid_argument(
                "the first message of a restore must be `head`",
            ));
        }
    };
    let file = std::fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .map_err(failed)?;
    let mut file = tokio::fs::File::from_std(file);
    while let Some(part) = parts.message().await? {
        match part.part {
            Some(Part::Chunk(chunk)) => file.write_all(&chunk).await.map_err(failed)?,
            _ => {
                return Err(Status::invalid_argument(
                    "only `chunk` messages may follow `head`",
                ));
            }
        }
    }
    file.flush().await.map_err(failed)?;
    Ok(name)
}

async fn restore_file(
    agent: &Agent,
    file: &Path,
    name: &str,
) -> Result<RestoredCluster, MembershipError> {
    check_name(name)?;
    let file = file.to_owned();
    let backup = blocking(move || Ok(Backup::open(&file)?)).await?;
    // The new cluster has its own id and CA, so it trusts no node of the old one. If the operator
    // has copied the old cluster key here, it is kept, because it decrypts the certificate keys in
    // the backup.
    let mut cluster_key = read_or_generate_cluster_key(&agent.paths)?;
    let choice = backup.state.trust.keys;
    let lacking = choice.filter(|it| cluster_key.select(it.sealing, it.deriving).is_err());
    if let Some(choice) = lacking {
        // A key from before the rotation may be a compromised one.
        let new = ClusterKey::generate();
        cluster_key.add(&new);
        cluster_key
            .select(new.id(), choice.deriving.map(|_| new.id()))
            .map_err(|error| MembershipError::NewLog(error.into()))?;
    }
    let warning = missing_key_warning(&backup.state, &cluster_key, lacking.is_some());
    let (identity, mut response) = write_log(agent, name, backup, cluster_key.clone()).await?;
    response.warnings.extend(warning);
    let first_start = FirstStart::Recovery {
        log_epoch: identity.log_epoch,
        from_bucket: false,
        with_archives: false,
    };
    let node = create_cluster(agent, identity, &cluster_key, first_start)?;
    Ok(RestoredCluster { node, response })
}

/// Names what only the cluster key of the backup could decrypt, if `key` lacks that.
fn missing_key_warning(state: &State, key: &ClusterKey, is_outdated: bool) -> Option<String> {
    let is_lost = |sealed: &[u8]| {
        !sealed.is_empty() && PURPOSES.iter().all(|it| key.open(it, sealed).is_err())
    };
    if !is_outdated && !state.sealed_values().iter().any(|it| is_lost(it)) {
        return None;
    }
    let lost = state.owners_of_sealed(is_lost);
    let unusable = match lost.is_empty() {
        true => String::new(),
        false => format!(
            "these cannot be used until they are added again: {}; ",
            lost.join(", ")
        ),
    };
    Some(format!(
        "this machine lacks the {}cluster key of the backup, so {unusable}the SSH host key, deploy keys and \
         webhook secrets are new; docs/reference/backups.md shows how to restore with that key",
        if is_outdated { "last " } else { "" }
    ))
}

/// Writes the Raft log of the new cluster. It is not used until the caller writes the identity.
pub(super) async fn write_log(
    agent: &Agent,
    name: &str,
    mut backup: Backup,
    key: ClusterKey,
) -> Result<(Identity, RestoreResponse), MembershipError> {
    let settings = agent.settings.clone();
    let name = match name {
        "" => settings.name.clone(),
        name => name.to_owned(),
    };
    blocking(move || {
        let roles = settings.roles.names();
        let identity = recovery::first_node_identity(&backup, new_cluster_id(), name, roles);
        let restored = recovery::restore(&settings, &identity, &mut backup, key);
        let restored = restored.map_err(MembershipError::NewLog)?;
        let response = RestoreResponse {
            founded: None,
            warnings: Vec::from_iter(
                (!backup.state.team.users.is_empty()).then(|| REVIVED_ACCESS.to_owned()),
            ),
            restored_from: backup.header.cluster_id,
            index: restored.new_log.index,
            taken_ms: backup.header.taken_ms,
            state_hash: restored.new_log.state_hash,
            artefacts: restored.artefacts,
            lost: restored.builds_without_artefact,
            coverage: Some(coverage::to_api(&restored.coverage)),
        };
        Ok((identity, response))
    })
    .await
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MembershipError> + Send + 'static,
) -> Result<T, MembershipError> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.map_err(|error| MembershipError::NewLog(error.into()))?
}
