//! Exports, imports and deletes volumes. The supervisor records a claim on each process that uses a
//! volume. It can freeze (pause) all processes with a given claim.

use std::{io::Read, sync::Arc};

use fleet_images::volume::Archive;
use fleet_model::ids::{FrontendId, VolumeId};
use fleet_supervisor::ProcessId;

use super::{Runtime, isolation::Owner};
use crate::{
    error::{VolumeError, blocking},
    process_ids::process_id,
    volume_store::{Store, claim},
};

impl Runtime {
    pub(crate) fn volumes(&self) -> Arc<Store> {
        self.mounts.volumes.clone()
    }

    /// Returns the files of a volume as they were at one moment, as a tar archive. The processes
    /// that use the volume are frozen while the files that changed during the call are copied.
    pub async fn export_volume(&self, id: VolumeId) -> Result<Archive, VolumeError> {
        let (store, is_used) = (self.volumes(), self.user_of(id).await?.is_some());
        let packer = blocking(move || {
            let mut packer = store.packer(id)?;
            if is_used {
                packer.first_pass()?;
            }
            Ok::<_, VolumeError>(packer)
        });
        let packer = packer.await?;
        let _freezing = self.freezing.lock().await;
        let frozen = self.supervisor.freeze(&claim(id)).await?;
        let archive = blocking(move || packer.finish()).await;
        frozen.thaw().await?;
        // Files are missing from the archive if the volume was deleted meanwhile.
        self.volumes().find(id)?;
        Ok(archive?)
    }

    /// If any volume is frozen for an export and the frontend has a claim, so that it may be frozen
    /// too, waits for the thaw and returns true.
    pub(crate) async fn wait_if_frozen(&self, id: FrontendId) -> bool {
        if self.freezing.try_lock().is_ok() {
            return false;
        }
        let (all, id) = (
            self.supervisor.list().await.unwrap_or_default(),
            process_id(id),
        );
        let has_claims = all.iter().any(|it| it.id == id && !it.claims.is_empty());
        if has_claims {
            drop(self.freezing.lock().await);
        }
        has_claims
    }

    /// Creates a volume from a tar archive atomically. Reading `archive` may block.
    pub async fn import_volume(
        &self,
        id: VolumeId,
        size_bytes: Option<u64>,
        archive: impl Read + Send + 'static,
    ) -> Result<(), VolumeError> {
        let store = self.volumes();
        blocking(move || store.import(id, size_bytes, archive)).await
    }

    /// Deletes a volume that no process uses. Succeeds if it does not exist.
    pub async fn delete_volume(&self, id: VolumeId) -> Result<(), VolumeError> {
        self.ensure_unused(id).await?;
        self.copies.cancel(id).await;
        let store = self.volumes();
        blocking(move || store.delete(id)).await?;
        self.release_uid(Owner::Volume(id)).await;
        Ok(())
    }

    pub(crate) async fn ensure_unused(&self, id: VolumeId) -> Result<(), VolumeError> {
        match self.user_of(id).await? {
            Some(process) => Err(VolumeError::InUse { id, process }),
            None => Ok(()),
        }
    }

    pub(crate) async fn user_of(&self, id: VolumeId) -> Result<Option<ProcessId>, VolumeError> {
        let (mut all, claim) = (self.supervisor.list().await?.into_iter(), claim(id));
        Ok(all.find(|process| process.uses(&claim)).map(|it| it.id))
    }
}
