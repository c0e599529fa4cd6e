//! A directory of artefacts.
//!
//! ```text
//! lock                 prevents a second process from removing this one's uploads
//! objects/<digest>     a complete, verified object; renamed into place after fsync
//! incoming/<number>    an upload in progress; removed when the store is opened
//! incoming/<digest>    a resumable upload, see `partial`
//! quarantine/<digest>  a damaged object, kept for inspection
//! ```
//!
//! These calls block on the disk, so asynchronous callers use [`super::receive`], [`super::client`]
//! or `spawn_blocking`. A full disk or a damaged object fails one call and leaves everything else
//! readable.

mod claims;
mod collect;
mod error;
mod partial;
mod upload;

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use rustix::fs::{AtFlags, FlockOperation, Timespec, Timestamps};

pub use self::{
    collect::{CollectionResult, QUARANTINE_RETENTION},
    error::Error,
    partial::PARTIAL_RETENTION,
    upload::{Stored, Upload},
};
use super::digest::{Digest, Hasher};

/// The default size limit of an artefact. It equals the limit for unpacked content
/// ([`super::archive::Limits`]).
pub const MAX_ARTEFACT_BYTES: u64 = 2 << 30;

/// An open directory of artefacts. Clones share it.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    objects: PathBuf,
    incoming: PathBuf,
    quarantine: PathBuf,
    /// The size limit in bytes for objects other than image layers.
    largest: u64,
    next_upload: AtomicU64,
    sent_bytes: AtomicU64,
    /// The current writer of each resumable upload.
    claims: claims::Claims,
    /// Locked while an object is added, touched or removed, so that [`Store::collect_garbage`]
    /// never removes an object that was just reported as present.
    objects_mutex: Mutex<()>,
    /// Garbage collection is paused while this `Arc` has other references.
    /// [`Store::pause_collection`] returns one.
    pauses: Arc<()>,
    /// Keeps the lock on the directory.
    _lock: File,
}

/// One object of a store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    pub digest: Digest,
    pub size: u64,
}

