//! Backup, restore and recovery of the fake node.

use std::pin::Pin;

use fleet_proto::v1::backup_response::Part;
use fleet_proto::v1::{restore_request, *};
use futures::{Stream, StreamExt as _};
use sha2::{Digest as _, Sha256};
use tonic::{Request, Response, Status, Streaming};

use super::Fake;

type RpcResult<T> = Result<Response<T>, Status>;

/// The content of every backup.
pub(crate) const CHUNKS: [&[u8]; 2] = [b"FLEETBAK and ", b"the rest"];

/// A cluster with one build and one database.
fn coverage(with_artefacts: bool) -> BackupCoverage {
    let mut main = CoveredData {
        app: "shop".to_owned(),
        environment: "prod".to_owned(),
        r#type: SnapshotType::Database.into(),
        name: "main".to_owned(),
        ..CoveredData::default()
    };
    if with_artefacts {
        main.snapshot = "daily".to_owned();
    }
    BackupCoverage {
        data: vec![main],
        missing_builds: Vec::from_iter((!with_artefacts).then(|| "shop/8ef9d2f".to_owned())),
    }
}

#[tonic::async_trait]
impl cluster_server::Cluster for Fake {
    type BackupStream = Pin<Box<dyn Stream<Item = Result<BackupResponse, Status>> + Send>>;

    async fn get_config(&self, _: Request<GetConfigRequest>) -> RpcResult<GetConfigResponse> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn set_config(&self, _: Request<SetConfigRequest>) -> RpcResult<SetConfigResponse> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn status(&self, _: Request<ClusterStatusRequest>) -> RpcResult<ClusterStatusResponse> {
        let status = self.script.lock().unwrap().cluster_status.clone();
        Ok(Response::new(status))
    }

    async fn get_protection(
        &self,
        _: Request<fleet_proto::v1::GetProtectionRequest>,
    ) -> RpcResult<fleet_proto::v1::Protection> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn set_protection(
        &self,
        _: Request<fleet_proto::v1::SetProtectionRequest>,
    ) -> RpcResult<fleet_proto::v1::Protection> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn get_dns(
        &self,
        _: Request<fleet_proto::v1::GetDnsRequest>,
    ) -> RpcResult<fleet_proto::v1::ClusterDns> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn set_dns(
        &self,
        _: Request<fleet_proto::v1::SetDnsRequest>,
    ) -> RpcResult<fleet_proto::v1::ClusterDns> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn backup(&self, request: Request<BackupRequest>) -> RpcResult<Self::BackupStream> {
        let artefacts = u64::from(request.into_inner().with_artefacts);
        let fail_after_chunks = self
            .script
            .lock()
            .unwrap()
            .backup_failures_after_chunks
            .pop_front();
        let mut parts = vec![Ok(Part::Head(BackupHead {
            cluster_id: "c0ffee".to_owned(),
            index: 42,
            taken: Some(Instant {
                unix_ms: 1_433_814_925_000,
            }),
            state_hash: "abc123".to_owned(),
            artefacts,
            artefact_bytes: artefacts * 7,
            coverage: Some(coverage(artefacts > 0)),
        }))];
        parts.extend(CHUNKS.map(|chunk| Ok(Part::Chunk(chunk.into()))));
        match fail_after_chunks {
            Some(chunks) => {
                parts.truncate(1 + chunks);
                parts.push(Err(Status::unavailable("this node stops")));
            }
            None => parts.push(Ok(Part::Tail(BackupTail {
                bytes: CHUNKS.concat().len() as u64,
                sha256: format!("{:x}", Sha256::digest(CHUNKS.concat())),
            }))),
        }
        let parts = parts
            .into_iter()
            .map(|part| part.map(|part| BackupResponse { part: Some(part) }));
        let parts: Vec<_> = parts.collect();
        let parts = futures::stream::iter(parts);
        let stall_notifier = self.script.lock().unwrap().backup_stalls.take();
        let parts: Self::BackupStream = match stall_notifier {
            Some(started) => {
                started.send(()).unwrap();
                Box::pin(parts.take(2).chain(futures::stream::pending()))
            }
            None => Box::pin(parts),
        };
        Ok(Response::new(parts))
    }

