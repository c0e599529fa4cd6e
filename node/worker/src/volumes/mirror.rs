//! Runs this node's side of one round of a mirror, and makes its copies volumes.

use std::{path::PathBuf, sync::Arc};

use fleet_images::volume::copy::{Pass, Target, mirror};
use fleet_model::{data::mirror::MAX_PAUSE, ids::VolumeId};
use fleet_proto::internal::{CopyRequest, MirrorRound};
use tonic::{Status, Streaming};

use super::copy::{Responses, spawn, status};
use crate::{
    error::{VolumeError, blocking},
    runtime::Runtime,
    volume_store::{Store, claim},
};

/// The directory of a volume's files, and the one around it.
type Directories = Vec<(PathBuf, PathBuf)>;

fn targets(all: &Directories) -> Vec<Target<'_>> {
    all.iter()
        .map(|(root, state)| Target { root, state })
        .collect()
}

fn ids(round: &MirrorRound) -> Vec<VolumeId> {
    round
        .volumes
        .iter()
        .map(|it| VolumeId(it.volume_id))
        .collect()
}

pub(super) async fn send(
    runtime: Arc<Runtime>,
    round: &MirrorRound,
    requests: Streaming<CopyRequest>,
) -> Result<Responses, Status> {
    let (store, own, ids) = (runtime.volumes(), runtime.clone(), ids(round));
    let claims = Vec::from_iter(ids.iter().copied().map(claim));
    // Before the destination reads all its files in a round that cannot succeed.
    let fenced = runtime.fenced_users(claims.clone()).await;
    fenced.map_err(|error| status(error.into()))?;
    let is_last = round.is_last;
    for id in ids.iter().filter(|_| is_last) {
        runtime.ensure_unused(*id).await.map_err(status)?;
    }
    let open = move |id| Ok::<_, VolumeError>((store.open(id)?, store.find(id)?));
    let sources = blocking(move || {
        ids.into_iter()
            .map(open)
            .collect::<Result<Directories, _>>()
    });
    let sources = sources.await.map_err(status)?;
    Ok(spawn(
        runtime,
        VolumeId(round.mirror_id),
        requests,
        move |sides, link| {
            let mut users = own.users(claims);
            let users = (!is_last).then_some(&mut users as &mut dyn mirror::Users);
            (sides.mirror_source).round(&targets(&sources), users, MAX_PAUSE.into(), link)?;
            Ok(Pass::Live)
        },
    ))
}

/// Fails once the mirror is closed, because its first copy is a volume then.
pub(super) fn receive(
    runtime: Arc<Runtime>,
    round: MirrorRound,
    requests: Streaming<CopyRequest>,
) -> Responses {
    let store = runtime.volumes();
    spawn(
        runtime,
        VolumeId(round.mirror_id),
        requests,
        move |sides, link| {
            take_bases(&store, &round)?;
            let copies = round.volumes.iter().map(|it| {
                let id = VolumeId(it.volume_id);
                Ok((
                    store.open_mirror_copy(id, it.size_bytes)?,
                    store.unfinished_dir(id),
                ))
            });
            let copies = copies.collect::<Result<Directories, VolumeError>>()?;
            (sides.mirror_destination).round(&targets(&copies), round.started_unix_ms, link)?;
            Ok(Pass::Live)
        },
    )
}

pub(super) async fn close(
    runtime: Arc<Runtime>,
    round: &MirrorRound,
) -> Result<Option<u64>, Status> {
    let (id, store, ids) = (VolumeId(round.mirror_id), runtime.volumes(), ids(round));
    let turn = runtime.copies.begin(id);
    let (own, round) = (turn.clone(), round.clone());
    let closed = blocking(move || {
        let _exclusive = own.sides();
        take_bases(&store, &round)?;
        publish(&store, &ids)
    });
    let closed = closed.await;
    runtime.copies.end(id, turn, true).await;
    closed.map_err(status)
}

fn take_bases(store: &Store, round: &MirrorRound) -> Result<(), VolumeError> {
    round.bases.iter().try_for_each(|(copy, base)| {
        store.take_base(VolumeId(*copy), VolumeId(*base), round.bases_until_unix_ms)
    })
}

/// Can be repeated, also after a crash between two copies.
fn publish(store: &Store, ids: &[VolumeId]) -> Result<Option<u64>, VolumeError> {
    let copies = ids.iter().map(|&id| match store.find(id) {
        Err(VolumeError::Unfinished(_)) => {
            Ok((store.open_mirror_copy(id, None)?, store.unfinished_dir(id)))
        }
        directory => Ok((store.open(id)?, directory?)),
    });
    let copies = copies.collect::<Result<Directories, VolumeError>>()?;
    let until = mirror::close(&targets(&copies))?;
    ids.iter()
        .try_for_each(|id| store.publish_unfinished(*id))?;
    Ok(until)
}
