//! Image layers from the control nodes, unpacked for overlayfs.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use fleet_images::layer;
use fleet_model::process::assignment::Artefact;
use fleet_supervisor::disk::create_private_dir;
use tokio::sync::Semaphore;

use super::{Artefacts, FetchError, Replicas, Source};
use crate::error::{blocking, error_chain};

/// The number of layers that a node fetches at the same time. This is Docker's default.
const CONCURRENT_FETCHES: usize = 3;

pub(crate) struct Layers {
    /// Downloads from the control nodes that store a copy.
    replicas: Replicas,
    permits: Semaphore,
}

impl Layers {
    pub(crate) fn cache(root: PathBuf, replicas: Replicas) -> io::Result<Artefacts<Self>> {
        // Only root may enter the cache, because layers contain set-user-id programs that root
        // owns.
        create_private_dir(&root)?;
        let permits = Semaphore::new(CONCURRENT_FETCHES);
        Artefacts::open(root, Self { replicas, permits })
    }
}

impl Source for Layers {
    /// Directory names are shortened, because the names of an image's layers (up to 127) must fit
    /// into the mount options of overlayfs, which are limited to one memory page.
    const NAME_LENGTH: usize = 26;
    /// Unused layers are kept for a day, so that a rollback on the same day downloads nothing.
    const UNUSED_RETENTION: Duration = Duration::from_secs(24 * 3600);

    async fn unpack(&self, artefact: &Artefact, directory: &Path) -> Result<(), FetchError> {
        let _permit = self.permits.acquire().await;
        let blob = self.replicas.download(artefact).await?;
        let (digest, directory) = (artefact.digest.clone(), directory.to_owned());
        let unpacked = blocking(move || layer::unpack(blob, &digest, &directory)).await;
        unpacked.map_err(|error| FetchError {
            reason: format!(
                "could not unpack layer {:.12}: {}",
                artefact.digest.as_str(),
                error_chain(&error)
            ),
            permanent: error.is_invalid() || error.is_disk_full(),
        })?;
        tracing::info!(digest = %artefact.digest, bytes = artefact.size_bytes, "layer unpacked");
        Ok(())
    }
}
