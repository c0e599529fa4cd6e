//! A cache of unpacked artefacts or image layers, with one read-only directory per [`Key`].
//!
//! A directory that is named after a key is complete: it is renamed into place after unpacking,
//! and renamed away before removal. A [`Source`] provides the content.

mod layers;
mod peers;
mod replicas;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use fleet_images::space;
use fleet_model::{ids::Digest, process::assignment::Artefact, status::Disk};

pub(crate) use self::{layers::Layers, replicas::Replicas};

/// How long an unused artefact is kept. A release that was just stopped is often started again, for
/// example by a rollback.
const UNUSED_RETENTION: Duration = Duration::from_secs(3600);

/// The minimum retention, even on a full disk. It protects an entry that was fetched after the
/// caller listed the entries in use.
const MIN_RETENTION: Duration = Duration::from_secs(120);

const REMOVED_PREFIX: &str = ".removed-";

/// The directories of the caches for artefacts and for image layers, in the directory of the
/// worker.
pub(crate) const CODE_CACHE_DIR: &str = "artefacts";
pub(crate) const LAYER_CACHE_DIR: &str = "layers";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct FetchError {
    pub(crate) reason: String,
    /// A retry would fail too.
    pub(crate) permanent: bool,
}

/// Identifies an entry of a cache. Builds with equal content have separate entries, so that the
/// times of their files do not depend on which of them a node has unpacked first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    digest: Digest,
    /// The modification time of the files, in seconds since 1970.
    date: Option<u64>,
}

impl Key {
    pub(crate) fn of(artefact: &Artefact) -> Self {
        Self {
            digest: artefact.digest.clone(),
            date: artefact.modified.map(|time| time.0 / 1_000),
        }
    }

    fn undated(digest: &Digest) -> Self {
        let digest = digest.clone();
        Self { digest, date: None }
    }

    fn path<S: Source>(&self, root: &Path) -> PathBuf {
        let undated = entry_path::<S>(root, &self.digest);
        match self.date {
            Some(date) => undated.with_extension(date.to_string()),
            None => undated,
        }
    }
}

/// Returns the directory with the code of a frontend in the cache at `root`. It has no date if the
/// frontend was started before its assignment had one.
pub(crate) fn code_path(root: &Path, artefact: &Artefact) -> PathBuf {
    let dated = Key::of(artefact).path::<Replicas>(root);
    match dated.is_dir() {
        true => dated,
        false => entry_path::<Replicas>(root, &artefact.digest),
    }
}

/// Returns the directory of an artefact without a date in the cache at `root`.
pub(crate) fn entry_path<S: Source>(root: &Path, digest: &Digest) -> PathBuf {
    root.join(&digest.as_str()[..S::NAME_LENGTH])
}

/// Provides the content of artefacts.
pub(crate) trait Source: Send + Sync + 'static {
    /// The number of leading hex digits of the digest that form the name of an entry's directory.
    const NAME_LENGTH: usize = 64;
    const UNUSED_RETENTION: Duration = UNUSED_RETENTION;

    /// Unpacks the artefact to `directory` atomically.
    fn unpack(
        &self,
        artefact: &Artefact,
        directory: &Path,
    ) -> impl Future<Output = Result<(), FetchError>> + Send;
}

pub(crate) struct Artefacts<S> {
    root: PathBuf,
    source: S,
    /// One lock per cache entry.
    locks: Mutex<BTreeMap<PathBuf, Arc<tokio::sync::Mutex<()>>>>,
}

