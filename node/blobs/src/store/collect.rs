//! Garbage collection of unreferenced objects.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use super::{Digest, Error, Object, Store, entries, touch};

/// How long a damaged object is kept for inspection.
pub const QUARANTINE_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// What a collection removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CollectionResult {
    pub removed: Vec<Object>,
    /// Their total size in bytes.
    pub freed: u64,
}

impl Store {
    /// No object is collected until the returned guard is dropped.
    #[must_use]
    pub fn pause_collection(&self) -> impl Send + use<> {
        self.inner.pauses.clone()
    }

    /// Removes every object that is not in `referenced` and is older than `grace`. An object is
    /// uploaded before the command that refers to it, and `grace` leaves time for that command.
    /// Also removes expired files from the quarantine, and expired partial uploads.
    ///
    /// `now` is compared with file times. An object with a future time is kept, so that a wrong
    /// clock does not cause data loss.
    pub fn collect_garbage(
        &self,
        referenced: &BTreeSet<Digest>,
        grace: Duration,
        now: SystemTime,
    ) -> Result<CollectionResult, Error> {
        let mut collected = CollectionResult::default();
        for object in self.list()? {
            if !referenced.contains(&object.digest)
                && self.remove_if_older_than(&object.digest, grace, now)?
            {
                collected.freed += object.size;
                collected.removed.push(object);
            }
        }
        for path in entries(&self.inner.quarantine)? {
            if is_older_than(&path, QUARANTINE_RETENTION, now)? {
                fs::remove_file(&path).map_err(Error::io("remove", &path))?;
            }
        }
        self.collect_partial(now)?;
        Ok(collected)
    }

    /// Removes an object if it is older than `grace` and collection is not paused. Returns whether
    /// it did.
    ///
    /// The check and the removal happen under one lock. So a concurrent upload of the same content
    /// either resets the age first, or stores the object again afterwards.
    pub fn remove_if_older_than(
        &self,
        digest: &Digest,
        grace: Duration,
        now: SystemTime,
    ) -> Result<bool, Error> {
        let _objects_guard = self.lock_objects();
        let path = self.path(digest);
        let paused = Arc::strong_count(&self.inner.pauses) > 1;
        let expired = !paused && is_older_than(&path, grace, now)?;
        if expired {
            fs::remove_file(&path).map_err(Error::io("remove", &path))?;
        }
        Ok(expired)
    }
}

/// Whether `path` is still there and was last touched more than `age` before `now`. If its time is
/// more than `age` in the future, also resets that time.
pub(super) fn is_older_than(path: &Path, age: Duration, now: SystemTime) -> Result<bool, Error> {
    match fs::metadata(path).and_then(|found| found.modified()) {
        // The file was written while the clock was ahead. Reset its time, so that it can expire.
        Ok(touched) if touched > now + age => touch(path).map(|()| false),
        Ok(touched) => Ok(now.duration_since(touched).is_ok_and(|since| since > age)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Error::io("stat", path)(error)),
    }
}
