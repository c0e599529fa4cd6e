//! Fetches an artefact from its replicas (the nodes that store it) into the local store.
//!
//! The replicas are tried in the caller's order, nearest first. If a transfer breaks, the next
//! replica continues at the same offset. The result is verified as a whole. If it is damaged, the
//! faulty replica is unknown, so each replica is then asked for the whole artefact.

use std::time::Duration;

use fleet_images::layer;
use fleet_proto::internal::{FetchRequest, blobs_client::BlobsClient};
use fleet_trust::ExpectedPeer;
use tokio::time::timeout;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

use super::{
    digest::Digest,
    locks::DigestLocks,
    receive::{Incoming, blocking},
    store::{self, Object, Store},
};
use fleet_local::trust::Trust;

/// Fetches artefacts. Concurrent fetches of one artefact through clones of a client transfer it
/// once.
#[derive(Clone)]
pub struct Client {
    /// Authenticates this node to the replicas.
    trust: Trust,
    timeouts: Timeouts,
    locks: DigestLocks,
}

/// How long to wait for a replica before trying the next one. A whole fetch has no deadline: it
/// continues as long as bytes arrive, and the caller may drop it at any time.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// The timeout for establishing the connection.
    pub connect: Duration,
    /// The timeout between two chunks. It must allow a resuming replica to read its file up to the
    /// offset.
    pub stall: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(2),
            stall: Duration::from_secs(10),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot store a fetched artefact")]
    Store(#[from] store::Error),
    #[error("no replica delivered artefact {digest}: {}", describe(attempts))]
    Exhausted {
        digest: Digest,
        attempts: Vec<Attempt>,
    },
}

/// A failed attempt to fetch from one replica.
#[derive(Debug)]
pub struct Attempt {
    pub replica: String,
    pub failure: Failure,
}

/// The reason why a replica did not deliver the object.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("not an address")]
    Address { source: tonic::transport::Error },
    #[error("unreachable")]
    Connect { source: tonic::transport::Error },
    #[error("no answer for {} s", after.as_secs_f32())]
    Stalled { after: Duration },
    #[error("{}", status.message())]
    Refused { status: Status },
    #[error("reported {found} bytes instead of {expected}")]
    Size { expected: u64, found: u64 },
    #[error("sent data that does not match the digest")]
    Damaged,
}

impl Client {
    pub fn new(trust: Trust) -> Self {
        Self::with_timeouts(trust, Timeouts::default())
    }

    pub fn with_timeouts(trust: Trust, timeouts: Timeouts) -> Self {
        Self {
            trust,
            timeouts,
            locks: DigestLocks::default(),
        }
    }

    /// Ensures that `store` has an intact copy of the object, trying `replicas` (`host:port`) in
    /// order. Cancelling it leaves no partial data.
    pub async fn fetch(
        &self,
        object: &Object,
        replicas: &[String],
        store: &Store,
    ) -> Result<(), Error> {
        let _lock = self.locks.lock(&object.digest).await;
        let (local, digest) = (store.clone(), object.digest.clone());
        let has_intact_copy =
            move || Ok(local.open_verified(&digest)?.is_some() && local.touch_if_present(&digest)?);
        if blocking(has_intact_copy).await? {
            return Ok(());
        }
        store.ensure_space(object.size)?;
        let mut attempts = Vec::new();
        if self
            .fetch_from(object, replicas, store, &mut attempts)
            .await?
        {
            return Ok(());
        }
        // All replicas have been tried. After damage, try each one again for the whole object.
        if attempts
            .iter()
            .any(|attempt| matches!(attempt.failure, Failure::Damaged))
        {
            for replica in replicas {
                let replica = std::slice::from_ref(replica);
                if self
                    .fetch_from(object, replica, store, &mut attempts)
                    .await?
                {
                    return Ok(());
                }
            }
        }
        Err(Error::Exhausted {
            digest: object.digest.clone(),
            attempts,
        })
    }

