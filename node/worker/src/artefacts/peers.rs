//! Fetches large artefacts from other workers, and offers them in turn. The control nodes remain the
//! source whenever any of this fails.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use fleet_blobs::{Digest, Object, Store, receive::Incoming};
use fleet_local::{config::Node, leader, trust::Trust};
use fleet_model::{ids::NodeId, rules::sources::OFFERED_FOR};
use fleet_network::{Dialer, sockets::KEEPALIVE};
use fleet_proto::internal::{
    BlobSource, SourceRequest, blob_sources_client::BlobSourcesClient, source_request::Step,
};
use fleet_supervisor::disk::create_private_dir;
use futures::StreamExt as _;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;
use tonic::Streaming;

/// Below this size, asking for a source costs a control node as much as sending the artefact.
const MIN_BYTES: u64 = 256 << 10;
const ATTEMPTS: usize = 3;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Slow workers delay the others by at most this time, plus a second for each megabyte.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct Peers {
    trust: Trust,
    dialer: Arc<Dialer>,
    offered: PathBuf,
}

/// A source that a control node has reserved for this worker. Dropping it frees the source.
pub(super) struct Reservation {
    steps: mpsc::Sender<SourceRequest>,
    responses: Streaming<BlobSource>,
}

impl Peers {
    pub(super) fn open(node: &Node) -> io::Result<Self> {
        let offered = node.paths().offered_artefacts();
        let _ = std::fs::remove_dir_all(&offered);
        create_private_dir(&offered)?;
        let dialer = Dialer::new(
            node.trust.clone(),
            node.paths(),
            node.settings.advertise.host(),
            KEEPALIVE,
        );
        Ok(Self {
            trust: node.trust.clone(),
            dialer,
            offered,
        })
    }

    /// Fetches the object from a worker, or waits until it is this node's turn at the control nodes.
    /// The caller passes the result to [`Self::offer`] once it has the object.
    pub(super) async fn fetch(
        &self,
        object: &Object,
        control: &[String],
        store: &Store,
    ) -> Option<Reservation> {
        if object.size < MIN_BYTES || store.ensure_space(object.size).is_err() {
            return None;
        }
        let attempts = async {
            for _ in 0..ATTEMPTS {
                let mut reservation = self.reserve(&object.digest, control).await?;
                let Some(node) = reservation.responses.message().await.ok()??.node_id else {
                    return Some(reservation);
                };
                match self.copy(NodeId(node), object, store).await {
                    Ok(()) => return Some(reservation),
                    Err(error) => tracing::warn!(node, %error, "cannot fetch from another worker"),
                }
                reservation.end(false).await;
            }
            None
        };
        timeout(PATIENCE + Duration::from_micros(object.size), attempts)
            .await
            .ok()?
    }

    /// Keeps a copy for other workers for a while, if the disk has room for it.
    pub(super) fn offer(&self, reservation: Reservation, object: &Object, store: &Store) {
        let path = self.offered.join(number(&object.digest).to_string());
        // Unpacking takes a multiple of the size.
        if store.ensure_space(object.size.saturating_mul(8)).is_ok()
            && store.link(&object.digest, &path).is_ok()
        {
            tokio::spawn(async move {
                reservation.end(true).await;
                tokio::time::sleep(Duration::from(OFFERED_FOR) + STALL_TIMEOUT).await;
                let _ = std::fs::remove_file(path);
            });
        }
    }

    async fn reserve(&self, digest: &Digest, control: &[String]) -> Option<Reservation> {
        // In the same order on all workers.
        for address in std::collections::BTreeSet::from_iter(control) {
            if let Ok(channel) = leader::connect(&self.trust, address, CONNECT_TIMEOUT).await {
                let (steps, requests) = mpsc::channel(2);
                steps
                    .try_send(SourceRequest {
                        step: Some(Step::Digest(digest.to_string())),
                    })
                    .ok()?;
                let responses = BlobSourcesClient::new(channel)
                    .reserve(ReceiverStream::new(requests))
                    .await
                    .ok()?
                    .into_inner();
                return Some(Reservation { steps, responses });
            }
        }
        None
    }

    async fn copy(&self, node: NodeId, object: &Object, store: &Store) -> anyhow::Result<()> {
        let stream = timeout(
            STALL_TIMEOUT,
            self.dialer.artefact(node, number(&object.digest)),
        )
        .await??;
        let (mut chunks, mut incoming) = (
            ReaderStream::with_capacity(stream, 256 << 10),
            Incoming::begin(store).await?,
        );
        incoming.raise_size_limit(object.size);
        while let Some(chunk) = timeout(STALL_TIMEOUT, chunks.next()).await? {
            incoming.write(chunk?).await?;
            // The size of a layer depends on the version of zstd that has compressed it.
            anyhow::ensure!(
                incoming.written() / 2 <= object.size,
                "it sends too many bytes"
            );
        }
        incoming.finish(Some(object.digest.clone())).await?;
        Ok(())
    }
}

impl Reservation {
    async fn end(mut self, fetched: bool) {
        let _ = self.steps.try_send(SourceRequest {
            step: Some(Step::Fetched(fetched)),
        });
        // Dropping the call earlier would cancel the request.
        let _ = timeout(STALL_TIMEOUT, self.responses.message()).await;
    }
}

/// The start of the digest suffices as a name, because the recipient verifies all of it.
fn number(digest: &Digest) -> u64 {
    u64::from_str_radix(&digest.as_str()[..16], 16).unwrap_or_default()
}