impl<S: Source> Artefacts<S> {
    /// Opens the cache and removes what a crash left half unpacked or half removed.
    pub(crate) fn open(root: PathBuf, source: S) -> io::Result<Self> {
        std::fs::create_dir_all(&root)?;
        for entry in std::fs::read_dir(&root)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with('.') {
                std::fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(Self {
            root,
            source,
            locks: Mutex::default(),
        })
    }

    fn directory(&self, key: &Key) -> PathBuf {
        key.path::<S>(&self.root)
    }

    /// Fetches the artefact unless it is cached. Concurrent calls fetch it once.
    pub(crate) async fn ensure_cached(&self, artefact: &Artefact) -> Result<(), FetchError> {
        let directory = self.directory(&Key::of(artefact));
        let entry_lock = self.entry_lock(&directory);
        let _guard = entry_lock.lock().await;
        if !directory.is_dir() {
            self.source.unpack(artefact, &directory).await?;
        }
        touch(&directory, SystemTime::now());
        Ok(())
    }

    /// Removes entries that are not in `in_use` and were not used recently.
    pub(crate) async fn remove_unused(
        &self,
        in_use: &BTreeSet<Key>,
        now: SystemTime,
    ) -> io::Result<()> {
        let measure = || space::measure(&self.root);
        self.remove_unused_with(in_use, now, measure).await
    }

    async fn remove_unused_with(
        &self,
        in_use: &BTreeSet<Key>,
        now: SystemTime,
        measure: impl Fn() -> io::Result<Disk>,
    ) -> io::Result<()> {
        // See `code_path` for why the entry without a date stays too.
        let paths = |key: &Key| [key, &Key::undated(&key.digest)].map(|key| self.directory(key));
        let in_use: BTreeSet<_> = in_use.iter().flat_map(paths).collect();
        let mut unused = Vec::new();
        for entry in std::fs::read_dir(&self.root)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if in_use.contains(&entry.path()) {
                touch(&entry.path(), now);
            } else if name.find('.').unwrap_or(name.len()) == S::NAME_LENGTH {
                unused.push((entry.metadata()?.modified()?, name));
            }
        }
        unused.sort();
        let disk_nearly_full = measure()?.is_nearly_full();
        for (_, name) in unused {
            let retention = match disk_nearly_full && !measure()?.has_room() {
                true => MIN_RETENTION,
                false => S::UNUSED_RETENTION,
            };
            let directory = self.root.join(&name);
            let entry_lock = self.entry_lock(&directory);
            let Ok(_guard) = entry_lock.try_lock() else {
                continue;
            };
            // Read the time again under the lock, because the entry may have been used since the
            // listing.
            let last_used = directory.metadata()?.modified()?;
            if now.duration_since(last_used).unwrap_or(Duration::ZERO) < retention {
                continue;
            }
            let removed = self.root.join(format!("{REMOVED_PREFIX}{name}"));
            std::fs::rename(&directory, &removed)?;
            File::open(&self.root)?.sync_all()?;
            tokio::fs::remove_dir_all(&removed).await?;
            tracing::info!(directory = %directory.display(), "removed: no frontend uses it");
        }
        Ok(())
    }

    fn entry_lock(&self, directory: &Path) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|other, entry_lock| other == directory || Arc::strong_count(entry_lock) > 1);
        locks.entry(directory.to_owned()).or_default().clone()
    }
}