    /// Assembles the object from the parts that the replicas deliver. Returns false if that fails.
    async fn fetch_from(
        &self,
        object: &Object,
        replicas: &[String],
        store: &Store,
        attempts: &mut Vec<Attempt>,
    ) -> Result<bool, store::Error> {
        let mut incoming = Incoming::begin(store).await?;
        // Accept the object even above this store's size limit. Its size was checked when it was
        // first uploaded, and data snapshots have a higher limit.
        incoming.raise_size_limit(object.size);
        for replica in replicas {
            let mut failed = |failure| {
                tracing::debug!(digest = %object.digest, replica, %failure, "artefact not fetched");
                attempts.push(Attempt {
                    replica: replica.clone(),
                    failure,
                });
            };
            match self.copy(replica, object, &mut incoming).await {
                Ok(()) => match incoming.finish(Some(object.digest.clone())).await {
                    Ok(_) => return Ok(true),
                    Err(store::Error::Mismatch { .. }) => {
                        failed(Failure::Damaged);
                        return Ok(false);
                    }
                    Err(error) => return Err(error),
                },
                Err(CopyError::Store(error)) => return Err(error),
                Err(CopyError::Replica(Failure::Damaged)) => {
                    failed(Failure::Damaged);
                    return Ok(false);
                }
                Err(CopyError::Replica(failure)) => failed(failure),
            }
        }
        Ok(false)
    }

    /// Appends the rest of the object from `replica` to `incoming`.
    async fn copy(
        &self,
        replica: &str,
        object: &Object,
        incoming: &mut Incoming,
    ) -> Result<(), CopyError> {
        let mut client = self.connect(replica).await?;
        let request = FetchRequest {
            digest: object.digest.to_string(),
            offset: incoming.written(),
        };
        let mut chunks = self
            .with_stall_timeout(client.fetch(request))
            .await?
            .into_inner();
        let mut expected = object.size;
        let mut announced = None;
        while let Some(chunk) = self.with_stall_timeout(chunks.message()).await? {
            let found = *announced.get_or_insert(chunk.total);
            if chunk.data.is_empty() {
                continue;
            }
            // Accept the replica's size for an image layer. Its digest covers the uncompressed
            // content, and its compressed size depends on the zstd version.
            if incoming.written() == 0 && chunk.data.starts_with(&layer::MARKER) {
                expected = found;
            }
            let after = incoming.written() + chunk.data.len() as u64;
            if found != expected || after > expected {
                let found = found.max(after);
                return Err(Failure::Size { expected, found }.into());
            }
            incoming.write(chunk.data).await.map_err(CopyError::Store)?;
        }
        if incoming.written() < expected {
            let found = incoming.written();
            return Err(Failure::Size { expected, found }.into());
        }
        Ok(())
    }

    async fn connect(&self, replica: &str) -> Result<BlobsClient<Channel>, Failure> {
        let endpoint = Endpoint::from_shared(format!("https://{replica}"))
            .map_err(|source| Failure::Address { source })?
            .connect_timeout(self.timeouts.connect);
        let channel = self.trust.connect(&endpoint, ExpectedPeer::Control).await;
        let channel = channel.map_err(|source| Failure::Connect { source })?;
        Ok(BlobsClient::new(channel))
    }

    async fn with_stall_timeout<T>(
        &self,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Failure> {
        match timeout(self.timeouts.stall, answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(status)) if status.code() == Code::DataLoss => Err(Failure::Damaged),
            Ok(Err(status)) => Err(Failure::Refused { status }),
            Err(_) => Err(Failure::Stalled {
                after: self.timeouts.stall,
            }),
        }
    }
}

/// The reason why a copy failed. Another replica cannot help after an error of the local store.
enum CopyError {
    Replica(Failure),
    Store(store::Error),
}

impl From<Failure> for CopyError {
    fn from(failure: Failure) -> Self {
        Self::Replica(failure)
    }
}

/// Returns `a: unreachable; b: …`.
fn describe(attempts: &[Attempt]) -> String {
    if attempts.is_empty() {
        return "no node has it".to_owned();
    }
    let describe = |Attempt { replica, failure }: &Attempt| format!("{replica}: {failure}");
    attempts.iter().map(describe).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests;
