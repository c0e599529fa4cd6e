//! Resumable uploads.
//!
//! If the digest is known in advance, the received bytes are stored in `incoming/<digest>` and
//! survive a disconnect or a crash. The next sender names the offset at which it continues. There
//! is one writer at a time: a new one takes over and later writes of the previous one are refused,
//! because a dead connection may go unnoticed for a long time. The right to write is called a
//! claim.

use std::{
    fs::{self, File},
    io::{self, Seek as _},
    time::{Duration, SystemTime},
};

use super::{
    Digest, Error, Store, Upload, collect::is_older_than, digest_in_name, entries, hash, if_exists,
};

/// How long a partial upload is kept, so that a user can resume it on the next day.
pub const PARTIAL_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// The idle time after which a writer is presumed dead. It is several times any network round trip,
/// and still a short wait for a user.
const WRITER_TIMEOUT: Duration = Duration::from_secs(3);

impl Store {
    /// Returns the number of durable bytes of a partial upload.
    pub fn partial_upload_size(&self, digest: &Digest) -> Result<u64, Error> {
        let path = self.inner.incoming.join(digest.as_str());
        let Some(file) = if_exists(File::open(&path), "open", &path)? else {
            return Ok(0);
        };
        // Read the length first, because bytes that are appended later may not be synced.
        let length = file.metadata().map_err(Error::io("stat", &path))?.len();
        file.sync_data().map_err(Error::io("sync", &path))?;
        Ok(length)
    }

    /// Whether `digest` is being uploaded now, so that another sender should wait. A writer that
    /// was idle for [`WRITER_TIMEOUT`] does not count.
    #[must_use]
    pub fn is_uploading(&self, digest: &Digest) -> bool {
        let idle = self.inner.claims.idle(digest);
        idle.is_some_and(|idle| idle < WRITER_TIMEOUT)
    }

    /// Resumes the upload of `digest` at byte `offset`, and discards any later bytes. If the upload
    /// is dropped before [`Upload::finish`], its data is kept for [`PARTIAL_RETENTION`].
    ///
    /// # Errors
    /// [`Error::ResumeOffsetTooLarge`] if fewer than `offset` bytes are stored.
    pub fn resume(&self, digest: &Digest, offset: u64) -> Result<Upload, Error> {
        let claim = self.inner.claims.take(digest);
        let path = self.inner.incoming.join(digest.as_str());
        let claim_guard = claim.lock_if_current()?;
        let mut file = File::options()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&path)
            .map_err(Error::io("open", &path))?;
        let received = file.metadata().map_err(Error::io("stat", &path))?.len();
        if offset > received {
            return Err(Error::ResumeOffsetTooLarge { received });
        }
        file.set_len(offset).map_err(Error::io("truncate", &path))?;
        let hasher = hash(&mut file).map_err(Error::io("read", &path))?;
        file.seek(io::SeekFrom::End(0))
            .map_err(Error::io("seek in", &path))?;
        drop(claim_guard);
        Ok(Upload::new(self.clone(), file, path, Some(claim)).after(offset, hasher))
    }

    /// Removes expired partial uploads.
    pub(super) fn collect_partial(&self, now: SystemTime) -> Result<(), Error> {
        for path in entries(&self.inner.incoming)? {
            if digest_in_name(&path).is_some() && is_older_than(&path, PARTIAL_RETENTION, now)? {
                fs::remove_file(&path).map_err(Error::io("remove", &path))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::digest;

    const CONTENT: &[u8] = b"0123456789";

    fn store() -> (tempfile::TempDir, Store) {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), 100).unwrap();
        (dir, store)
    }

    #[test]
    fn an_upload_resumes_after_a_restart() {
        let (dir, store) = store();
        let name = digest::of(CONTENT);
        assert_eq!(store.partial_upload_size(&name).unwrap(), 0);
        let mut first = store.resume(&name, 0).unwrap();
        first.write(&CONTENT[..6]).unwrap();
        drop(first);
        assert_eq!(store.partial_upload_size(&name).unwrap(), 6);
        drop(store);

        let store = Store::open(dir.path(), 100).unwrap();
        assert_eq!(store.partial_upload_size(&name).unwrap(), 6);
        // The sender may resume before the end. The later bytes are replaced.
        let mut second = store.resume(&name, 4).unwrap();
        assert_eq!(second.written(), 4);
        second.write(&CONTENT[4..]).unwrap();
        let stored = second.finish(Some(&name)).unwrap();
        assert_eq!((stored.digest, stored.size), (name.clone(), 10));
        assert!(store.open_verified(&name).unwrap().is_some());
        assert_eq!(store.partial_upload_size(&name).unwrap(), 0);
    }

    #[test]
    fn a_new_writer_takes_over_an_upload() {
        let (_dir, store) = store();
        let name = digest::of(CONTENT);
        let mut first = store.resume(&name, 0).unwrap();
        first.write(&CONTENT[..6]).unwrap();
        let mut second = store.resume(&name, 6).unwrap();
        assert!(store.is_uploading(&name));
        assert!(matches!(first.write(b"junk"), Err(Error::TakenOver)));
        drop(first);
        second.write(&CONTENT[6..]).unwrap();
        second.finish(Some(&name)).unwrap();
        assert!(!store.is_uploading(&name));
        assert!(store.open_verified(&name).unwrap().is_some());
    }

    #[test]
    fn uploads_with_a_gap_wrong_bytes_or_too_many_bytes_are_refused() {
        let (_dir, store) = store();
        let name = digest::of(CONTENT);
        let gap = store.resume(&name, 1).map(|_| ());
        assert!(
            matches!(gap, Err(Error::ResumeOffsetTooLarge { received: 0 })),
            "{gap:?}"
        );
        let mut wrong = store.resume(&name, 0).unwrap();
        wrong.write(b"something else").unwrap();
        assert!(matches!(
            wrong.finish(Some(&name)),
            Err(Error::Mismatch { .. })
        ));
        assert_eq!(
            store.partial_upload_size(&name).unwrap(),
            0,
            "the wrong bytes are discarded"
        );
        let mut large = store.resume(&name, 0).unwrap();
        assert!(matches!(
            large.write(&[0; 101]),
            Err(Error::TooLarge { .. })
        ));
        drop(large);
        assert!(!store.has(&name));
    }

    #[test]
    fn a_partial_upload_is_kept_for_a_day() {
        let (_dir, store) = store();
        let name = digest::of(CONTENT);
        store.resume(&name, 0).unwrap().write(b"01").unwrap();
        store.collect_partial(SystemTime::now()).unwrap();
        assert_eq!(store.partial_upload_size(&name).unwrap(), 2);
        let later = SystemTime::now() + PARTIAL_RETENTION + Duration::from_secs(60);
        store.collect_partial(later).unwrap();
        assert_eq!(store.partial_upload_size(&name).unwrap(), 0);
    }
}
