//! `fleet.internal.Blobs`: serves the objects in this node's store to other nodes. An object (also
//! called a blob or artefact) is an immutable file that is named by its digest.
//!
//! An object is hashed while it is sent. A damaged copy is quarantined (moved out of the store) and
//! the stream ends with DATA_LOSS. The client would detect the damage too, but this way the copy is
//! replaced instead of being served again.

use std::{fs::File, io::Read as _, pin::Pin};

use bytes::Bytes;
use fleet_proto::internal::{
    Chunk, FetchRequest, HasRequest, HasResponse, Object, blobs_server::Blobs,
};
use futures::{Stream, stream};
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
        let store = self.store.clone();
        let download = blocking(move || Download::open(store, digest, offset))
            .await
            .map_err(status)?;
        let Some(download) = download else {
            return Err(Status::not_found("this node does not have the object"));
        };
        if offset > download.total {
            return Err(Status::out_of_range(
                "the object is shorter than the offset",
            ));
        }
        let chunks = stream::try_unfold(download, |mut download| async move {
            let (chunk, download) = blocking(move || Ok((download.next()?, download)))
                .await
                .map_err(status)?;
            match chunk {
                NextMessage::Chunk(chunk) => Ok(Some((chunk, download))),
                NextMessage::End => Ok(None),
                NextMessage::Damaged => Err(Status::data_loss("this node's copy is damaged")),
            }
        });
        Ok(Response::new(Box::pin(chunks)))
    }
}

/// An object being sent.
struct Download {
    store: Store,
    digest: Digest,
    file: File,
    /// `None` after the digest was checked.
    hasher: Option<Hasher>,
    /// The number of bytes before the requested offset, which are hashed but not sent.
    skip: u64,
    total: u64,
    /// Whether the first message, which has the size of the object and no data, was sent.
    sent_total: bool,
}

enum NextMessage {
    Chunk(Chunk),
    End,
    Damaged,
}

impl Download {
    fn open(store: Store, digest: Digest, offset: u64) -> Result<Option<Self>, store::Error> {
        let (Some(file), Some(total)) = (store.open_unverified(&digest)?, store.size(&digest)?)
        else {
            return Ok(None);
        };
        let hasher = Some(Hasher::default());
        Ok(Some(Self {
            store,
            digest,
            file,
            hasher,
            skip: offset,
            total,
            sent_total: false,
        }))
    }

    fn next(&mut self) -> Result<NextMessage, store::Error> {
        if !self.sent_total {
            self.sent_total = true;
            return Ok(NextMessage::Chunk(Chunk {
                data: Bytes::new(),
                total: self.total,
            }));
        }
        let mut buffer = vec![0; CHUNK];
        loop {
            let read = self.read(&mut buffer)?;
            if read == 0 {
                return self.end();
            }
            if let Some(hasher) = &mut self.hasher {
                hasher.update(&buffer[..read]);
            }
            let skipped = self.skip.min(read as u64);
            self.skip -= skipped;
            // `skipped` is at most the length of the chunk, so the cast is safe.
            let skipped = skipped as usize;
            if skipped < read {
                buffer.truncate(read);
                let data = Bytes::from(buffer).slice(skipped..);
                self.store
                    .sent_bytes()
                    .fetch_add(data.len() as u64, std::sync::atomic::Ordering::Relaxed);
                return Ok(NextMessage::Chunk(Chunk { data, total: 0 }));
            }
        }
    }

    fn read(&mut self, buffer: &mut [u8]) -> Result<usize, store::Error> {
        loop {
            match self.file.read(buffer) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                result => return result.map_err(|source| store::Error::Source { source }),
            }
        }
    }

    fn end(&mut self) -> Result<NextMessage, store::Error> {
        match self.hasher.take().map(Hasher::finish) {
            Some(found) if found != self.digest => {
                self.store.quarantine(&self.digest)?;
                Ok(NextMessage::Damaged)
            }
            _ => Ok(NextMessage::End),
        }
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