    async fn set_backup_schedule(
        &self,
        request: Request<SetBackupScheduleRequest>,
    ) -> RpcResult<SetBackupScheduleResponse> {
        self.script.lock().unwrap().backup_schedule = request.into_inner().schedule;
        Ok(Response::new(SetBackupScheduleResponse {}))
    }

    async fn get_restored_data(
        &self,
        _: Request<GetRestoredDataRequest>,
    ) -> RpcResult<GetRestoredDataResponse> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn resume(&self, _: Request<ResumeClusterRequest>) -> RpcResult<ResumeClusterResponse> {
        Err(Status::unimplemented("not in the fake"))
    }

    async fn upgrade(
        &self,
        _: Request<UpgradeClusterRequest>,
    ) -> RpcResult<UpgradeClusterResponse> {
        let status = &mut self.script.lock().unwrap().cluster_status;
        status.format_level = 5;
        status.network = "private".to_owned();
        Ok(Response::new(UpgradeClusterResponse {
            format_level: status.format_level,
            notes: Vec::new(),
        }))
    }

    async fn list_backups(&self, _: Request<ListBackupsRequest>) -> RpcResult<ListBackupsResponse> {
        let schedule = self.script.lock().unwrap().backup_schedule.clone();
        let at = |unix_ms| Some(Instant { unix_ms });
        let next = schedule.as_ref().and(at(1_433_818_525_000));
        Ok(Response::new(ListBackupsResponse {
            schedule,
            next,
            failure: String::new(),
            coverage: Some(coverage(false)),
            has_bucket: false,
            backups: vec![TakenBackup {
                index: 42,
                taken: at(1_433_814_925_000),
                node_id: 1,
                node: "one".to_owned(),
                path: "/var/lib/fleet/backups/fleet-1.backup".to_owned(),
                bytes: 1234,
                state_hash: "abc123".to_owned(),
            }],
        }))
    }
}

pub(super) async fn restore(mut parts: Streaming<RestoreRequest>) -> RpcResult<RestoreResponse> {
    let mut name = String::new();
    let mut bytes = Vec::new();
    while let Some(part) = parts.message().await? {
        match part.part {
            Some(restore_request::Part::Head(head)) => name = head.name,
            Some(restore_request::Part::Chunk(chunk)) => bytes.extend_from_slice(&chunk),
            None => {}
        }
    }
    if bytes != CHUNKS.concat() {
        return Err(Status::failed_precondition("this is not a backup file"));
    }
    Ok(Response::new(RestoreResponse {
        warnings: Vec::new(),
        founded: Some(InitResponse {
            cluster_id: "beef".to_owned(),
            node_id: 43,
            name,
            address: "127.0.0.1:7400".to_owned(),
            operator_token: "secret".to_owned(),
            authority: super::fingerprint(),
            domain: "localhost".to_owned(),
        }),
        restored_from: "c0ffee".to_owned(),
        index: 42,
        taken_ms: 1_433_814_925_000,
        state_hash: "abc123".to_owned(),
        artefacts: 0,
        // The builds whose archives are lost.
        lost: vec!["shop/8ef9d2f".to_owned()],
        coverage: Some(coverage(false)),
    }))
}

pub(super) fn recover() -> RpcResult<RecoverResponse> {
    Ok(Response::new(RecoverResponse {
        damage: String::new(),
        lost_entries: 0,
        cluster_id: "c0ffee".to_owned(),
        node_id: 3,
        name: "three".to_owned(),
        last_index: 99,
        index: 98,
        state_hash: "abc123".to_owned(),
        // The number of restores and recoveries so far.
        generation: 1,
        removed: vec!["1 at a:7400".to_owned(), "2 at b:7400".to_owned()],
        // The directories that keep the old Raft log.
        set_aside: vec!["/var/lib/fleet/raft".to_owned()],
    }))
}
