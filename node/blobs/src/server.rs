//! `fleet.internal.Blobs`: serves the objects in this node's store to other nodes. An object (also
//! called a blob or artefact) is an immutable file that is named by its digest.
//!
//! An object is hashed while it is sent. A damaged copy is quarantined (moved out of the store) and
//! the stream ends with DATA_LOSS. The client would detect the damage too, but this way the copy is
//! replaced instead of being served again.

use std::{fs::File, io::Read as _, pin::Pin, sync::atomic::Ordering::Relaxed};

use bytes::Bytes;
use fleet_proto::internal::{
    Chunk, FetchRequest, HasRequest, HasResponse, Object, blobs_server::Blobs,
};
use futures::{Stream, StreamExt as _, stream};
use tonic::{Request, Response, Status};

use super::{
    digest::{Digest, Hasher},
    receive::blocking,
    store::{self, CHUNK, Store},
};

/// The maximum number of digests in one `Has` request.
const MAX_DIGESTS: usize = 1000;

/// The gRPC service for a store. It has no access control: the server that hosts it must authorise
/// the callers.
#[derive(Clone)]
pub struct Service {
    store: Store,
}

impl Service {
    #[must_use]
    pub fn new(store: Store) -> Self {
        Self { store }
    }
}

#[tonic::async_trait]
impl Blobs for Service {
    async fn has(&self, request: Request<HasRequest>) -> Result<Response<HasResponse>, Status> {
        let requested = request.into_inner().digests;
        if requested.len() > MAX_DIGESTS {
            let text = format!("at most {MAX_DIGESTS} digests are allowed in one request");
            return Err(Status::invalid_argument(text));
        }
        let digests = requested
            .iter()
            .map(|text| parse(text))
            .collect::<Result<Vec<_>, _>>()?;
        let store = self.store.clone();
        let present = blocking(move || {
            let mut present = Vec::new();
            for digest in digests {
                if let Some(size) = store.size(&digest)? {
                    present.push(Object {
                        digest: digest.to_string(),
                        size,
                    });
                }
            }
            Ok(present)
        })
        .await
        .map_err(status)?;
        Ok(Response::new(HasResponse { held: present }))
    }

    type FetchStream = Pin<Box<dyn Stream<Item = Result<Chunk, Status>> + Send>>;

    async fn fetch(
        &self,
        request: Request<FetchRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let FetchRequest { digest, offset } = request.into_inner();
        let digest = parse(&digest)?;
        let (store, name) = (self.store.clone(), digest.clone());
        let open = move || Ok(store.open_unverified(&name)?.zip(store.size(&name)?));
        let Some((file, total)) = blocking(open).await.map_err(status)? else {
            return Err(Status::not_found("this node does not have the object"));
        };
        if offset > total {
            return Err(Status::out_of_range(
                "the object is shorter than the offset",
            ));
        }
        let download = Download {
            store: self.store.clone(),
            digest,
            file,
            hasher: Hasher::default(),
            skip: offset,
        };
        let chunks = stream::try_unfold(download, |mut download| async move {
            let read = blocking(move || Ok((download.next()?, download))).await;
            let (data, download) = read.map_err(status)?;
            if let Some(data) = data {
                return Ok(Some((Chunk { data, total: 0 }, download)));
            }
            if !blocking(move || download.verify()).await.map_err(status)? {
                return Err(Status::data_loss("this node's copy is damaged"));
            }
            Ok(None)
        });
        // The first message has the size of the object and no data.
        let data = Bytes::new();
        let first = stream::iter([Ok(Chunk { data, total })]);
        Ok(Response::new(Box::pin(first.chain(chunks))))
    }
}

/// An object being sent.
struct Download {
    store: Store,
    digest: Digest,
    file: File,
    hasher: Hasher,
    /// The number of bytes before the requested offset, which are hashed but not sent.
    skip: u64,
}

impl Download {
    /// Returns the next bytes to send, or `None` at the end of the file.
    fn next(&mut self) -> Result<Option<Bytes>, store::Error> {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK);
            let read = (&self.file).take(CHUNK as u64).read_to_end(&mut chunk);
            if read.map_err(|source| store::Error::Source { source })? == 0 {
                return Ok(None);
            }
            self.hasher.update(&chunk);
            let skipped = self.skip.min(chunk.len() as u64);
            self.skip -= skipped;
            // `skipped` is at most the length of the chunk, so the cast is safe.
            let data = Bytes::from(chunk).slice(skipped as usize..);
            if !data.is_empty() {
                let sent_bytes = self.store.sent_bytes();
                sent_bytes.fetch_add(data.len() as u64, Relaxed);
                return Ok(Some(data));
            }
        }
    }

    /// Returns whether the file was intact, and quarantines it if not.
    fn verify(self) -> Result<bool, store::Error> {
        let is_intact = self.hasher.finish() == self.digest;
        if !is_intact {
            self.store.quarantine(&self.digest)?;
        }
        Ok(is_intact)
    }
}

fn parse(text: &str) -> Result<Digest, Status> {
    Digest::parse(text)
        .ok_or_else(|| Status::invalid_argument("a digest is 64 lowercase hexadecimal digits"))
}

fn status(error: store::Error) -> Status {
    tracing::warn!(%error, "the artefact store failed");
    match error {
        store::Error::NoSpace { .. } | store::Error::TooLarge { .. } => {
            Status::resource_exhausted(error.to_string())
        }
        store::Error::Mismatch { .. } => Status::data_loss(error.to_string()),
        store::Error::Abandoned => Status::unavailable(error.to_string()),
        _ => Status::internal(error.to_string()),
    }
}
