//! `fleet.v1.Volumes`.

use std::collections::BTreeSet;

use fleet_model::{
    Command, State,
    command::{MoveCommand, Rename, VolumeCommand},
    data::{
        snapshot::{SourceKind, SourceName},
        volume::{
            Kind, Volume,
            size::{Growth, Limit},
        },
    },
    ids::{EnvironmentKey, VolumeId},
    rules::sizes,
};
use fleet_proto::v1::{self, VolumeKind, VolumeStatus, volumes_server::Volumes};
use tonic::Request;

use super::{Api, Reply, instant, message, moves, receipt, reply, request_id, resolve, strings};
use crate::errors::rejected;

#[tonic::async_trait]
impl Volumes for Api {
    async fn list(&self, call: Request<v1::ListVolumesRequest>) -> Reply<v1::ListVolumesResponse> {
        let request = message(call);
        let state = self.read(request.stale).await?;
        let environment =
            resolve::existing_environment(&state, &request.app, &request.environment)?;
        let mut volumes = list(&state, &environment.key);
        for volume in &mut volumes {
            let report = self.observations().volume(volume.id).unwrap_or_default();
            volume.used_bytes = report.used_bytes;
            let last_move = state.move_of(VolumeId(volume.id));
            volume.last_move =
                last_move.map(|it| moves::to_api(self.observations(), self.now(), &state, it));
            if report.missing && volume.reason.is_empty() {
                volume.set_status(VolumeStatus::Lost);
                volume.reason = format!("has no directory on node {}", volume.node);
            }
        }
        reply(v1::ListVolumesResponse { volumes })
    }

    async fn move_volume(
        &self,
        call: Request<v1::MoveVolumeRequest>,
    ) -> Reply<v1::MoveVolumeResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (state, key) = self.target_environment(&request).await?;
        let to = Some(&request.to).filter(|to| !to.is_empty());
        let command = MoveCommand::Begin {
            environment: key.clone(),
            name: request.name,
            to: to.map(|to| resolve::node(&state, to)).transpose()?,
            space: moves::space(self.monitor(), self.observations(), &state, |volume| {
                volume.environment == key
            }),
        };
        let outcome = self.commit(&id, Command::MoveData(command)).await?;
        let state = self.quorum_read().await?;
        let started = moves::ids(&outcome)
            .first()
            .and_then(|id| state.moves.get(id));
        reply(v1::MoveVolumeResponse {
            receipt: Some(moves::receipt(&outcome, &key)),
            started: started.map(|it| moves::to_api(self.observations(), self.now(), &state, it)),
        })
    }

    async fn cancel_move(
        &self,
        call: Request<v1::CancelMoveRequest>,
    ) -> Reply<v1::CancelMoveResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let command = Command::MoveData(MoveCommand::Cancel {
            environment: key.clone(),
            name: request.name,
        });
        let outcome = self.commit(&id, command).await?;
        let receipt = Some(receipt::of_environment(&outcome, &key));
        reply(v1::CancelMoveResponse { receipt })
    }

    async fn rename(
        &self,
        call: Request<v1::RenameVolumeRequest>,
    ) -> Reply<v1::RenameVolumeResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let command = Command::Rename(Rename {
            environment: key.clone(),
            from: SourceName::new(SourceKind::Volume, &request.name),
            to: request.new_name,
            replace: request.replace,
        });
        let outcome = self.commit(&id, command).await?;
        let receipt = receipt::of_environment(&outcome, &key);
        reply(v1::RenameVolumeResponse {
            receipt: Some(receipt),
        })
    }

    async fn destroy(
        &self,
        call: Request<v1::DestroyVolumeRequest>,
    ) -> Reply<v1::DestroyVolumeResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (_, key) = self.target_environment(&request).await?;
        let command = Command::Volume(VolumeCommand::Destroy {
            environment: key.clone(),
            name: request.name,
        });
        let outcome = self.commit(&id, command).await?;
        let mut receipt = receipt::of_environment(&outcome, &key);
        let state = self.read_after_commit().await;
        super::kept::note_kept(&mut receipt, &state);
        let receipt = Some(receipt);
        reply(v1::DestroyVolumeResponse { receipt })
    }

    async fn resize(
        &self,
        call: Request<v1::ResizeVolumeRequest>,
    ) -> Reply<v1::ResizeVolumeResponse> {
        let request = message(call);
        let id = request_id(&request.request_id)?;
        let (state, key) = self.target_environment(&request).await?;
        let volume = sizes::find(&state, &key, &request.name).map_err(rejected)?;
        let volume_id = volume.id.0;
        let command = Command::Volume(VolumeCommand::Resize {
            environment: key.clone(),
            name: request.name,
            bytes: request.size_bytes,
        });
        let outcome = self.commit(&id, command).await?;
        let receipt = Some(receipt::of_environment(&outcome, &key));
        reply(v1::ResizeVolumeResponse { receipt, volume_id })
    }
}

