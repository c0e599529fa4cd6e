//! Downloads artefacts from their replicas, verifies their digests and unpacks them.

use std::fs::File;
use std::io;
use std::path::Path;

use fleet_blobs::archive;
use fleet_local::config::{Endpoint, Node};
use fleet_model::process::assignment::Artefact;

use super::{FetchError, Key, Source, peers::Peers};
use crate::error::{blocking, error_chain};

#[derive(Clone)]
pub(crate) struct Replicas {
    client: fleet_blobs::Client,
    archives: fleet_blobs::Store,
    peers: Peers,
}

impl Replicas {
    /// Downloads are stored in `directory`. `artefacts` is the directory below which they are later
    /// unpacked; leftovers of interrupted unpacking are removed from it.
    pub(crate) fn open(node: &Node, directory: &Path, artefacts: &Path) -> anyhow::Result<Self> {
        let archives = fleet_blobs::Store::open(directory, fleet_blobs::MAX_ARTEFACT_BYTES)?;
        // Remove the archives that a killed agent downloaded but did not unpack.
        for object in archives.list()? {
            archives.remove(&object.digest)?;
        }
        std::fs::create_dir_all(artefacts)?;
        archive::remove_leftovers(artefacts)?;
        Ok(Self {
            client: fleet_blobs::Client::new(node.trust.clone()),
            peers: Peers::open(node)?,
            archives,
        })
    }

    /// Fetches an artefact and returns it as an open, already unlinked file, whose space is freed
    /// when it is closed.
    pub(super) async fn download(&self, artefact: &Artefact) -> Result<File, FetchError> {
        let digest = &artefact.digest;
        let object = fleet_blobs::Object {
            digest: digest.clone(),
            size: artefact.size_bytes,
        };
        let endpoints = artefact
            .replicas
            .iter()
            .filter_map(|text| text.parse::<Endpoint>().ok());
        let replicas: Vec<_> = endpoints.map(|endpoint| endpoint.to_string()).collect();
        let reservation = Box::pin(self.peers.fetch(&object, &replicas, &self.archives)).await;
        let fetched = self.client.fetch(&object, &replicas, &self.archives).await;
        fetched.map_err(|error| match error {
            fleet_blobs::client::Error::Store(error) if error.is_disk_full() => disk_full(&error),
            error => transient("could not fetch the artefact", &error),
        })?;
        if let Some(reservation) = reservation {
            self.peers.offer(reservation, &object, &self.archives);
        }
        let file = self
            .archives
            .open_unverified(digest)
            .map_err(|error| transient("could not open the fetched artefact", &error))?;
        if let Err(error) = self.archives.remove(digest) {
            tracing::warn!(%digest, %error, "could not remove a fetched archive");
        }
        let missing = || io::Error::from(io::ErrorKind::NotFound);
        file.ok_or_else(|| transient("the fetched artefact is gone", &missing()))
    }
}

impl Source for Replicas {
    async fn unpack(&self, artefact: &Artefact, directory: &Path) -> Result<(), FetchError> {
        let (file, directory) = (self.download(artefact).await?, directory.to_owned());
        let date = Key::of(artefact).date;
        blocking(move || unpack(file, &directory, date)).await
    }
}

fn unpack(file: File, directory: &Path, date: Option<u64>) -> Result<(), FetchError> {
    match archive::unpack_dated(file, directory, &archive::Limits::default(), date) {
        Ok(_) | Err(archive::Error::Exists { .. }) => Ok(()),
        Err(error @ (archive::Error::NoSpace { .. } | archive::Error::ReservedSpace(_))) => {
            Err(disk_full(&error))
        }
        Err(error @ (archive::Error::Write { .. } | archive::Error::Read { .. })) => {
            Err(transient("could not unpack the artefact", &error))
        }
        // The archive is invalid, so a retry would fail too.
        Err(error) => Err(FetchError {
            reason: format!("the artefact is invalid: {}", error_chain(&error)),
            permanent: true,
        }),
    }
}

/// A full disk is a permanent error, so that the user sees the reason and the replacement frontend
/// can go to another node.
fn disk_full(error: &(dyn std::error::Error + 'static)) -> FetchError {
    FetchError {
        reason: error_chain(error),
        permanent: true,
    }
}

fn transient(action: &str, error: &(dyn std::error::Error + 'static)) -> FetchError {
    FetchError {
        reason: format!("{action}: {}", error_chain(error)),
        permanent: false,
    }
}
