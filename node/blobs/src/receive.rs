//! Stores a stream of chunks as a file that is named by its digest.
//!
//! The chunks are written one at a time on the blocking pool. This slows the sender to the speed of
//! the disk and keeps only one chunk in memory. A cancelled upload removes its partial file, unless
//! it is resumable.

use bytes::Bytes;

use super::{
    digest::Digest,
    store::{self, Store, Stored, Upload},
};

/// An [`Upload`] for asynchronous callers.
pub struct Incoming {
    /// `None` after an error, which discards the upload.
    upload: Option<Upload>,
    written: u64,
}

impl Incoming {
    pub async fn begin(store: &Store) -> Result<Self, store::Error> {
        let store = store.clone();
        let upload = blocking(move || store.begin_upload()).await?;
        Ok(Self {
            upload: Some(upload),
            written: 0,
        })
    }

    /// Resumes the upload of `digest` at byte `offset`. See [`Store::resume`].
    pub async fn resume(store: &Store, digest: Digest, offset: u64) -> Result<Self, store::Error> {
        let store = store.clone();
        let upload = blocking(move || store.resume(&digest, offset)).await?;
        Ok(Self {
            written: upload.written(),
            upload: Some(upload),
        })
    }

    /// Raises the size limit to `bytes`. See [`Upload::raise_size_limit`].
    pub fn raise_size_limit(&mut self, bytes: u64) {
        if let Some(upload) = &mut self.upload {
            upload.raise_size_limit(bytes);
        }
    }

    pub async fn write(&mut self, chunk: Bytes) -> Result<(), store::Error> {
        let Some(mut upload) = self.upload.take() else {
            return Err(store::Error::Abandoned);
        };
        let upload = blocking(move || {
            upload.write(&chunk)?;
            Ok(upload)
        })
        .await?;
        self.written = upload.written();
        self.upload = Some(upload);
        Ok(())
    }

    /// Returns whether the bytes so far are those of a container image layer.
    #[must_use]
    pub fn is_layer(&self) -> bool {
        self.upload.as_ref().is_some_and(Upload::is_layer)
    }

    /// Returns the number of bytes written so far.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written
    }

    pub async fn finish(mut self, expected: Option<Digest>) -> Result<Stored, store::Error> {
        let Some(upload) = self.upload.take() else {
            return Err(store::Error::Abandoned);
        };
        blocking(move || upload.finish(expected.as_ref())).await
    }
}

/// Runs `work` on the blocking pool.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, store::Error> + Send + 'static,
) -> Result<T, store::Error> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => Err(store::Error::Abandoned),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::digest;

    fn store(largest: u64) -> (tempfile::TempDir, Store) {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), largest).unwrap();
        (dir, store)
    }

    async fn begin(store: &Store, parts: &[&'static str]) -> Result<Incoming, store::Error> {
        let mut incoming = Incoming::begin(store).await?;
        for part in parts {
            incoming.write(Bytes::from_static(part.as_bytes())).await?;
        }
        Ok(incoming)
    }

    #[tokio::test]
    async fn chunks_become_one_object() {
        let (_dir, store) = store(100);
        let incoming = begin(&store, &["ab", "", "c"]).await.unwrap();
        let stored = incoming.finish(None).await.unwrap();
        assert_eq!(stored.digest, digest::of(b"abc"));
        assert_eq!(stored.size, 3);
        assert!(store.has(&stored.digest));
    }

    #[tokio::test]
    async fn mismatched_oversized_and_interrupted_uploads_are_not_stored() {
        let (dir, store) = store(4);
        let wrong = Some(digest::of(b"other"));
        let mismatch = begin(&store, &["abc"]).await.unwrap().finish(wrong).await;
        assert!(matches!(mismatch, Err(store::Error::Mismatch { .. })));

        let large = begin(&store, &["abc", "de"]).await;
        assert!(matches!(large, Err(store::Error::TooLarge { largest: 4 })));

        let interrupted = begin(&store, &["ab"]).await.unwrap();
        drop(interrupted);

        assert_eq!(store.list().unwrap(), []);
        assert_eq!(
            std::fs::read_dir(dir.path().join("incoming"))
                .unwrap()
                .count(),
            0
        );
    }
}