/// Returns the volumes of the services and resources of an environment, sorted by name and node.
/// Temporary volumes are left out.
pub(super) fn list(state: &State, key: &EnvironmentKey) -> Vec<v1::Volume> {
    let volumes = state.volumes_of(key);
    let mut volumes: Vec<_> = volumes.filter_map(|volume| to_api(state, volume)).collect();
    volumes.sort_by(|a, b| (&a.name, &a.node).cmp(&(&b.name, &b.node)));
    volumes
}

fn to_api(state: &State, volume: &Volume) -> Option<v1::Volume> {
    let kind = match volume.kind {
        Kind::Local => VolumeKind::Local,
        Kind::Shared => VolumeKind::Shared,
        Kind::PerNode => VolumeKind::Agent,
        Kind::Resource => VolumeKind::Resource,
        Kind::Standby => VolumeKind::Standby,
        Kind::Temporary => return None,
    };
    let outage = state.volume_outage(volume);
    let status = match (volume.node, &outage) {
        (None, _) => VolumeStatus::Pending,
        (_, Some(_)) => VolumeStatus::Lost,
        (_, None) => VolumeStatus::Available,
    };
    let loaded = state.loaded_in(&volume.environment);
    let services: BTreeSet<_> = loaded
        .flat_map(|(_, loaded)| &loaded.manifest.services)
        .filter(|(_, service)| {
            volume.kind.is_of_services()
                && state.mounts_volume(&volume.environment, service, &volume.name)
        })
        .map(|(name, _)| name)
        .collect();
    Some(v1::Volume {
        id: volume.id.0,
        name: volume.name.clone(),
        kind: kind.into(),
        node: volume.node_name.clone(),
        status: status.into(),
        reason: outage.unwrap_or_default(),
        services: strings(services),
        used_bytes: None,
        last_move: (state.move_of(volume.id)).map(|it| moves::from_state(state, it)),
        snapshots: super::snapshots::view::summary(state, volume),
        created: Some(instant(volume.created)),
        size: size(volume),
        mirror_node: mirror_node(state, volume).unwrap_or_default(),
    })
}

pub(super) fn mirror_node(state: &State, volume: &Volume) -> Option<String> {
    let mirror = state.mirror_of(volume.id)?;
    let is_current = fleet_model::status::protection::of_mirror(state, mirror).is_none();
    Some(mirror.node(state).filter(|_| is_current)?.name.clone())
}

pub(super) fn size(volume: &Volume) -> Option<v1::VolumeSize> {
    let size = volume.size.as_ref()?;
    let is_growing = size
        .growth()
        .is_some_and(|growth| !matches!(growth, Growth::Failed { .. }));
    Some(v1::VolumeSize {
        requested_bytes: size.bytes,
        enforced_bytes: size.enforced_bytes(),
        reason: size.shortfall().unwrap_or_default(),
        pending: is_growing || size.limit == Limit::Pending,
    })
}
