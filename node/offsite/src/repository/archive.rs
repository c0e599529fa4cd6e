//! The base backups and the WAL of databases. Each object is compressed with zstd.

use std::{
    collections::BTreeMap,
    io::{self, Read},
};

use bytes::{Buf, Bytes};
use fleet_blobs::Digest;
use tokio::sync::mpsc;
use zstd::stream::read::Encoder;

use super::Repository;
use crate::{
    Error,
    encryption::{Parts, Plaintext},
};

const CHUNK_BYTES: u64 = 64 << 10;

/// An object of an archive.
pub struct Archived {
    /// `CLUSTER_ID/wal/NUMBER`.
    pub directory: String,
    /// `base/NAME`, or the name that PostgreSQL gives a file of its WAL.
    pub name: String,
    /// By the clock of the bucket, in milliseconds since 1970.
    pub written_ms: u64,
}

/// The form in which the content of an object is passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Plain,
    /// As it is stored, so that the other end can compress or decompress it.
    Zstd,
}

impl Repository {
    /// Uploads `chunks`, which end with an empty one. If the sender is dropped before that, no
    /// object appears. `max_bytes` determines the size of the parts.
    pub async fn write_archived(
        &self,
        object: &str,
        form: Form,
        chunks: mpsc::Receiver<Bytes>,
        max_bytes: u64,
    ) -> Result<(), Error> {
        let reader = Terminated {
            chunks,
            chunk: Bytes::new(),
            has_ended: false,
        };
        let compressed: Box<dyn Read + Send> = match form {
            Form::Plain => Box::new(Encoder::new(reader, 0).map_err(Error::local)?),
            Form::Zstd => Box::new(reader),
        };
        let parts = Parts::encrypt(&self.key, compressed, max_bytes);
        self.bucket.put(object, parts, |_| {}).await.map(drop)
    }

    /// Returns the size of each object of an archive, by its name.
    pub async fn list_archived(&self, directory: &str) -> Result<BTreeMap<String, u64>, Error> {
        let objects = self.bucket.list(directory).await?.into_iter();
        Ok(objects.map(|it| (it.name, it.bytes)).collect())
    }

    /// Stores a text that is short enough to be in memory.
    pub async fn write_archived_text(&self, object: &str, text: &str) -> Result<(), Error> {
        let compressed = zstd::encode_all(text.as_bytes(), 0).map_err(Error::local)?;
        let parts = Parts::encrypt(&self.key, io::Cursor::new(compressed), 0);
        self.bucket.put(object, parts, |_| {}).await.map(drop)
    }

    /// Reads a whole object, and returns up to `limit` bytes from its start.
    pub async fn read_archived_start(&self, object: &str, limit: u64) -> Result<Vec<u8>, Error> {
        let read = move |plain: Plaintext| {
            let (mut decoder, mut start) =
                (zstd::Decoder::new(plain).map_err(Error::local)?, Vec::new());
            let read = decoder.by_ref().take(limit).read_to_end(&mut start);
            let read = read.and_then(|_| io::copy(&mut decoder, &mut io::sink()));
            read.map_err(|error| decoder.get_ref().get_ref().damaged(error))?;
            Ok(start)
        };
        self.read(object, read).await
    }

    /// Like [`Self::read_archived`], for a part of a snapshot, which is compressed in the same way.
    pub async fn read_snapshot_part(
        &self,
        cluster_id: &str,
        digest: &Digest,
        chunks: mpsc::Sender<Bytes>,
    ) -> Result<(), Error> {
        self.read_archived(&self.blob_object(cluster_id, digest), Form::Plain, chunks)
            .await
    }

    /// Sends the content of an object, or as much of it as the receiver takes.
    pub async fn read_archived(
        &self,
        object: &str,
        form: Form,
        chunks: mpsc::Sender<Bytes>,
    ) -> Result<(), Error> {
        // The receiver sees the end only after the result, so it does not blame a damaged object on itself.
        let _open = chunks.clone();
        let copy = move |mut plain: Plaintext| {
            match form {
                Form::Plain => zstd::Decoder::new(&mut plain).and_then(|it| send_all(it, &chunks)),
                Form::Zstd => send_all(&mut plain, &chunks),
            }
            .map_err(|error| plain.damaged(error))
        };
        self.read(object, copy).await
    }

    /// Aborts the multipart uploads that a crash has left in one archive.
    pub async fn abort_archived(&self, directory: &str) -> Result<usize, Error> {
        self.bucket.abort_uploads(directory).await
    }

    /// Deletes the objects that are not needed, as far as the bucket allows. Returns the last refusal.
    pub async fn prune_archived(
        &self,
        cluster_id: &str,
        is_needed: impl Fn(&Archived) -> bool,
    ) -> Result<(), Error> {
        let root = format!("{cluster_id}/wal");
        let mut unneeded = Vec::new();
        for object in self.bucket.list(&root).await? {
            if let Some((number, name)) = object.name.split_once('/') {
                let it = Archived {
                    directory: format!("{root}/{number}"),
                    name: name.to_owned(),
                    written_ms: object.written_ms,
                };
                unneeded.extend((!is_needed(&it)).then(|| format!("{root}/{}", object.name)));
            }
        }
        self.delete_all(unneeded).await
    }
}

fn send_all(mut content: impl Read, chunks: &mpsc::Sender<Bytes>) -> io::Result<()> {
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
        let read = content.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
        if read == 0 || chunks.blocking_send(chunk.into()).is_err() {
            return Ok(());
        }
    }
}

struct Terminated {
    chunks: mpsc::Receiver<Bytes>,
    chunk: Bytes,
    has_ended: bool,
}

impl Read for Terminated {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() && !self.has_ended {
            self.chunk = self
                .chunks
                .blocking_recv()
                .ok_or(io::ErrorKind::UnexpectedEof)?;
            self.has_ended = self.chunk.is_empty();
        }
        (&mut self.chunk).reader().read(buffer)
    }
}