/// Records the time of last use. Only garbage collection reads it, so errors are ignored.
fn touch(directory: &Path, now: SystemTime) {
    let _ = File::open(directory).and_then(|dir| dir.set_modified(now));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::assignment::testing::assignment;

    /// Counts fetches, and fails the one that finds the count at 0.
    #[derive(Default)]
    struct CountingSource(AtomicUsize);

    impl Source for Arc<CountingSource> {
        async fn unpack(&self, _: &Artefact, directory: &Path) -> Result<(), FetchError> {
            let attempt = self.0.fetch_add(1, Ordering::SeqCst);
            tokio::task::yield_now().await;
            if attempt == 0 {
                return Err(FetchError {
                    reason: "no replica".into(),
                    permanent: false,
                });
            }
            std::fs::create_dir(directory).unwrap();
            Ok(())
        }
    }

    #[tokio::test]
    async fn concurrent_requests_share_the_first_successful_fetch() {
        let dir = tempfile::tempdir().unwrap();
        let source = Arc::new(CountingSource::default());
        let cache = Artefacts::open(dir.path().join("cache"), source.clone()).unwrap();
        let artefact = assignment(1).artefact;
        let all = futures::future::join_all((0..8).map(|_| cache.ensure_cached(&artefact))).await;
        assert_eq!(
            all.iter().filter(|result| result.is_err()).count(),
            1,
            "only the first fetch fails"
        );
        assert_eq!(
            source.0.load(Ordering::SeqCst),
            2,
            "the second fetch serves all other callers"
        );
        assert!(cache.directory(&Key::of(&artefact)).is_dir());
    }

    #[tokio::test]
    async fn only_old_unused_entries_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let source = Arc::new(CountingSource::default());
        let _ = source.0.fetch_add(1, Ordering::SeqCst);
        let cache = Artefacts::open(dir.path().to_owned(), source.clone()).unwrap();
        let artefact = assignment(1).artefact;
        cache.ensure_cached(&artefact).await.unwrap();
        let exists = || cache.directory(&Key::of(&artefact)).is_dir();
        let now = SystemTime::now();
        let later = now + UNUSED_RETENTION + Duration::from_secs(1);
        let in_use = BTreeSet::from([Key::of(&artefact)]);
        cache.remove_unused(&BTreeSet::new(), now).await.unwrap();
        assert!(exists(), "recently fetched");
        cache.remove_unused(&in_use, later).await.unwrap();
        assert!(exists(), "used");
        cache.remove_unused(&BTreeSet::new(), later).await.unwrap();
        assert!(exists(), "used a moment ago");
        let later = later + UNUSED_RETENTION;
        cache.remove_unused(&BTreeSet::new(), later).await.unwrap();
        assert!(!exists(), "old and unused");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn the_oldest_unused_entries_are_removed_when_the_disk_fills() {
        let dir = tempfile::tempdir().unwrap();
        let cache =
            Artefacts::open(dir.path().to_owned(), Arc::new(CountingSource::default())).unwrap();
        let now = SystemTime::now();
        let digests = [50_u8, 40, 30, 20, 1].map(|minutes| {
            let digest = Key::undated(&fleet_blobs::digest::of(&[minutes]));
            std::fs::create_dir(cache.directory(&digest)).unwrap();
            touch(
                &cache.directory(&digest),
                now - Duration::from_secs(60) * minutes.into(),
            );
            digest
        });
        let exists = || {
            digests
                .each_ref()
                .map(|digest| cache.directory(digest).is_dir())
        };
        let in_use = BTreeSet::from([digests[0].clone()]);
        let disk = |free_gib: u64, total_gib: u64| {
            Ok(Disk {
                free_bytes: free_gib << 30,
                total_bytes: total_gib << 30,
            })
        };
        for (free, total) in [(2, 10), (16, 100), (16, 2000)] {
            cache
                .remove_unused_with(&in_use, now, || disk(free, total))
                .await
                .unwrap();
            assert_eq!(exists(), [true; 5]);
        }
        let measure = || disk(34 - 4 * std::fs::read_dir(dir.path())?.count() as u64, 100);
        cache
            .remove_unused_with(&in_use, now, measure)
            .await
            .unwrap();
        assert_eq!(exists(), [true, false, false, true, true]);
        cache
            .remove_unused_with(&in_use, now, || disk(1, 100))
            .await
            .unwrap();
        assert_eq!(exists(), [true, false, false, false, true]);
    }

    #[tokio::test]
    async fn equal_content_has_an_entry_for_each_date() {
        let dir = tempfile::tempdir().unwrap();
        let source = Arc::new(CountingSource(AtomicUsize::new(1)));
        let cache = Artefacts::open(dir.path().to_owned(), source).unwrap();
        let [undated, old, new] = [None, Some(1_000), Some(2_000)].map(|time| Artefact {
            modified: time.map(fleet_model::Time),
            ..assignment(1).artefact
        });
        let code = |artefact| code_path(dir.path(), artefact);
        cache.ensure_cached(&undated).await.unwrap();
        assert_eq!(code(&old), code(&undated));
        cache.ensure_cached(&old).await.unwrap();
        cache.ensure_cached(&new).await.unwrap();
        let paths = [&undated, &old, &new].map(code);
        let later = SystemTime::now() + UNUSED_RETENTION * 2;
        let in_use = BTreeSet::from([Key::of(&new)]);
        cache.remove_unused(&in_use, later).await.unwrap();
        assert_eq!(paths.map(|path| path.is_dir()), [true, false, true]);
    }

    #[tokio::test]
    async fn an_interrupted_removal_is_finished() {
        let dir = tempfile::tempdir().unwrap();
        let leftover = dir.path().join(format!("{REMOVED_PREFIX}x/y"));
        std::fs::create_dir_all(&leftover).unwrap();
        Artefacts::open(dir.path().to_owned(), Arc::new(CountingSource::default())).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
