//! Artefacts from the control nodes that hold them: fetched as archives, verified against their
//! names, unpacked, and the archives dropped.

use std::fs::File;
use std::io;
use std::path::Path;

use super::Source;
use crate::assignment::Artefact;
use crate::hands::FetchError;
use crate::machine::{blocking, chain};
use fleet_blobs::archive;
use fleet_local::trust::Trust;

#[derive(Clone)]
pub(crate) struct Holders {
    client: fleet_blobs::Client,
    archives: fleet_blobs::Store,
}

impl Holders {
    /// Archives on their way are kept in `directory`, artefacts will be unpacked below `artefacts`.
    pub(crate) fn open(trust: &Trust, directory: &Path, artefacts: &Path) -> anyhow::Result<Self> {
        let archives = fleet_blobs::Store::open(directory, fleet_blobs::MAX_ARTEFACT_BYTES)?;
        // Left by an agent that was killed before it could unpack them.
        for object in archives.list()? {
            archives.remove(&object.digest)?;
        }
        std::fs::create_dir_all(artefacts)?;
        archive::remove_leftovers(artefacts)?;
        Ok(Self {
            client: fleet_blobs::Client::new(trust.clone()),
            archives,
        })
    }

    /// Fetches an object and returns it as an open file, whose space is freed when it is closed.
    pub(super) async fn download(&self, artefact: &Artefact) -> Result<File, FetchError> {
        let digest = &artefact.digest;
        let object = fleet_blobs::Object {
            digest: digest.clone(),
            size: artefact.size_bytes,
        };
        let holders: Vec<_> = artefact.holders.iter().map(ToString::to_string).collect();
        let fetched = self.client.fetch(&object, &holders, &self.archives).await;
        fetched.map_err(|error| match error {
            fleet_blobs::client::Error::Store(error) if error.is_disk_full() => disk_full(&error),
            error => later("could not fetch the artefact", &error),
        })?;
        let file = self
            .archives
            .open_unverified(digest)
            .map_err(|error| later("could not open the fetched artefact", &error))?;
        if let Err(error) = self.archives.remove(digest) {
            tracing::warn!(%digest, %error, "could not remove a fetched archive");
        }
        let missing = || io::Error::from(io::ErrorKind::NotFound);
        file.ok_or_else(|| later("the fetched artefact is gone", &missing()))
    }
}

impl Source for Holders {
    async fn unpack(&self, artefact: &Artefact, directory: &Path) -> Result<(), FetchError> {
        let (file, directory) = (self.download(artefact).await?, directory.to_owned());
        blocking(move || unpack(file, &directory)).await
    }
}

fn unpack(file: File, directory: &Path) -> Result<(), FetchError> {
    match archive::unpack(file, directory, &archive::Limits::default()) {
        Ok(_) | Err(archive::Error::Exists { .. }) => Ok(()),
        Err(error @ (archive::Error::NoSpace { .. } | archive::Error::Reserve(_))) => {
            Err(disk_full(&error))
        }
        Err(error @ (archive::Error::Write { .. } | archive::Error::Read { .. })) => {
            Err(later("could not unpack the artefact", &error))
        }
        // The archive itself is at fault, and stays so.
        Err(error) => Err(FetchError {
            reason: format!("the artefact was refused: {}", chain(&error)),
            hopeless: true,
        }),
    }
}

/// Not retried: the failure makes the reason visible, and the replacement can go to another node.
fn disk_full(error: &(dyn std::error::Error + 'static)) -> FetchError {
    FetchError {
        reason: chain(error),
        hopeless: true,
    }
}

fn later(doing: &str, error: &(dyn std::error::Error + 'static)) -> FetchError {
    FetchError {
        reason: format!("{doing}: {}", chain(error)),
        hopeless: false,
    }
}
