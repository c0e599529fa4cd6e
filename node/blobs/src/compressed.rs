//! Compresses a stream with zstd into an object, and reads it back. One chunk at a time is in
//! memory.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
};

use bytes::Bytes;
use futures::{Stream, stream};

use super::{
    receive::blocking,
    store::{CHUNK, Error, Store, Stored, Upload},
};

const ZSTD_LEVEL: i32 = 3;

/// An object that is being written. Dropping it removes the partial file.
pub struct Writer {
    upload: Upload,
    encoder: zstd::Encoder<'static, Vec<u8>>,
}

impl Writer {
    /// Begins an object that may have `limit` bytes after compression, or the store's size limit if
    /// that is higher.
    pub async fn begin(store: &Store, limit: u64) -> Result<Self, Error> {
        let store = store.clone();
        let mut upload = blocking(move || store.begin_upload()).await?;
        upload.raise_size_limit(limit);
        let encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL).map_err(compression)?;
        Ok(Self { upload, encoder })
    }

    pub async fn write(mut self, chunk: Bytes) -> Result<Self, Error> {
        blocking(move || {
            self.encoder.write_all(&chunk).map_err(compression)?;
            self.upload.write(self.encoder.get_ref())?;
            self.encoder.get_mut().clear();
            Ok(self)
        })
        .await
    }

    pub async fn finish(mut self) -> Result<Stored, Error> {
        blocking(move || {
            let rest = self.encoder.finish().map_err(compression)?;
            self.upload.write(&rest)?;
            self.upload.finish(None)
        })
        .await
    }
}

fn compression(source: io::Error) -> Error {
    Error::Source { source }
}

/// Returns the decompressed content of an object, in chunks. A truncated file ends with an error.
pub fn read(file: File) -> io::Result<impl Stream<Item = io::Result<Bytes>> + Send> {
    let decoder = zstd::Decoder::new(file)?;
    Ok(stream::try_unfold(decoder, |mut decoder| async move {
        let next = tokio::task::spawn_blocking(move || {
            let mut chunk = Vec::with_capacity(CHUNK);
            let read = decoder
                .by_ref()
                .take(CHUNK as u64)
                .read_to_end(&mut chunk)?;
            Ok((read > 0).then(|| (chunk.into(), decoder)))
        });
        next.await?
    }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use futures::TryStreamExt as _;

    use super::*;
    use crate::digest;

    /// Returns 1 MiB that compresses to about half.
    fn content() -> Vec<u8> {
        let digests = (0..16_384_u32).map(|n| digest::of(&n.to_be_bytes()).to_string());
        digests.collect::<String>().into_bytes()
    }

    async fn store(store: &Store, limit: u64) -> Result<Stored, Error> {
        let mut writer = Writer::begin(store, limit).await?;
        for chunk in content().chunks(50_000) {
            writer = writer.write(Bytes::copy_from_slice(chunk)).await?;
        }
        writer.finish().await
    }

    #[tokio::test]
    async fn a_writer_raises_the_size_limit_and_reading_a_truncated_object_fails() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Store::open(dir.path(), 1_000).unwrap();
        let refused = store(&blobs, 100_000).await;
        assert!(matches!(refused, Err(Error::TooLarge { largest: 100_000 })));
        assert_eq!(blobs.list().unwrap(), []);

        let stored = store(&blobs, 700_000).await.unwrap();
        let chunks = async || {
            let file = blobs.open_unverified(&stored.digest).unwrap().unwrap();
            read(file).unwrap().try_collect::<Vec<_>>().await
        };
        assert!(chunks().await.unwrap().concat() == content());

        let path = dir.path().join("objects").join(stored.digest.as_str());
        let file = File::options().write(true).open(path).unwrap();
        file.set_len(stored.size - 1).unwrap();
        assert!(chunks().await.is_err());
    }
}