impl Store {
    /// Opens or creates the store in `dir`, and removes the files of interrupted uploads that are
    /// not resumable. `largest` is the size limit in bytes for objects other than image layers.
    ///
    /// # Errors
    /// [`Error::InUse`] while another process has it open.
    pub fn open(dir: &Path, largest: u64) -> Result<Self, Error> {
        let inner = Inner {
            objects: dir.join("objects"),
            incoming: dir.join("incoming"),
            quarantine: dir.join("quarantine"),
            largest,
            next_upload: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            claims: claims::Claims::default(),
            objects_mutex: Mutex::new(()),
            pauses: Arc::default(),
            _lock: lock(dir)?,
        };
        for part in [&inner.objects, &inner.incoming, &inner.quarantine] {
            fs::create_dir_all(part).map_err(Error::io("create", part))?;
        }
        for leftover in entries(&inner.incoming)? {
            if digest_in_name(&leftover).is_none() {
                fs::remove_file(&leftover).map_err(Error::io("remove", &leftover))?;
            }
        }
        sync_directory(dir)?;
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Starts an upload. If it is dropped before [`Upload::finish`], its file is removed.
    pub fn begin_upload(&self) -> Result<Upload, Error> {
        let number = self.inner.next_upload.fetch_add(1, Ordering::Relaxed);
        let path = self.inner.incoming.join(number.to_string());
        let file = File::create_new(&path).map_err(Error::io("create", &path))?;
        Ok(Upload::new(self.clone(), file, path, None))
    }

    /// Fails if writing `bytes` would use the disk space that is kept free for the Raft log.
    pub fn ensure_space(&self, bytes: u64) -> Result<(), Error> {
        fleet_images::space::ensure(&self.inner.objects, bytes).map_err(Error::ReservedSpace)
    }

    /// Stores everything that `source` returns.
    pub fn put(&self, mut source: impl io::Read) -> Result<Stored, Error> {
        let mut upload = self.begin_upload()?;
        let mut buffer = vec![0; CHUNK];
        loop {
            match source.read(&mut buffer) {
                Ok(0) => return upload.finish(None),
                Ok(read) => upload.write(&buffer[..read])?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(source) => return Err(Error::Source { source }),
            }
        }
    }

    /// Whether the object exists. Its content is not verified.
    #[must_use]
    pub fn has(&self, digest: &Digest) -> bool {
        self.path(digest).is_file()
    }

    /// Like [`Store::has`], but also restarts the object's grace period for
    /// [`Store::collect_garbage`]. Call it before creating a reference to the object.
    pub fn touch_if_present(&self, digest: &Digest) -> Result<bool, Error> {
        let _objects_guard = self.lock_objects();
        let exists = self.has(digest);
        if exists {
            touch(&self.path(digest))?;
        }
        Ok(exists)
    }

    /// Returns the size of an object in bytes, or `None` if it is missing.
    pub fn size(&self, digest: &Digest) -> Result<Option<u64>, Error> {
        let path = self.path(digest);
        Ok(if_exists(fs::metadata(&path), "stat", &path)?.map(|metadata| metadata.len()))
    }

    /// All objects, in the order of their names.
    pub fn list(&self) -> Result<Vec<Object>, Error> {
        let mut found = Vec::new();
        for path in entries(&self.inner.objects)? {
            let Some(digest) = digest_in_name(&path) else {
                continue;
            };
            if let Some(size) = self.size(&digest)? {
                found.push(Object { digest, size });
            }
        }
        found.sort();
        Ok(found)
    }

    /// Opens an object without verifying it. The caller must verify what it reads.
    pub fn open_unverified(&self, digest: &Digest) -> Result<Option<File>, Error> {
        let path = self.path(digest);
        if_exists(File::open(&path), "open", &path)
    }

    /// Verifies an object and returns the same open file, rewound. A damaged object is quarantined
    /// and reported as missing, so that the caller fetches a good copy.
    pub fn open_verified(&self, digest: &Digest) -> Result<Option<File>, Error> {
        let Some(mut file) = self.open_unverified(digest)? else {
            return Ok(None);
        };
        let failed = |error| Error::io("read", &self.path(digest))(error);
        if hash(&mut file).map_err(failed)?.finish() != *digest {
            self.quarantine(digest)?;
            return Ok(None);
        }
        file.rewind().map_err(failed)?;
        Ok(Some(file))
    }

    /// Gives an object a second name on the same file system.
    pub fn link(&self, digest: &Digest, path: &Path) -> Result<(), Error> {
        fs::hard_link(self.path(digest), path).map_err(Error::io("create", path))
    }

    /// Returns the bytes that [`crate::Service`] has sent from this store.
    #[must_use]
    pub fn sent_bytes(&self) -> &AtomicU64 {
        &self.inner.sent_bytes
    }

    /// Moves a damaged object to the quarantine directory.
    pub fn quarantine(&self, digest: &Digest) -> Result<(), Error> {
        let _objects_guard = self.lock_objects();
        let quarantined_path = self.inner.quarantine.join(digest.as_str());
        match fs::rename(self.path(digest), &quarantined_path) {
            Ok(()) => {
                // Reset the file's time, so that the quarantine period starts now.
                touch(&quarantined_path)?;
                tracing::error!(%digest, kept = %quarantined_path.display(), "artefact is damaged");
                sync_directory(&self.inner.objects)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(Error::io("quarantine", &self.path(digest))(error)),
        }
    }

    /// Removes an object, and returns whether it existed. Open files stay readable.
    pub fn remove(&self, digest: &Digest) -> Result<bool, Error> {
        let _objects_guard = self.lock_objects();
        let path = self.path(digest);
        Ok(if_exists(fs::remove_file(&path), "remove", &path)?.is_some())
    }

    /// Returns the size limit for an image layer or for another object.
    #[must_use]
    pub fn size_limit(&self, layer: bool) -> u64 {
        match layer {
            true => fleet_images::layer::MAX_LAYER_BYTES,
            false => self.inner.largest,
        }
    }

    fn path(&self, digest: &Digest) -> PathBuf {
        self.inner.objects.join(digest.as_str())
    }

    fn lock_objects(&self) -> MutexGuard<'_, ()> {
        // The mutex guards no data, so poisoning is harmless.
        self.inner
            .objects_mutex
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// The number of bytes that are read from a file, or sent in one gRPC message, at a time.
pub(super) const CHUNK: usize = 256 << 10;

fn lock(dir: &Path) -> Result<File, Error> {
    fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
    let path = dir.join("lock");
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(Error::io("open", &path))?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(Error::InUse {
            dir: dir.to_owned(),
        }),
        Err(errno) => Err(Error::io("lock", &path)(errno.into())),
    }
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    fs::read_dir(dir)
        .and_then(|found| found.map(|entry| Ok(entry?.path())).collect())
        .map_err(Error::io("list", dir))
}

fn digest_in_name(path: &Path) -> Option<Digest> {
    Digest::parse(path.file_name()?.to_str()?)
}

/// Turns `NotFound` into `None`, and adds the action and the path to other errors.
fn if_exists<T>(
    result: io::Result<T>,
    action: &'static str,
    path: &Path,
) -> Result<Option<T>, Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io(action, path)(error)),
    }
}

/// Hashes the rest of `file`.
fn hash(file: &mut File) -> io::Result<Hasher> {
    let mut hasher = Hasher::default();
    let mut buffer = vec![0; CHUNK];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(hasher),
            Ok(read) => hasher.update(&buffer[..read]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Sets the times of `path` to now, which resets its age.
fn touch(path: &Path) -> Result<(), Error> {
    let now = Timespec {
        tv_sec: 0,
        tv_nsec: rustix::fs::UTIME_NOW,
    };
    let times = Timestamps {
        last_access: now,
        last_modification: now,
    };
    rustix::fs::utimensat(rustix::fs::CWD, path, &times, AtFlags::empty())
        .map_err(|errno| Error::io("touch", path)(errno.into()))
}

/// Makes the entries of `dir` durable.
fn sync_directory(dir: &Path) -> Result<(), Error> {
    fleet_local::config::sync_directory(dir).map_err(Error::io("sync", dir))
}

#[cfg(test)]
mod tests;
