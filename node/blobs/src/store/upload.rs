//! Writes one object into the store.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::PathBuf,
};

use super::{Digest, Error, Hasher, Store, claims::Claim, sync_directory};

/// An object that is being written. It gets its final name only when it is complete and durable.
/// Dropping it earlier removes it, unless it came from [`Store::resume`] and has not `failed`.
pub struct Upload {
    store: Store,
    file: File,
    path: PathBuf,
    hasher: Hasher,
    written: u64,
    /// The exclusive right to write to the file. Set only for a resumable upload.
    claim: Option<Claim>,
    /// In bytes. The higher of this and the store's size limit applies.
    raised_limit: u64,
    /// Set after any error except [`Error::TakenOver`]. The partial file must then be removed.
    failed: bool,
}

/// The result of an upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub digest: Digest,
    pub size: u64,
    /// Whether the store already had this object.
    pub already_stored: bool,
}

impl std::io::Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        Upload::write(self, bytes).map_err(std::io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Upload {
    /// `file` is at `path`. Only a resumable upload has a `claim`.
    pub(super) fn new(store: Store, file: File, path: PathBuf, claim: Option<Claim>) -> Self {
        Self {
            store,
            file,
            path,
            hasher: Hasher::default(),
            written: 0,
            claim,
            raised_limit: 0,
            failed: false,
        }
    }

    /// Continues after the `written` bytes that the file already has, which `hasher` has processed.
    pub(super) fn after(mut self, written: u64, hasher: Hasher) -> Self {
        (self.written, self.hasher) = (written, hasher);
        self
    }

    /// Accepts an object of up to `bytes`, even if that exceeds the limit of the store.
    pub fn raise_size_limit(&mut self, bytes: u64) {
        self.raised_limit = bytes;
    }

    /// Appends `bytes`. After an error, the upload is unusable.
    ///
    /// # Errors
    /// [`Error::TooLarge`] above the size limit, [`Error::ReservedSpace`] on a full disk, and
    /// [`Error::TakenOver`] if another writer has resumed this upload.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let _claim = self
            .claim
            .as_ref()
            .map(Claim::lock_if_current)
            .transpose()?;
        // The flag is cleared at the end, so every early return leaves it set.
        self.failed = true;
        let written = self.written + bytes.len() as u64;
        self.hasher.update(bytes);
        let largest = self
            .store
            .size_limit(self.hasher.is_layer())
            .max(self.raised_limit);
        if written > largest {
            return Err(Error::TooLarge { largest });
        }
        self.store.ensure_space(bytes.len() as u64)?;
        self.file
            .write_all(bytes)
            .map_err(Error::io("write", &self.path))?;
        self.written = written;
        self.failed = false;
        Ok(())
    }

    /// Whether the bytes so far are those of an image layer.
    #[must_use]
    pub fn is_layer(&self) -> bool {
        self.hasher.is_layer()
    }

    /// Returns the number of bytes written, which is the offset for resuming.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Makes the object durable and gives it its final name. If `expected` is set, the digest must
    /// match it.
    pub fn finish(mut self, expected: Option<&Digest>) -> Result<Stored, Error> {
        let claim = self.claim.clone();
        let _claim = claim.as_ref().map(Claim::lock_if_current).transpose()?;
        // The flag is cleared at the end, so every early return leaves it set.
        self.failed = true;
        let digest = std::mem::take(&mut self.hasher).finish();
        if let Some(expected) = expected.filter(|expected| **expected != digest) {
            return Err(Error::Mismatch {
                expected: expected.clone(),
                found: digest,
            });
        }
        let size = self.written;
        // Sync before the rename, so that a power failure cannot leave a named but incomplete
        // object. A failed sync is not retried, because the kernel may have dropped the pages.
        self.file
            .sync_all()
            .map_err(Error::io("sync", &self.path))?;
        let already_stored = self.publish(&digest)?;
        self.failed = false;
        Ok(Stored {
            digest,
            size,
            already_stored,
        })
    }

    /// Renames the file to its final name, even if the object already exists. This repairs a
    /// damaged copy and resets the object's age, so that it is not garbage-collected before
    /// anything refers to it. Returns whether the object already existed.
    fn publish(&self, digest: &Digest) -> Result<bool, Error> {
        let _objects_guard = self.store.lock_objects();
        let already_stored = self.store.has(digest);
        let path = self.store.path(digest);
        fs::rename(&self.path, &path).map_err(Error::io("rename", &path))?;
        sync_directory(&self.store.inner.objects)?;
        Ok(already_stored)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if self.claim.is_some() && !self.failed {
            return;
        }
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(path = %self.path.display(), %error, "cannot remove an upload");
            }
            // After a successful finish, the file was renamed.
            _ => {}
        }
    }
}
